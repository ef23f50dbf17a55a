"""Tests the history of validator sets, in which every change needs a proof."""

from dataclasses import replace

import pytest

from chain.errors import PeerError
from light.checking.proofs import NotProven, VerifiedHead
from light.checking.validator_sets import ValidatorSets
from light.following.follower import Follower
from tests.support.readers.receipt_world import OneValidator, World, small_world

A, B, C = (bytes([n] * 20) for n in (1, 2, 3))


def test_each_height_has_its_own_validators() -> None:
    sets = ValidatorSets([(1, (A,)), (10, (A, B)), (20, (B, C))])
    assert [sets.at(height) for height in (1, 9, 10, 19, 20, 500)] == [(A,), (A,), (A, B), (A, B), (B, C), (B, C)]
    assert sets.latest == (B, C)
    assert ValidatorSets(sets.entries()).entries() == sets.entries()


@pytest.mark.parametrize("heights", [[], [2], [1, 1], [1, 9, 5]])
def test_invalid_validator_set_history_is_refused(heights: list[int]) -> None:
    with pytest.raises(ValueError, match="begin with height 1"):
        ValidatorSets([(height, (A,)) for height in heights])


def follower_of(world: World, validator: OneValidator) -> tuple[Follower, list[str]]:
    first = world.sets[0]
    jumps: list[str] = []
    follower = Follower(
        validator,  # type: ignore[arg-type]
        world.domain,
        VerifiedHead(first.header, first.validators),
        ValidatorSets([(1, first.validators)]),
        first.header,
        poll_s=1,
        on_block=lambda block: None,
        on_jump=lambda: jumps.append("jump"),
    )
    return follower, jumps


async def test_jump_verifies_each_validator_set_change() -> None:
    world = small_world()
    validator = OneValidator(world)
    follower, jumps = follower_of(world, validator)
    assert await follower._jump(validator)  # type: ignore[arg-type]
    assert jumps == ["jump"]
    assert follower.head.header == world.headers[-1]
    for one in world.sets:
        assert follower.validators_at(one.header.number + 1) == one.validators
    assert follower.head.validators == world.validators
    assert validator.members == world.validators


async def test_failed_jump_keeps_the_old_validator_sets(monkeypatch: pytest.MonkeyPatch) -> None:
    world = small_world()
    validator = OneValidator(world)
    follower, jumps = follower_of(world, validator)

    async def no_response(*_: object) -> None:
        raise NotProven("the next validators are not named")

    monkeypatch.setattr(follower, "_advance", no_response)
    with pytest.raises(NotProven):
        await follower._jump(validator)  # type: ignore[arg-type]
    assert (jumps, follower.head.header, len(follower.sets.entries())) == ([], world.headers[0], 1)


@pytest.mark.parametrize("lie", ["omitted", "seals", "validators", "order"])
async def test_jump_refuses_an_unsealed_validator_set_change(lie: str) -> None:
    world = small_world()
    validator = OneValidator(world)
    if lie == "omitted":
        validator.changes[0] = validator.changes[1]
    elif lie == "seals":
        sealed = validator.changes[0]["certificate"]
        assert isinstance(sealed, dict)
        validator.changes[0]["certificate"] = sealed | {"seals": sealed["seals"][:1]}
    elif lie == "validators":
        validator.changes[0]["validators"] = ["0x" + A.hex()]
    else:
        validator.changes.reverse()
    follower, jumps = follower_of(world, validator)
    with pytest.raises(PeerError):
        await follower._jump(validator)  # type: ignore[arg-type]
    assert (jumps, follower.head.header) == ([], world.headers[0]), "nothing is taken in part"
    assert len(follower.sets.entries()) == 1


def test_failed_update_of_a_copy_leaves_the_original_sets_unchanged() -> None:
    sets = ValidatorSets([(1, (A,))])
    header = replace(small_world().headers[3])
    with pytest.raises(PeerError):
        sets.copy().record_next(header, (B,))
    assert sets.entries() == [(1, (A,))]
