"""After a quorum is permanently lost, only programs that have the operators' override accept new blocks."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from chain.errors import PeerError
from chain.genesis import domain_of, genesis_document
from chain.override import Override, OverrideError, override_document
from light.checking.proofs import FinalBlock, NotProven, VerifiedHead, check_next
from light.checking.receipt import InvalidReceipt, receipt_document
from light.checking.receipt_check import verify_receipt
from light.checking.validator_sets import ValidatorSets
from light.following.follower import Follower
from light.following.overrides import load_overrides
from light.following.pool import Validator, ValidatorNode
from light.reading.state import VerifiedState, load_state
from psephos.cli import main
from tests.support.readers.receipt_world import FIRST, GENESIS, KEYS, OneValidator, World, make_ballot

OTHERS = sorted(KEYS)[3:5]


def overridden_world() -> tuple[World, Override]:
    """Three validators make some blocks. Then an override keeps one of them and replaces the other two."""
    world = World()
    world.create(1)
    world.cast(make_ballot(1, 1))
    override = world.override(FIRST[0], *OTHERS)
    world.cast(make_ballot(1, 2))
    world.block()
    return world, override


def follower_of(world: World, head: VerifiedHead, sets: ValidatorSets) -> Follower:
    return Follower(
        OneValidator(world),  # type: ignore[arg-type]
        world.domain,
        head,
        sets,
        world.headers[0],
        poll_s=1,
        on_block=lambda block: None,
        on_jump=lambda: None,
    )


def validator_of(world: World) -> Validator:
    one = Validator(ValidatorNode("v", "http://v", ""))
    one.height = len(world.headers) - 1
    return one


@pytest.mark.parametrize("height", [-3, -1], ids=["the overriding block", "a later one"])
def test_receipt_after_an_override_verifies_only_with_that_override(height: int) -> None:
    world, override = overridden_world()
    receipt = world.receipt(make_ballot(1, 1), 0, height)
    words = [step.words for step in verify_receipt(receipt, world.domain, overrides=[override])]
    assert sum("your override appointed 3 validators" in line for line in words) == 1
    elsewhere = replace(override, parent_hash=bytes(32))
    for overrides in ([], [elsewhere], [replace(override, height=override.height - 1)]):
        with pytest.raises(InvalidReceipt, match=r"not a proposer|not a validator"):
            verify_receipt(receipt, world.domain, overrides=overrides)
    before = world.receipt(make_ballot(1, 1), 0, override.height)
    assert verify_receipt(before, world.domain) == verify_receipt(before, world.domain, overrides=[override])


async def test_lagging_gateway_jumps_over_a_configured_override() -> None:
    world, override = overridden_world()
    # Test the whole chain first, and then a chain that ends at the new validators' first block.
    for last in (len(world.headers), override.height + 2):
        world.headers, world.certificates = world.headers[:last], world.certificates[:last]
        world.sets = [one for one in world.sets if one.header.number < last]
        first = VerifiedHead(world.headers[0], FIRST)
        stubborn = follower_of(world, first, ValidatorSets([(1, FIRST)]))
        with pytest.raises(PeerError):
            await stubborn._jump(validator_of(world))
        follower = follower_of(world, first, ValidatorSets([(1, FIRST)], (override,)))
        follower._pool.sets = world.sets  # type: ignore[attr-defined]
        assert await follower._jump(validator_of(world))
        assert follower.head == VerifiedHead(world.headers[-1], override.validators)
        assert follower.validators_at(override.height) == FIRST
        assert follower.validators_at(override.height + 1) == override.validators


async def test_gateway_stalled_by_a_lost_quorum_resumes_with_an_override(tmp_path: Path) -> None:
    world, override = overridden_world()
    stopped = VerifiedHead(world.headers[override.height], FIRST)
    path = tmp_path / "verified.json"
    state = VerifiedState(path, world.domain, stopped, ValidatorSets([(1, FIRST)]), 1)
    await state.save()
    header, certificate = world.headers[override.height + 1], world.certificates[override.height + 1]
    assert certificate is not None
    block = FinalBlock(header, (), (), certificate)
    for overrides in ((), (override,), (override,)):
        found = load_state(path, world.domain, GENESIS, overrides)
        follower = follower_of(world, found.head, found.sets)
        assert follower.head.header == stopped.header
        if not overrides:
            with pytest.raises(PeerError):
                check_next(follower.head, block, world.domain)
            continue
        check_next(follower.head, block, world.domain)
        assert follower.validators_at(override.height + 1) == override.validators
        # Save the validator sets, so that the next iteration loads them from the file.
        found.head, found.sets = follower.head, follower.sets
        await found.save()


async def test_follower_applies_an_override_when_it_reaches_its_height() -> None:
    world, override = overridden_world()
    sets = ValidatorSets([(1, FIRST)], (override,))
    follower = follower_of(world, VerifiedHead(world.headers[0], FIRST), sets)
    for header, certificate in zip(world.headers[1:], world.certificates[1:], strict=True):
        assert certificate is not None
        block = FinalBlock(header, (), (), certificate)  # another test covers transactions
        assert block.header.parent_hash == follower.head.header.hash
        await follower._advance(block, validator_of(world), follower.sets)
    assert follower.head.validators == override.validators
    assert [height for height, _ in sets.entries()] == [1, override.height + 1]


def test_override_files_are_checked_before_they_are_believed(tmp_path: Path) -> None:
    world, override = overridden_world()
    path = tmp_path / "override.json"
    path.write_text(json.dumps(override_document(override)))
    assert load_overrides([path], world.domain.genesis_hash) == (override,)
    with pytest.raises(OverrideError, match=r"override .*none.json: No such file"):
        load_overrides([tmp_path / "none.json"], world.domain.genesis_hash)
    unsigned = replace(override, signatures=override.signatures[:2])
    path.write_text(json.dumps(override_document(unsigned)))
    with pytest.raises(OverrideError, match="lacks the signature"):
        load_overrides([path], world.domain.genesis_hash)
    path.write_text(json.dumps(override_document(override)))
    with pytest.raises(OverrideError, match="another network"):
        load_overrides([path], domain_of(replace(GENESIS, chain_id=1)).genesis_hash)
    with pytest.raises(NotProven):
        ValidatorSets([(1, FIRST)], (override,)).record_next(world.headers[1], tuple(OTHERS))


def test_an_override_of_a_quorum_that_was_not_lost_is_refused() -> None:
    world, override = overridden_world()
    good = ValidatorSets([(1, FIRST), (override.height + 1, override.validators)], (override,))
    good.check_overrides_fit(world.headers[-1])
    before = ValidatorSets([(1, FIRST)], (override,))
    before.check_overrides_fit(world.headers[override.height - 1])
    before.check_overrides_fit(world.headers[override.height])
    with pytest.raises(OverrideError, match="was not lost"):  # the original validators also sealed later blocks
        before.check_overrides_fit(world.headers[-1])
    with pytest.raises(OverrideError, match="was not lost"):  # the override names a different block at this height
        before.check_overrides_fit(replace(world.headers[override.height], gas_used=1))


def test_verify_command_accepts_overrides(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    world, override = overridden_world()
    document, genesis, given = (tmp_path / name for name in ("receipt.json", "genesis.json", "override.json"))
    document.write_text(json.dumps(receipt_document(world.receipt(make_ballot(1, 2), 1))))
    genesis.write_text(json.dumps(genesis_document(GENESIS)))
    given.write_text(json.dumps(override_document(override)))
    assert main(["verify", str(document), "--genesis", str(genesis)]) == 1
    assert "is not valid" in capsys.readouterr().out
    assert main(["verify", str(document), "--genesis", str(genesis), "--override", str(given)]) == 0
    shown = capsys.readouterr().out
    assert "your override appointed" in shown
    by_hash = ["verify", str(document), "--genesis-hash", world.domain.genesis_hash.hex(), "--override", str(given)]
    assert main(by_hash) == 0
    given.write_text("{}")
    assert main(by_hash) != 0
