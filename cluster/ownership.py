"""Tells which data directory a process belongs to: the one that it was started for, even after `mv`, and no copy."""

import os
from dataclasses import dataclass
from pathlib import Path

import psutil

from cluster.network import FILE


@dataclass(frozen=True, slots=True)
class Home:
    """A data directory at one moment. `mv` changes its `path`, and a copy has another `device` or `inode`."""

    path: str
    device: int
    inode: int

    @classmethod
    def of(cls, folder: Path) -> "Home":
        """The folder as it is now. Raises OSError."""
        found = folder.stat()
        return cls(str(folder), found.st_dev, found.st_ino)

    def is_at(self, folder: Path) -> bool:
        """Whether `folder` is this very directory."""
        try:
            found = folder.stat()
        except OSError:
            return False
        return (found.st_dev, found.st_ino) == (self.device, self.inode)

    def lives_on_in(self, folder: Path) -> bool:
        """Whether `folder` is this directory, or what `mv` has made of it on another disk: a copy without original."""
        try:
            is_on_same_disk = folder.stat().st_dev == self.device
        except OSError:
            return False
        return self.is_at(folder) if is_on_same_disk else not self.is_at(Path(self.path))


def works_in_twin_of(pid: int, data_dir: Path) -> bool:
    """Whether a process was started in another data directory with the same network, keys and ports."""
    try:
        other = Path(psutil.Process(pid).cwd()).parent
        return not other.samefile(data_dir) and (other / FILE).read_bytes() == (data_dir / FILE).read_bytes()
    except (psutil.Error, OSError):
        return False


def works_in(pid: int, folder: Path) -> bool | None:
    """Whether a process was started in `folder`, its own within a data directory. None if /proc does not tell.

    This asks the process, since a Home does not know where `mv` has taken it.
    """
    link = Path(f"/proc/{pid}/cwd")
    try:
        found = link.stat()
        home = Home(os.readlink(link), found.st_dev, found.st_ino)
    except OSError:
        return None
    return home.lives_on_in(folder)
