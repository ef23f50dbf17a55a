"""No text makes the encoding of a revert fail."""

import json
from dataclasses import replace

from hypothesis import example, given
from hypothesis import strategies as st

from tests.support.chain.memory_chain import ABIS, GENESIS, KEYS, TRUSTEES, VALIDATORS, VALIDATORS_CONTRACT, Chain


def test_a_certificate_with_a_lone_surrogate_reverts() -> None:
    chain = Chain(replace(GENESIS, trustees=VALIDATORS, trustees_threshold=2))
    certificate = json.dumps({"message": json.dumps({"context": "\ud800"})}, separators=(",", ":")).encode()
    name, (text,) = chain.refusal(KEYS[0], TRUSTEES, "commit", 1, certificate, bytes(32))
    assert name == "InvalidPart"
    assert "certificate is for \\ud800, expected" in text


@given(st.text(st.characters() | st.characters(categories=["Cs"])))
@example("é\udfff\ud800\0")
def test_only_the_surrogates_in_an_error_are_changed(text: str) -> None:
    abi = ABIS[VALIDATORS_CONTRACT]
    escaped = "".join(f"\\u{ord(char):x}" if "\ud800" <= char <= "\udfff" else char for char in text)
    data = abi.revert("InvalidAccount", VALIDATORS[0], text).data
    assert abi.decode_error(data) == ("InvalidAccount", (VALIDATORS[0], escaped))
