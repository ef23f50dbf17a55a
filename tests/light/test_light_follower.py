"""Every header is checked, but a block's content is decoded and checked only if somebody reads it."""

from collections.abc import Callable
from itertools import chain, repeat

import pytest

from chain.errors import PeerError
from light.checking.proofs import FinalBlock, NotProven, VerifiedHead
from light.checking.validator_sets import ValidatorSets
from light.following.call_meter import Link
from light.following.follower import Follower
from tests.support.readers.receipt_world import World, make_anchor


class OneValidator:
    """A fake pool with a single validator. It serves block 1, which contains an anchor."""

    spare_count = 1
    reachable = True

    def __init__(self) -> None:
        self.world = World()
        self.height = 1
        self.link = Link()
        self.members: tuple[bytes, ...] = ()
        self.world.anchor(make_anchor(1))
        certificate = self.world.certificates[1]
        assert certificate is not None
        self.block: dict[str, object] = {
            "header": "0x" + self.world.headers[1].encoded.hex(),
            "transactions": ["0xc0"],  # deliberately wrong: does not match the header's transactions root
            "receipts": ["0xc0"],
            "certificate": {
                "height": "0x1",
                "round": "0x0",
                "blockHash": "0x" + certificate.block_hash.hex(),
                "seals": ["0x" + seal.hex() for seal in certificate.seals],
            },
        }

    def note_head(self, _: int, members: tuple[bytes, ...]) -> None:
        self.members = members

    def best_height(self) -> int:
        return self.height

    async def call(self, *_: object) -> object:
        return [self.block]

    def follow(self, wants_blocks: Callable[[], bool]) -> tuple[Follower, list[FinalBlock | None]]:
        """Return a follower at block 0, and a list that collects the blocks it reports. None marks skipped blocks."""
        told: list[FinalBlock | None] = []
        first = self.world.sets[0]
        follower = Follower(
            self,  # type: ignore[arg-type]
            self.world.domain,
            VerifiedHead(first.header, first.validators),
            ValidatorSets([(1, first.validators)]),
            first.header,
            poll_s=1,
            on_block=told.append,
            on_jump=lambda: told.append(None),
            wants_blocks=wants_blocks,
        )
        return follower, told


async def test_block_contents_are_not_checked_unless_wanted() -> None:
    validator = OneValidator()
    follower, told = validator.follow(lambda: False)
    assert await follower._step(validator)  # type: ignore[arg-type]
    assert follower.head.header == validator.world.headers[1]
    assert told == []


async def test_wanted_block_contents_must_match_the_header() -> None:
    validator = OneValidator()
    follower, told = validator.follow(lambda: True)
    with pytest.raises(NotProven, match="root"):
        await follower._step(validator)  # type: ignore[arg-type]
    assert (follower.head.header.number, told) == (0, [])


async def test_jump_is_reported_if_contents_become_wanted_during_a_step() -> None:
    validator = OneValidator()
    responses = chain((False,), repeat(True))
    follower, told = validator.follow(lambda: next(responses))
    assert await follower._step(validator)  # type: ignore[arg-type]
    assert (follower.head.header.number, told) == (1, [None])


@pytest.mark.parametrize("is_wanted", [False, True])
async def test_no_header_is_believed_without_a_quorum(is_wanted: bool) -> None:
    validator = OneValidator()
    certificate = validator.block["certificate"]
    assert isinstance(certificate, dict)
    validator.block["certificate"] = certificate | {"seals": certificate["seals"][:1]}
    follower, told = validator.follow(lambda: is_wanted)
    with pytest.raises(PeerError):
        await follower._step(validator)  # type: ignore[arg-type]
    assert (follower.head.header.number, told) == (0, [])
