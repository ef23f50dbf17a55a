"""No JSON document makes a contract raise, and the fuzzer of the contracts finds the bugs that are planted here."""

import itertools
import json
import shlex
from collections.abc import Iterable, Iterator
from typing import Any

import pytest

from chain.election.question import Option
from chain.errors import InvalidBlock
from chain.rules import NEWEST, rules
from chain.secret import ceremony
from chain.secret.group import Draw
from tests.chain.recorded.scenarios import END, GAS, Call, call
from tests.fuzz.contract_cases import FULL_ELECTIONS
from tests.fuzz.contracts import build_and_check, main
from tests.fuzz.documents import HOSTILE, variants
from tests.support.chain.elections import document, question
from tests.support.chain.memory_chain import ABIS, ELECTIONS, GATEWAY, TRUSTEES, VALIDATORS, Chain
from tests.support.chain.secret_chain import TRUSTED, SecretChain

ANCHORS_CASE = "rules-3/scenarios/anchors[3]/1"  # it never calls the Trustees contract, so only the fuzzer does
VERSIONS = [*(pytest.param(version, marks=pytest.mark.slow) for version in range(1, NEWEST)), NEWEST]


def sweep(chain: Chain, calls: Iterable[Call]) -> set[str]:
    """Make each call on the head's state, and return the names of the errors.

    Blocks take longer than `eth_call`, so only the calls that succeed, and the first with each error, also go into one.
    """
    errors = set()
    for key, to, data in calls:
        result = chain.call_raw(to, data, sender=key.address)
        if not result.succeeded:
            error = ABIS[to].decode_error(result.output)
            assert error is not None, data
            if error[0] in errors:
                continue
            errors.add(error[0])
        (receipt,) = build_and_check(chain, [chain.sign(key, to, data, gas_limit=GAS)]).receipts
        assert receipt.succeeded == result.succeeded
    return errors


def signed_variants(text: str, secrets: ceremony.Secrets, draw: Draw) -> Iterator[str]:
    """The variants of a trustee's document, and those of the document in its `message`, which are signed again."""
    yield from variants(text)
    if message := json.loads(text).get("message"):
        yield from (ceremony._signed(secrets, changed, draw) for changed in variants(message))


@pytest.mark.parametrize("version", VERSIONS)
def test_no_value_in_a_message_of_a_ceremony_raises(version: int) -> None:
    chain = SecretChain(version, trustees=VALIDATORS, trustees_threshold=2)
    draw = chain.draw
    secrets = [ceremony.new_secrets(number, 3, 2, draw) for number in (1, 2, 3)]
    certificates = [ceremony.certificate(one, draw) for one in secrets]
    dealings = [ceremony.deal(one, certificates, draw) for one in secrets]
    rounds: dict[str, list[tuple[Any, ...]]] = {
        "commit": list(zip(certificates, map(ceremony.commitment, secrets), strict=True)),
        "deal": [(one.points, b"".join(one.shares)) for one in dealings],
        "confirm": [(ceremony.confirm(one, ceremony.receive(one, dealings), certificates, draw),) for one in secrets],
    }
    for name, messages in rounds.items():
        chain.say(name, [(text.encode(), *rest) for text, *rest in messages[:-1]])
        text, *rest = messages[-1]  # it ends the round, and so runs the most code
        texts = signed_variants(text, secrets[-1], draw)
        calls = (call(TRUSTEES, name, 1, one.encode(), *rest, key=TRUSTED[-1]) for one in texts)
        assert sweep(chain, calls) == {"InvalidPart"}
        assert chain.send(TRUSTED[-1], TRUSTEES, name, 1, text.encode(), *rest).succeeded


@pytest.mark.parametrize("version", VERSIONS)
def test_no_value_in_a_definition_raises(version: int) -> None:
    chain = SecretChain(version, trustees=VALIDATORS, trustees_threshold=2)
    chain.make_key()
    allowed = rules(version)
    chosen = question("a")
    ranked = question("a", "b", type="rank", method="schulze", unranked="last")
    if "ratio" in allowed.option_fields:
        chosen = chosen._replace(majority_to_win="2/3")
        ranked = ranked._replace(options=(Option("a"), Option("b", ratio="3/1")), none_of_the_above=0)
    written = document(
        chain.domain,
        1,
        questions=(chosen, ranked),
        kinds="secret",
        ballots_min=5,
        closes_at=END,
        roll=True,
        quorum="1/2",
        registrars=(GATEWAY.address,),
        texts=(("a", "b"),),
        organiser="club" if "organiser" in allowed.definition_fields else None,
    )
    for name in (*allowed.definition_fields, *allowed.question_fields, *allowed.option_fields):
        assert f'"{name}":' in written.decode(), "a new field needs a place in this document"
    assert "InvalidElection" in sweep(
        chain, (call(ELECTIONS, "create", 1, one.encode()) for one in variants(written.decode()))
    )
    assert chain.send(GATEWAY, ELECTIONS, "create", 1, written).succeeded


def test_each_hostile_value_comes_to_each_place() -> None:
    places = ("?", '{"a":?}', '{"a":[?,{"b":2}]}', '{"a":[1,?]}', '{"a":[1,{"b":?}]}')
    expected = {place.replace("?", value) for place in places for value in HOSTILE}
    assert set(variants('{"a":[1,{"b":2}]}')) >= expected | {'{"a":[1,{}]}', r'{"a":[1,{"b":2,"\ud800":"x"}]}'}


@pytest.mark.slow
@pytest.mark.parametrize("case", [*FULL_ELECTIONS, "rules-3/scenarios/an_override_of_the_validators[3]/1"])
def test_a_run_passes_and_its_seed_repeats_it(case: str, capsys: pytest.CaptureFixture[str]) -> None:
    for _ in range(2):
        main(["--seed", "1", "--case", case])
    first, second = capsys.readouterr().out.splitlines()
    assert "successful transactions" in first
    assert first == second


@pytest.mark.slow
def test_an_exception_is_found_with_a_command_that_repeats_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("chain.contracts.trustees.check_set", lambda members, _: "" if members[0] else "no members")
    with pytest.raises(IndexError) as found:
        main(["--seed", "1", "--seconds", "60", "--case", ANCHORS_CASE])
    (note,) = found.value.__notes__
    with pytest.raises(IndexError):
        main(shlex.split(note.partition("tests.fuzz.contracts")[2]))


@pytest.mark.slow
def test_a_block_that_another_node_refuses_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    different = itertools.count(2)
    monkeypatch.setattr("chain.contracts.trustees.votes_needed", lambda _: next(different))
    with pytest.raises(InvalidBlock):
        main(["--seed", "1", "--seconds", "60", "--case", ANCHORS_CASE])
