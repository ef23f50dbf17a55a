"""Stores the gateway's publications. A publication proves that a public chain holds one of our block hashes."""

import asyncio
import heapq
import json
import logging
import re
from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import itemgetter
from pathlib import Path
from typing import Any

from chain.domain import Domain
from gateway.messages.problems import Conflict, Invalid
from gateway.outbox.entry import require_responsive_disk
from light.checking.publication import (
    Publication,
    Published,
    check_publication,
    parse_publication,
    publication_document,
)
from light.checking.receipt import InvalidReceipt
from light.following.loss_watch import ConfirmedBlocks
from light.reading.reads import ChainReader
from serving.disk.files import make_folder, write_atomically
from serving.monitoring.warnings import WriteTimer
from serving.process.tasks import in_thread

log = logging.getLogger(__name__)

_NAME = re.compile(r"([1-9]\d*)-(\d{12})\.json", re.ASCII)


class Publications:
    """Stores each publication in a file, and a summary in memory.

    A publication is verified when it arrives, and again at its first use after a start. Years make tens of thousands.
    """

    def __init__(self, folder: Path, domain: Domain, writes: WriteTimer) -> None:
        self._folder = folder
        self._domain = domain
        self._writes = writes
        self._writing = asyncio.Lock()
        self._heights: dict[int, list[int]] = {}  # of the published blocks, in order, by public chain
        self._checked: dict[tuple[int, int], Published | None] = {}  # by public chain and height; None if invalid
        self._by_transaction: dict[bytes, Published] = {}  # the valid ones among these
        self._unsearched: list[tuple[int, int]] = []  # those of the start that no search has come to, the newest last

    def load(self) -> None:
        """List the stored publications."""
        names = (_NAME.fullmatch(path.name) for path in self._folder.glob("*.json"))
        for network, height in sorted((int(name[1]), int(name[2])) for name in names if name):
            self._heights.setdefault(network, []).append(height)
            self._unsearched.append((network, height))
        self._unsearched.sort(key=itemgetter(1))

    def covering(self, height: int) -> Published | None:
        """Return the publication of the lowest published block at or above `height`, or None."""
        return next(self._from(None, height), None)

    async def by_transaction(self, transaction_hash: bytes, chain: ChainReader) -> Published | None:
        """The publication by this transaction of a public chain, if it names a block of ours. Raises NoValidator.

        After a start, this checks the files that were not used yet, the newest first, until it has found the hash.
        All callers share that search, so together they take one step for each file.
        """
        while self._unsearched and transaction_hash not in self._by_transaction:
            self._check(*self._unsearched.pop())
            await asyncio.sleep(0)  # let other requests run
        found = self._by_transaction.get(transaction_hash)
        if found is None or (await chain.block(found.named.height)).header.hash != found.named.block_hash:
            return None
        return found

    def confirmed_histories(self) -> list[ConfirmedBlocks]:
        """The newest published block of each public chain."""
        return [[(publication.named.height, publication.named.block_hash)] for publication in self._newest()]

    def page(self, network: int | None, after: int, limit: int) -> list[dict[str, Any]]:
        """List publications of blocks above height `after`, oldest first. `network`, if set, selects a public chain."""
        wanted = islice(self._from(network, after + 1), limit)
        return [
            json.loads(self._path(publication.network, publication.named.height).read_bytes()) for publication in wanted
        ]

    def latest_height(self, network: int | None) -> int | None:
        """The height of our newest block published on the public chain `network`, or on any chain if that is None."""
        return max(
            (publication.named.height for publication in self._newest() if network in (None, publication.network)),
            default=None,
        )

    @property
    def last_published_at(self) -> int:
        """Unix time of the newest public block that names a block of this network; 0 if there is none."""
        return max((publication.timestamp for publication in self._newest()), default=0)

    async def add(self, publication: Publication, chain: ChainReader) -> bool:
        """Check and keep a publication. Returns whether it is new. Raises Problem, NoValidator or OSError."""
        try:
            found = check_publication(publication, self._domain)
        except InvalidReceipt as error:
            raise Invalid("not-valid", f"The publication is invalid: {error.reason}.") from None
        height = found.named.height
        if height < 1 or (await chain.block(height)).header.hash != found.named.block_hash:
            raise Invalid("not-valid", f"The published hash does not match block {height} of this network.")
        require_responsive_disk(self._writes)
        async with self._writing:
            return await self._keep(publication, found)

    async def _keep(self, publication: Publication, found: Published) -> bool:
        height = found.named.height
        if (existing := next(self._from(found.network, height), None)) and existing.named.height == height:
            if existing.block_hash != found.block_hash:
                detail = (
                    f"Block {height} is already published in the public block 0x{existing.block_hash.hex()}, not "
                    f"in 0x{found.block_hash.hex()}. "
                    "docs/guides/publishing.md says what to do if that publication is false."
                )
                raise Conflict("published-elsewhere", detail)
            return False
        text = json.dumps(publication_document(publication))
        await in_thread(self._writes.run, make_folder, self._folder)
        await in_thread(self._writes.run, write_atomically, self._path(found.network, height), text)
        if (found.network, height) not in self._checked:  # else it replaces a file that was invalid
            insort(self._heights.setdefault(found.network, []), height)
        self._checked[found.network, height] = self._by_transaction[found.transaction_hash] = found
        log.info("our block %d is published in block %d of public chain %d", height, found.block_number, found.network)
        return True

    def _from(self, network: int | None, height: int) -> Iterator[Published]:
        """The publications of blocks from `height` on, in order."""
        chains = [
            self._valid(name, map(heights.__getitem__, range(bisect_left(heights, height), len(heights))))
            for name, heights in self._heights.items()
            if network in (None, name)
        ]
        return iter(heapq.merge(*chains, key=_order))

    def _newest(self) -> list[Published]:
        """The publication of the highest block in each public chain."""
        return [
            publication
            for name, heights in self._heights.items()
            for publication in islice(self._valid(name, reversed(heights)), 1)
        ]

    def _valid(self, network: int, heights: Iterable[int]) -> Iterator[Published]:
        for height in heights:
            if (found := self._check(network, height)) is not None:
                yield found

    def _check(self, network: int, height: int) -> Published | None:
        if (network, height) not in self._checked:
            self._checked[network, height] = self._load(network, height)
        return self._checked[network, height]

    def _path(self, network: int, height: int) -> Path:
        return self._folder / f"{network}-{height:012}.json"

    def _load(self, network: int, height: int) -> Published | None:
        path = self._path(network, height)
        try:
            found = check_publication(parse_publication(path.read_bytes()), self._domain)
            if (found.network, found.named.height) != (network, height):
                raise InvalidReceipt("the file's name", "it names another chain or block")
        except (OSError, InvalidReceipt) as error:
            log.warning("publication file %s is ignored: %s", path, error)
            return None
        self._by_transaction[found.transaction_hash] = found
        return found


def _order(publication: Published) -> tuple[int, int]:
    return publication.named.height, publication.timestamp
