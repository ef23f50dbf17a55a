"""Each election with voter codes has a list of credentials. These tests cover how a gateway caches the lists."""

import asyncio
import random

import pytest

from gateway.elections import voters
from gateway.elections.voters import Voters


class Lists:
    """A chain with a list of credentials for each election; it notes each request for a list."""

    def __init__(self) -> None:
        source = random.Random(7)
        self.of = {id_: {source.randbytes(32) for _ in range(id_ * 50)} for id_ in range(5)}
        self.asked: list[int] = []

    async def credentials(self, election: int) -> list[bytes]:
        self.asked.append(election)
        await asyncio.sleep(0)
        return sorted(self.of[election], key=lambda point: point[::-1])


async def test_only_listed_credentials_may_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    chain, source = Lists(), random.Random(8)
    monkeypatch.setattr(voters, "BYTES_MAX", 32 * 350)
    known = Voters(chain)  # type: ignore[arg-type] # it has what is asked of a chain
    for id_, listed in chain.of.items():
        assert all([await known.may_vote(id_, one) for one in listed])
        assert not any([await known.may_vote(id_, source.randbytes(32)) for _ in range(50)])
    assert chain.asked == [0, 1, 2, 3, 4]
    assert await known.may_vote(4, next(iter(chain.of[4])))
    assert chain.asked[5:] == []  # the newest lists are cached
    await known.may_vote(1, bytes(32))
    assert chain.asked[5:] == [1]  # the oldest list was dropped


async def test_concurrent_voters_share_one_read_of_the_credentials() -> None:
    chain = Lists()
    known = Voters(chain)  # type: ignore[arg-type]
    assert all(await asyncio.gather(*(known.may_vote(3, one) for one in chain.of[3])))
    assert chain.asked == [3]
