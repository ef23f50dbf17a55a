"""Files and folders in memory that know what of them a power cut would leave.

The rules are stricter than ext4's: a file's bytes are safe once the file is synced, and its name once its folder is.
Unsynced names of a folder, and bytes appended to a file, reach the disk in their order, but may stop anywhere.
"""

import itertools
import stat
from collections.abc import Iterator
from random import Random
from typing import Literal

# What a cut leaves besides what was synced: nothing; all names, but no bytes; or a random part of both.
Loss = Literal["all", "bytes", "some"]
LOSSES: tuple[Loss, ...] = ("all", "bytes", "some")
Names = dict[str, "Entry | None"]  # a change to a folder. None removes a name

_NUMBERS = itertools.count(1)  # FUSE's root has the number 1


class Entry:
    """A file with `data`, or a folder with `names`."""

    def __init__(self, mode: int) -> None:
        self.number, self.mode = next(_NUMBERS), mode
        self.place: tuple[Entry, str] | None = None  # the folder and the name that it got last
        self.data, self._safe_data = bytearray(), b""
        self.names: dict[str, Entry] = {}
        self._safe_names: Names = {}
        self._changes: list[Names] = []

    @property
    def path(self) -> str:
        return f"{self.place[0].path}/{self.place[1]}" if self.place else ""

    def find(self, path: str) -> "Entry":
        name, _, rest = path.partition("/")
        return self.names[name].find(rest) if name else self

    def change(self, names: Names) -> None:
        """Add, replace and remove names in one step."""
        self._changes.append(names)
        for name, entry in names.items():
            if entry is None:
                self.names.pop(name, None)
            else:
                self.names[name], entry.place = entry, (self, name)

    def sync(self) -> None:
        self._safe_data, self._safe_names, self._changes = bytes(self.data), dict(self.names), []

    def after_cut(self, loss: Loss, dice: Random) -> "Entry":
        """A new tree, as the disk would have this one after a power cut."""
        left, names, safe = Entry(self.mode), dict(self._safe_names), self._safe_data
        reached = {"all": 0, "bytes": len(self._changes), "some": dice.randint(0, len(self._changes))}[loss]
        for change in self._changes[:reached]:
            names |= change
        left.change({name: entry.after_cut(loss, dice) for name, entry in names.items() if entry})
        left.data = bytearray(safe)
        if loss == "some" and self.data.startswith(safe):
            left.data = self.data[: dice.randint(len(safe), len(self.data))]
            left.data = left.data.ljust(dice.choice((0, len(self.data))), b"\0")  # the size may arrive without the data
        left.sync()
        return left

    def walk(self, path: str = "") -> Iterator[tuple[str, "Entry"]]:
        """This entry and all below it, with their relative paths. A folder comes before its contents."""
        yield path, self
        for name, entry in sorted(self.names.items()):
            yield from entry.walk(f"{path}/{name}".lstrip("/"))

    def contents(self) -> dict[str, bytes | None]:
        """The bytes of each file by its path, and None for each folder."""
        return {path: None if stat.S_ISDIR(entry.mode) else bytes(entry.data) for path, entry in self.walk()}
