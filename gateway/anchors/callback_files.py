"""Keeps each callback in a small file, so that a restart loses none.

`BATCH.json` is a callback that has not ended. At its end it is renamed to `BATCH.ATTEMPTS.delivered` or
`BATCH.ATTEMPTS.failed`, so a start reads only the names of those. All functions block.
"""

import asyncio
import json
import logging
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from gateway.messages.responses import CallbackStatus
from light.checking.records import Anchor
from serving.disk.files import make_folder, write_atomically

log = logging.getLogger(__name__)

_ENDED = re.compile(r"([0-9a-f]{64})\.([0-9]+)\.(delivered|failed)")
# Release 1.0.0 wrote the first three.
_SAVED = ("url", "body", "ended", "status", "attempts", "failures", "since_s", "owner")


@dataclass(eq=False, slots=True)
class Callback:
    """The callback for one batch. `body` is the message to send, and `ended` marks it as the last message.

    `anchor` is the one that its caller has sent; None in a file of release 1.1.0 or older.
    `owner` is the name of its caller's API key; None without keys, and in a file of release 2.1.0 or older.
    """

    batch_id: bytes
    url: str
    anchor: Anchor | None = None
    owner: str | None = None
    body: dict[str, Any] | None = None
    ended: bool = False
    status: CallbackStatus = "pending"  # of the newest message
    attempts: int = 0  # for all messages about this batch
    failures: int = 0  # of the newest message
    since_s: float = 0.0  # the Unix time of the first of these failures
    held_until_s: float = 0.0  # on the event loop's clock
    timer: asyncio.TimerHandle | None = None

    @property
    def host(self) -> str:
        """The host of the callback's URL."""
        return urlsplit(self.url).netloc.lower()

    def is_foreign_to(self, caller: str | None) -> bool:
        """Whether an API key with another name than `caller` has asked for this callback."""
        return caller is not None and self.owner not in (None, caller)


class Ended(NamedTuple):
    """The outcome of a callback whose last message was delivered or given up."""

    batch_id: bytes
    attempts: int
    status: CallbackStatus


def path_of(folder: Path, known: Callback | Ended) -> Path:
    ending = "json" if isinstance(known, Callback) else f"{known.attempts}.{known.status}"
    return folder / f"{known.batch_id.hex()}.{ending}"


def write(folder: Path, callback: Callback) -> None:
    """Store a callback durably. Raises OSError."""
    make_folder(folder)
    document = {"batch_id": callback.batch_id.hex()} | {name: getattr(callback, name) for name in _SAVED}
    if (anchor := callback.anchor) is not None:
        document["anchor"] = [anchor.merkle_root.hex(), anchor.leaf_count, anchor.algorithm]
    write_atomically(path_of(folder, callback), json.dumps(document))


def read(path: Path) -> Callback | None:
    """The callback in a file; None, with a warning, if the file is missing or damaged."""
    try:
        found = json.loads(path.read_bytes())
        callback = Callback(bytes.fromhex(found["batch_id"]), **{name: found[name] for name in _SAVED if name in found})
        if "anchor" in found:
            root, leaf_count, algorithm = found["anchor"]
            callback.anchor = Anchor(callback.batch_id, bytes.fromhex(root), leaf_count, algorithm)
        return callback
    except (ValueError, KeyError, TypeError, OSError) as error:
        log.warning("callback file %s is ignored: %s", path, error)
        return None


def load(folder: Path) -> tuple[list[Callback], list[Ended]]:
    """The callbacks that have not ended, and the others, the oldest first. A crash may leave a batch in both."""
    paths = sorted(folder.glob("[0-9a-f]*"), key=lambda path: path.lstat().st_mtime_ns)
    callbacks = [callback for path in paths if path.suffix == ".json" and (callback := read(path))]
    return callbacks, [
        Ended(bytes.fromhex(name[1]), int(name[2]), "failed" if name[3] == "failed" else "delivered")
        for path in paths
        if (name := _ENDED.fullmatch(path.name))
    ]


def drop_messages(folder: Path) -> None:
    """Make the next start look up each completed anchor again before it calls back. Raises OSError."""
    for callback in load(folder)[0]:
        if callback.body is not None and callback.body["status"] == "completed":
            anew = Callback(callback.batch_id, callback.url, callback.anchor, callback.owner)
            anew.attempts = callback.attempts
            write(folder, anew)
