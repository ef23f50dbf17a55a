"""Names the forks that a process has seen, and remembers them in its folder until an operator accepts them."""

import json
import logging
from pathlib import Path

from chain import hexes
from chain.errors import OperatorError
from chain.fork import Fork, fork_document, parse_fork
from serving.disk.files import write_atomically
from serving.process.logs import fields

log = logging.getLogger(__name__)

FILE_NAME = "forks.json"
OPEN_MAX = 16  # whoever holds the keys of a quorum can make any number of forks; the first ones tell enough
ACCEPTED_MAX = 64  # the oldest accepted forks are forgotten


class Forks:
    """The forks in `folder`/forks.json. That file exists only once there was a fork; with None, no file is kept.

    `open` are those that raise the alarm, and `accepted` those that never do again; both have the oldest first.
    `is_losing`: the process has stopped, because the validators are on the other side of an open fork.
    `next_step` tells the operator what to do. Raises OperatorError if the file cannot be read.
    """

    def __init__(self, folder: Path | None, next_step: str = "") -> None:
        self._path = None if folder is None else folder / FILE_NAME
        self._next_step = next_step
        self.open, self.accepted, self.is_losing = ((), (), False) if self._path is None else _read(self._path)

    def __contains__(self, fork: Fork) -> bool:
        return any(map(fork.is_same, self.open + self.accepted))

    def describe(self, fork: Fork | str) -> str:
        """The sentence for logs and concerns: a fork with its height and both hashes, or a text; then the next step."""
        return f"{fork}. {self._next_step} (docs/guides/forks.md)"

    def remind(self) -> None:
        """Log each open fork. Call this once, when the process starts."""
        for fork in self.open:
            self._log(fork)

    def report(self, fork: Fork) -> bool:
        """Log and store a fork, unless it is known or too many are open. Returns whether it did so.

        The caller must have verified both blocks, and have them from configured validators or peers, not from callers.
        This waits for the disk, but at most OPEN_MAX times. If the disk fails, the fork is kept in memory.
        """
        if fork in self or len(self.open) >= OPEN_MAX:
            return False
        self.open += (fork,)
        self._store()
        self._log(fork)
        return True

    def set_losing(self, fork: Fork | None) -> None:
        """Store that the process is on the losing side of a fork, or of none. That opens even an accepted fork."""
        if self.is_losing != (fork is not None):
            self.is_losing = fork is not None
            if fork is not None and not self.open:
                self.open = (fork,)
                self._log(fork)
            self._store()

    def _store(self) -> None:
        try:
            self._write(self.open, self.accepted)
        except OSError as error:
            log.warning("cannot write %s (%s), so a restart would forget a fork. Fix the disk first", self._path, error)

    def accept(self, *others: Fork) -> None:
        """Durably accept all open forks, and `others`, which replace the same ones seen from the other side.

        Raises OSError.
        """
        if self.open or others:
            kept = tuple(each for each in self.accepted + self.open if not any(map(each.is_same, others)))
            accepted = (kept + others)[-ACCEPTED_MAX:]
            self._write((), accepted)
            self.open = ()
            self.accepted = accepted
            self.is_losing = False

    def _log(self, fork: Fork) -> None:
        extra = fields(event="fork", height=fork.height, ours=hexes.data(fork.ours), theirs=hexes.data(fork.theirs))
        log.error("%s", self.describe(fork), extra=extra)

    def _write(self, open_: tuple[Fork, ...], accepted: tuple[Fork, ...]) -> None:
        if self._path is not None:
            document = {"open": list(map(fork_document, open_)), "accepted": list(map(fork_document, accepted))}
            losing = {"losing": True} if self.is_losing and open_ else {}
            write_atomically(self._path, json.dumps(document | losing, indent=2) + "\n")


def _read(path: Path) -> tuple[tuple[Fork, ...], tuple[Fork, ...], bool]:
    try:
        match json.loads(path.read_bytes()):
            case {"open": [*open_], "accepted": [*accepted], **rest}:
                is_losing = bool(open_ and rest.get("losing"))
                return tuple(map(parse_fork, open_)), tuple(map(parse_fork, accepted)), is_losing
        raise ValueError("expected an object with the lists open and accepted")
    except FileNotFoundError:
        return (), (), False
    except (OSError, ValueError) as error:
        raise OperatorError(f"cannot read {path}: {error}. It tells of a fork: fix it, or move it away") from None
