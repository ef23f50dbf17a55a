"""Tests an election's document: its rules, its one canonical form, and the examples in docs/reference/protocol.md."""

import base64
import json
import re
import subprocess
import sys
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.contracts.elections import roll
from chain.contracts.elections.records import leaf, pack_record
from chain.domain import Domain
from chain.election.content import KIND_OPEN, KIND_SIGNED, tracker
from chain.election.definition import InvalidDefinition, read_definition, uuid_of, write_definition
from chain.election.question import Question, marks_of
from chain.election.signed import check_signed, sign_ballot
from chain.secret import group
from chain.secret.ballot import InvalidBallot, derive_credential
from merkle.log import leaf_hash
from tests.support.chain.elections import at_every_limit, definition, document, question, questions

DOMAIN = Domain(1, bytes(32))
WRITTEN = document(DOMAIN, 1)
ROOT = Path(__file__).parent.parent.parent


def one(*names: str, **rule: Any) -> dict[str, Any]:
    return {"questions": (question(*names, **rule),)}


@given(
    st.lists(questions(options_max=5), min_size=1, max_size=4),
    st.text('[{"\\é\n\0\x7f\u2028😀 ', min_size=1),
    st.integers(1, 20),
)
def test_a_document_is_read_as_it_was_written(asked: list[Question], text: str, times: int) -> None:
    made = definition(DOMAIN, 1, questions=tuple(asked), description=(text * 20 * times)[:1_000], texts=(("de", text),))
    assert read_definition(write_definition(made)) == made


def test_the_document_with_most_lists_and_objects_is_read() -> None:
    made = definition(DOMAIN, 1, questions=(question(*"abcdefgh"),) * 32)
    assert read_definition(write_definition(made)) == made
    assert len(read_definition(at_every_limit(DOMAIN, 1)).questions) == 32


@pytest.mark.parametrize(
    ("fields", "path"),
    [
        ({"title": ""}, "title"),
        ({"title": "é" * 513}, "title"),
        ({"title": "\ud800"}, "title"),
        ({"description": "x" * 8_193}, "description"),
        ({"questions": ()}, "questions"),
        ({"questions": (question("a"),) * 33}, "questions"),
        ({"questions": (question(*map(str, range(128)), blank=True),) * 2}, "questions"),
        ({"questions": (question("a", description="x" * 8_192),) * 16}, "definition"),
        (one(), "questions[0].options"),
        (one(*map(str, range(129))), "questions[0].options"),
        (one("a", "a"), "questions[0].options"),
        (one("a", ""), "questions[0].options[1].name"),
        (one("a", "b" * 257), "questions[0].options[1].name"),
        (one("a", max=2), "questions[0].max"),
        (one("a", min=0, max=0), "questions[0].max"),
        (one("a", "b", min=2), "questions[0].min"),
        (one("a", seats=2), "questions[0].seats"),
        (one("a", "b", seats=2, majority="simple"), "questions[0].seats"),
        (one("a", majority="3/2"), "questions[0].majority"),
        (one("a", majority="1/0"), "questions[0].majority"),
        (one("a", blank=1), "questions[0].blank"),
        (one("a", type="order"), "questions[0].type"),
        (one("a", type=["rank"]), "questions[0].type"),
        (one("a", method="stv"), "questions[0].method"),
        (one("a", type="rank"), "questions[0].method"),
        (one("a", type="rank", method="star"), "questions[0].method"),
        (one("a", type="score", method="stv"), "questions[0].method"),
        (one("a", type="rank", method="schulze"), "questions[0].unranked"),
        (one("a", type="rank", method="stv", unranked="last"), "questions[0].unranked"),
        (one(*map(str, range(31)), type="rank", method="stv"), "questions[0].options"),
        (one("a", "b", type="rank", method="stv", max=2), "questions[0].max"),
        (one("a", "b", type="rank", method="stv", seats=3), "questions[0].seats"),
        (one("a", type="rank", method="stv", min=0), "questions[0].min"),
        (one("a", type="rank", method="stv", blank=True), "questions[0].blank"),
        (one("a", type="score", method="star", majority="simple"), "questions[0].majority"),
        (one("a", type="score", method="star", max=256), "questions[0].max"),
        ({"kinds": "any"}, "kinds"),
        ({"kinds": "sealed", "credentials": "codes"}, "kinds"),
        ({"credentials": "codes", "roll": False}, "roll"),
        ({"quorum": "1/2"}, "quorum"),
        ({"quorum": "simple", "roll": True}, "quorum"),
        ({"ballots_min": 5}, "ballots_min"),
        ({"kinds": "secret", "ballots_min": 5}, "closes_at"),
        ({"opens_at": 5, "closes_at": 5}, "closes_at"),
        ({"closes_at": 1 << 38}, "closes_at"),
        ({"delivery_grace_s": 1 << 32}, "delivery_grace_s"),
        ({"registrars": (bytes(20),) * 2}, "registrars"),
        ({"registrars": (bytes(19),)}, "registrars"),
        ({"registrars": tuple(bytes([n]) * 20 for n in range(65))}, "registrars"),
        ({"key_check": b""}, "key_check"),
        ({"texts": (("x", "y" * 12_288),)}, "texts"),
    ],
)
def test_a_definition_that_breaks_a_rule_is_refused_with_the_field_s_path(fields: dict[str, Any], path: str) -> None:
    with pytest.raises(InvalidDefinition, match=f"^{re.escape(path)}: .*expected"):
        document(DOMAIN, 1, **fields)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        *(
            (b'"opens_at":0', b'"opens_at":' + n)
            for n in (b"NaN", b"-Infinity", b"0.0", b"-0", b"0e0", b"false", b'"0"')
        ),
        (b'"opens_at":0', b'"opens_at":' + b"9" * 4_000),
        (b'"opens_at":0', b'"opens_at":' + b"9" * 100_000),
        (b'"opens_at":0', b'"opens_at":5,"opens_at":0'),
        (b'"opens_at":0', b'"opens_at": 0'),
        (b'"opens_at":0,', b""),
        (b'"opens_at":0', b'"opens_at":0,"more":0'),
        (b'"roll":false,"revote":false', b'"revote":false,"roll":false'),
        (b'"yes"', b'"\\u0079es"'),
        (b'"yes"', b'"\\ud800"'),
        (b'"yes"', b'"\xff"'),
        (b'"yes"', b"[[]]"),
        (b'"0x', b'"0X'),
        (b'"texts":{}', b'"texts":{"b":"1","a":"1"}'),
        (b'"texts":{}', b'"texts":{"a":{}}'),
        (b'{"uuid"', b'\xef\xbb\xbf{"uuid"'),
    ],
    ids=lambda part: repr(part[:30]),
)
def test_only_the_canonical_form_is_read(old: bytes, new: bytes) -> None:
    assert old in WRITTEN
    with pytest.raises(InvalidDefinition):
        read_definition(WRITTEN.replace(old, new))


def test_a_deep_document_is_refused_whatever_python_s_limit_of_recursion_is() -> None:
    """py_ecc raises that limit. Parsing such a document would then kill the process."""
    script = """
import sys
from chain.election.definition import InvalidDefinition, read_definition
sys.setrecursionlimit(1_000_000)
for start in (b"", b'["\\\\\\\\",', b'["\\\\"",'):
    try:
        read_definition(start + b"[" * 131_000)
    except InvalidDefinition as error:
        print(error)
"""
    done = subprocess.run([sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True)
    assert done.stdout.count("too many lists and objects") == 3


@pytest.fixture(scope="module")
def vectors() -> dict[str, str]:
    """The lines `name: value` under "Test vectors" in the protocol's document."""
    text = (ROOT / "docs/reference/protocol.md").read_text(encoding="utf-8")
    block = text.split("#### Test vectors")[1].split("```")[1].removeprefix("text")
    return dict(re.findall(r"^(\S[^:]*): +(.*)$", block, re.MULTILINE))


def test_the_protocol_s_vectors_are_what_the_code_makes(vectors: dict[str, str]) -> None:
    domain, id_ = Domain(int(vectors["chain id"]), bytes.fromhex(vectors["genesis hash"])), int(vectors["election"])
    made, digest = read_definition(vectors["definition"].encode()), sha256(vectors["definition"].encode()).digest()
    assert (made.uuid, digest.hex()) == (uuid_of(domain, id_), vectors["definition hash"])
    secret, marks = (
        derive_credential(made.uuid, vectors["code"]),
        marks_of(made.questions, json.loads(vectors["answers"])),
    )
    key, record_id = group.multiply_base(secret), bytes.fromhex(vectors["record id"])
    assert (str(secret), key.hex(), marks.hex()) == (vectors["secret"], vectors["credential"], vectors["marks"])
    drawn = iter((int.from_bytes(bytes.fromhex(vectors["random bytes"]), "little"), int(vectors["nonce"])))
    ballot = sign_ballot(digest, secret, marks, lambda: next(drawn))
    assert base64.b64encode(ballot).decode() == vectors["signed_vote"]
    assert tracker(None, key, record_id, KIND_SIGNED, ballot) == vectors["tracker"]
    assert tracker(None, key, record_id, KIND_OPEN, marks) == vectors["tracker of plain marks"]
    record = pack_record(key, record_id, int(vectors["cast_at"]), KIND_SIGNED, ballot)
    assert leaf_hash(leaf(domain, id_, record)).hex() == vectors["leaf hash"]
    assert roll.next_hash(bytes(32), roll.pack_entries([(key, int(vectors["weight"]))])).hex() == vectors["roll hash"]


def test_the_protocol_s_words_give_the_same_signed_vote(vectors: dict[str, str]) -> None:
    body = bytes.fromhex("".join(vectors[name] for name in ("definition hash", "credential", "marks", "random bytes")))
    nonce = int(vectors["nonce"])
    text = f"open|{sha256(body).hexdigest()}|{group.multiply_base(nonce)[::-1].hex()}"
    challenge = int(sha256(text.encode()).hexdigest(), 16) % group.ORDER
    response = (nonce - int(vectors["secret"]) * challenge) % group.ORDER
    ballot = body + challenge.to_bytes(32, "little") + response.to_bytes(32, "little")
    assert base64.b64decode(vectors["signed_vote"]) == ballot
    check_signed(body[:32], ballot)
    for at in range(len(ballot)):
        with pytest.raises(InvalidBallot):
            check_signed(body[:32], ballot[:at] + bytes((ballot[at] ^ 1,)) + ballot[at + 1 :])
