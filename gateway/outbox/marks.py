"""Three small files beside a journal's segments, for what the segments cannot say about themselves.

- `END` is written with each seal, and whenever a segment is begun or deleted. Without it, a journal that has lost
  its first or last part would look like a shorter one. A seal alone cannot show that: it may share a sector of the
  disk with the frames before it, and be lost together with them.
- `LOSS` exists if the journal may lack accepted records. `gateway.elections.known_loss` acts on it.
- `UNUSED` exists while a journal that is proven to be its account's first has never had a segment. Its gateway may
  send transactions meanwhile, which must not look like those of a lost journal. It is empty, to fit on a full disk.

The first two are a CRC-32 in hex, followed by a JSON object, and are replaced as a whole.
"""

import json
import zlib
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Literal, NamedTuple

from gateway.outbox.disk import Disk

END = "END"
LOSS = "LOSS"
UNUSED = "UNUSED"

Cause = Literal["new", "replaced", "repair", "rewind", "refused", "unknown"]


class End(NamedTuple):
    """A journal at one moment: the numbers of its segments, and the link (hex) that its last frame follows."""

    oldest: int
    newest: int
    link: str


@dataclass(frozen=True, slots=True)
class LossMark:
    """Why a journal may lack records, and for which elections.

    Attributes:
        cause: "new" is no loss yet: the journal is new, and nobody knows whether its account has had another one.
        height: the block at which the gateway has added all unfinished elections to `elections`; None before that.
        elections: those that may lack ballots. Closed ones stay, since a restore of the chain can open them again.
        unfinished: those of them that existed, and were not closed, when the gateway last looked.
    """

    cause: Cause
    height: int | None = None
    elections: tuple[int, ...] = ()
    unfinished: tuple[int, ...] = ()

    @property
    def is_open(self) -> bool:
        """Whether there is a loss, and an election may still be affected by it."""
        return self.cause != "new" and (self.height is None or bool(self.unfinished))


class LossFile:
    """The file `LOSS` of a journal's folder. All methods block, and raise OSError.

    `mark` is what counts, even if the disk has refused it so far. None means that no loss is known.
    """

    def __init__(self, folder: Path, disk: Disk) -> None:
        self._path = folder / LOSS
        self._disk = disk
        self.mark: LossMark | None = None
        self._saved: LossMark | None = None

    def load(self) -> LossMark | None:
        """Read the file, and return `mark`. A damaged file counts as a loss of which nothing else is known."""
        if not self._exists():
            self.mark = None
        elif (fields := _decode(self._disk.read(self._path))) is None:
            self.mark = LossMark("unknown")
        else:
            lists = tuple(fields["elections"]), tuple(fields["unfinished"])
            self.mark = LossMark(fields.get("later_cause", fields["cause"]), fields["height"], *lists)
        self._saved = self.mark
        return self.mark

    def add(self, cause: Cause, elections: Iterable[int]) -> None:
        """Record a further loss in the folder of a stopped gateway. It adds the unfinished elections when it starts."""
        earlier = self.load() or LossMark(cause)
        self.mark = LossMark(cause, elections=tuple(sorted({*earlier.elections, *elections})))
        self.save()

    def save(self) -> None:
        """Make `mark` durable, if it has changed."""
        mark = self.mark
        if mark == self._saved:
            return
        if mark is not None:
            fields = asdict(mark)
            if mark.cause == "refused":  # release 2.0.0 fails on a cause that it does not know
                fields |= {"cause": "unknown", "later_cause": mark.cause}
            self._disk.replace(self._path, _encode(fields))
        else:
            if self._exists():
                self._disk.unlink(self._path)
            self._disk.sync_folder(self._path.parent)
        self._saved = mark

    def refresh(self) -> None:
        """Give up `mark` if `psephos journal declare-intact` has deleted the file. Otherwise save it."""
        if self._saved is not None and not self._exists():
            self.mark = None
        self.save()

    def _exists(self) -> bool:
        return LOSS in self._disk.names(self._path.parent)


def read_end(folder: Path, disk: Disk) -> End | None:
    """The content of `END`. None if that is missing or damaged, which by itself loses no record. Raises OSError."""
    fields = _decode(disk.read(folder / END)) if END in disk.names(folder) else None
    return None if fields is None else End(**fields)


def write_end(folder: Path, disk: Disk, end: End) -> None:
    """Replace `END` durably. Raises OSError."""
    disk.replace(folder / END, _encode(end._asdict()))


def _encode(fields: dict[str, Any]) -> bytes:
    text = json.dumps(fields).encode() + b"\n"
    return b"%08x %b" % (zlib.crc32(text), text)


def _decode(content: bytes) -> dict[str, Any] | None:
    checksum, _, text = content.partition(b" ")
    return dict(json.loads(text)) if text and checksum == b"%08x" % zlib.crc32(text) else None
