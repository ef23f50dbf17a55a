"""A genesis with known keys, and LevelDB databases in a temporary folder."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from chain.genesis import Genesis
from node.storage.leveldb import LevelDB
from tests.support.chain.ledgers import CHAIN_ID, GATEWAY_KEY, RICH_KEY, VALIDATOR_KEYS


@pytest.fixture
def genesis() -> Genesis:
    """Three validators, one gateway, one account with a million ether."""
    return Genesis(
        chain_id=CHAIN_ID,
        timestamp=1_700_000_000,
        validators=tuple(key.address for key in VALIDATOR_KEYS),
        gateways=(GATEWAY_KEY.address,),
        alloc={RICH_KEY.address: 10**24},
        anyone_creates_elections=True,
    )


@pytest.fixture
def open_database(tmp_path: Path) -> Iterator[Callable[[], LevelDB]]:
    """A function that opens the test's LevelDB. Each call first closes the handle from the previous call."""
    opened: list[LevelDB] = []

    def open_() -> LevelDB:
        for database in opened:
            database.close()
        opened[:] = [LevelDB(tmp_path / "chain")]
        return opened[0]

    yield open_
    for database in opened:
        database.close()
