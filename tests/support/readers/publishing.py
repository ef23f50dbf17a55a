"""A publisher for tests. The test controls its clock and the blocks that it sees."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from chain.domain import Domain
from chain.signing import SigningKey
from connectors.publish.config import PublishConfig
from connectors.publish.endpoints import Endpoints
from connectors.publish.publisher import Candidate, Publisher
from light.checking.publication import BlockName, Published, check_publication, parse_publication
from merkle.keccak import keccak256
from node.rpc.methods.common.dev_accounts import MNEMONIC, derive

KEY = derive(MNEMONIC, 1)[0]  # an account with ether on anvil and on our development networks
DOMAIN = Domain(7770, keccak256(b"genesis"))


class PublisherHarness:
    """A publisher that keeps its files in `folder`. `height` is the height of the fake network's last block.

    That block is dated `timestamp`, or else like the newest block of the public chain.
    """

    def __init__(self, folder: Path, urls: Sequence[str], key: SigningKey = KEY, **settings: Any) -> None:
        defaults = {"chain_id": 137, "interval_s": 1.0, "raise_after_s": 100.0, "fee_max_gwei": 500.0}
        folder.mkdir()
        files = {"state": folder / "publisher.json", "folder": folder / "publications"}
        self.config = PublishConfig(endpoints=tuple(urls), **defaults | files | settings)
        self.height = 1000
        self.timestamp: int | None = None
        self._key = key
        self._opened: list[Endpoints] = []
        self.open()

    def open(self) -> None:
        """Start a new publisher from the saved files, as after a restart."""
        self._opened.append(Endpoints(self.config.endpoints))
        self.publisher = Publisher(self.config, self._key, self._opened[-1], lambda: self.look())

    async def close(self) -> None:
        """Close all connections."""
        for endpoints in self._opened:
            await endpoints.close()

    async def look(self) -> Candidate:
        """Return the fake network's last block, whose height is `self.height`."""
        named = BlockName(*DOMAIN_FIELDS, self.height, keccak256(b"%d" % self.height))
        newest = partial(self._opened[-1].number, "eth_getBlockByNumber", "latest", False, field="timestamp")
        return Candidate(named, f"logs {self.height}", self.timestamp or await newest())

    async def step(self, now_s: float) -> str:
        """Let the publisher take one step at the time `now_s`."""
        return await self.publisher.step(now_s)

    def published(self, domain: Domain = DOMAIN) -> list[Published]:
        """All publications in the folder, each checked offline."""
        files = sorted(self.config.folder.glob("*.json"))
        return [check_publication(parse_publication(file.read_bytes()), domain) for file in files]


DOMAIN_FIELDS = DOMAIN.chain_id, DOMAIN.genesis_hash
