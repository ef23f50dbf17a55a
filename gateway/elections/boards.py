"""The gateway's own check of the count of a shuffled election. It is made once, and its verdict is kept in a file.

The chain calls such an election counted when enough trustees attest the same hash. They could agree on a false one. So
the gateway shows only the ballots that it has found on the board itself (`light.reading.board`).
"""

import asyncio
import contextlib
import json
import logging
from collections import OrderedDict
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from chain.election.result import Rows, Sums
from light.checking.record_format import Disputed
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool
from light.reading.board import BoardReader
from light.reading.definitions import ProvenElection, ProvenTally
from light.reading.reads import ChainReader
from serving.admission.reads import without_slot
from serving.disk.files import SHARED, make_folder, write_atomically
from serving.monitoring.warnings import WriteTimer
from serving.process.tasks import cancel_and_wait, in_thread

log = logging.getLogger(__name__)

WAIT_S = 5.0  # for a check. It goes on if it takes longer
SMALL_ANSWERS_MAX = 500  # smaller elections have a lane of their own, so that they never wait for a large one
ROWS_KEPT = 200_000  # in memory, at about 150 bytes each
_ROWS_MIN = 20  # what a verdict counts at least


class CheckedCount(NamedTuple):
    """The decrypted ballots of a count that holds; or else the `error` for which it is disputed."""

    sums: Sums | None
    error: str | None = None

    @property
    def size(self) -> int:
        """How much it counts towards ROWS_KEPT."""
        return _ROWS_MIN + sum(len(rows.weights) for rows in (self.sums.rows if self.sums else ()))


class Boards:
    """The verdicts on shuffled elections. `folder` can be emptied at any time."""

    def __init__(self, pool: Pool, follower: Follower, chain: ChainReader, folder: Path, writes: WriteTimer) -> None:
        self._reader = BoardReader(pool, follower, chain)
        self._folder = folder
        self._writes = writes
        self._kept: OrderedDict[str, CheckedCount] = OrderedDict()  # the one that was used longest ago comes first
        self._size = 0
        self._tasks: dict[str, asyncio.Task[CheckedCount | None]] = {}
        self._lanes = asyncio.Lock(), asyncio.Lock()

    async def stop(self) -> None:
        await cancel_and_wait(*self._tasks.values())

    async def verdict(self, election: ProvenElection, tally: ProvenTally) -> CheckedCount | None:
        """The verdict on a counted election; None if the check is not done in WAIT_S, or no validator answers.

        All callers share one check.
        """
        name = sha256(election.stored.definition_hash + tally.log_root).hexdigest()
        if name in self._kept:
            self._kept.move_to_end(name)
            return self._kept[name]
        if (task := self._tasks.get(name)) is None:
            is_large = tally.log_size * election.stored.shuffled > SMALL_ANSWERS_MAX
            task = self._tasks[name] = asyncio.create_task(self._find(name, election, is_large))
            task.add_done_callback(lambda _: self._tasks.pop(name))
        async with without_slot():
            done, _ = await asyncio.wait((task,), timeout=WAIT_S)
        return task.result() if done else None

    async def _find(self, name: str, election: ProvenElection, is_large: bool) -> CheckedCount | None:
        path = self._folder / name
        found = await in_thread(_load, path)
        if found is None:
            try:
                async with self._lanes[is_large]:
                    found = CheckedCount(await self._reader.check(election))
            except NoValidator:
                return None
            except Disputed as error:
                log.error("the count of election %d is disputed: %s", election.id, error)
                found = CheckedCount(None, str(error))
            await in_thread(self._writes.run, _save, path, found)
        self._kept[name] = found
        self._size = self._size + found.size
        while self._size > ROWS_KEPT:
            self._size -= self._kept.popitem(last=False)[1].size
        return found


def _save(path: Path, verdict: CheckedCount) -> None:
    """The file has the SHA-256 of a JSON text, in hex, and then that text."""
    sums = verdict.sums
    rows = [({row.hex(): n for row, n in rows.weights.items()}, rows.undecoded) for rows in (sums.rows if sums else ())]
    text = json.dumps({"fault": verdict.error, "sums": sums and sums[:3], "rows": rows}).encode()
    try:
        make_folder(path.parent, mode=SHARED)
        write_atomically(path, sha256(text).hexdigest().encode() + text)
    except OSError as error:
        log.warning("%s cannot be written, so the count will be checked again after a restart: %s", path, error)


def _load(path: Path) -> CheckedCount | None:
    """The saved verdict; None if the file is missing or damaged."""
    content = b""
    with contextlib.suppress(OSError):
        content = path.read_bytes()
    if sha256(content[64:]).hexdigest().encode() != content[:64]:
        return None
    saved = json.loads(content[64:])
    if saved["sums"] is None:
        return CheckedCount(None, saved["fault"])
    rows = tuple(
        Rows({bytes.fromhex(row): n for row, n in weights.items()}, undecoded) for weights, undecoded in saved["rows"]
    )
    marks, voters, weight = saved["sums"]
    return CheckedCount(Sums(tuple(marks), voters, weight, rows=rows))
