"""Mounts a `tree` through FUSE: `/usr/bin/python3 -m tests.power.filesystem FOLDER SEED`.

It runs under the system's Python, because pyfuse3 has no wheels. Each line on standard input calls a method of `Power`,
as a JSON list of name and arguments, and gets a line with the result. The end of the input unmounts the folder.
"""

import errno
import json
import os
import re
import signal
import stat
import sys
from pathlib import Path
from random import Random
from typing import Any

import pyfuse3
import trio

from tests.power.tree import Entry, Loss

SYNC_S = 0.002  # so that a cut finds other processes inside their syncs, too
CUT_WITHIN_S = 60


class Power:
    """The test's side of the disk. Folders are relative to the root; a pattern is searched in `Entry.path`."""

    def __init__(self, seed: int) -> None:
        self.root, self._dice = Entry(stat.S_IFDIR | 0o755), Random(seed)
        self._ignored = ""
        self._armed: tuple[str, dict[str, int], Loss] | None = None
        self._cut_at, self._passed = "", 0
        self._left: dict[str, Entry] = {}
        self._recording: tuple[str, list[Loss]] = "", []
        self._images: dict[object, tuple[str, Entry]] = {}

    async def settle(self) -> None:
        """Make everything durable."""
        for _, entry in self.root.walk():
            entry.sync()

    async def ignore(self, pattern: str) -> None:
        """Let the syncs of these paths do nothing, as if the program lacked them."""
        self._ignored = pattern

    async def unsafe(self) -> list[str]:
        """The paths that a cut would now remove or change."""
        left = self.root.after_cut("all", self._dice).contents()
        return sorted(path for path, _ in self.root.contents().items() - left.items())

    async def cut(self, pattern: str, pids: dict[str, int], loss: Loss, passed: int) -> str:
        """Cut the power of the processes with these folders, during a sync that matches. Returns its path.

        So many such syncs are `passed` first. Without a pattern, the cut is now. The result is empty after a timeout.
        """
        self._armed, self._cut_at, self._passed = (pattern, pids, loss), "", passed
        self._cut_if_due("no sync")
        with trio.move_on_after(CUT_WITHIN_S):
            while not self._cut_at:  # noqa: ASYNC110
                await trio.sleep(0.01)
        self._armed = None
        return self._cut_at

    async def restore(self) -> None:
        """Give the folders what the cut has left. The processes must have ended."""
        for folder, left in self._left.items():
            parent, _, name = folder.rpartition("/")
            self.root.find(parent).change({name: left})
            self.root.find(parent).sync()
        self._left = {}

    async def record(self, folder: str, losses: list[Loss]) -> None:
        """Keep what a cut during each sync would leave of a folder, with each of these losses."""
        self._recording = folder, losses

    async def images(self, out: str) -> list[str]:
        """End the recording with a last cut. Writes each different image into a folder below `out`, and lists those."""
        self._take_images("/end")
        folders = []
        for number, (label, image) in enumerate(self._images.values()):
            folders.append(f"{out}/{number}-{label}")
            for name, entry in image.walk():
                path = Path(folders[-1], name)
                path.mkdir(parents=True) if stat.S_ISDIR(entry.mode) else path.write_bytes(entry.data)  # noqa: ASYNC240
                path.chmod(stat.S_IMODE(entry.mode))  # noqa: ASYNC240
        self._recording, self._images = ("", []), {}
        return folders

    async def sync(self, entry: Entry) -> None:
        """A process syncs. What it or others write meanwhile becomes durable, too."""
        self._take_images(entry.path)
        self._cut_if_due(entry.path)
        await trio.sleep(SYNC_S)
        if not (self._ignored and re.search(self._ignored, entry.path)):
            entry.sync()

    def _take_images(self, path: str) -> None:
        folder, losses = self._recording
        for loss in losses:
            image = self.root.find(folder).after_cut(loss, self._dice)
            self._images.setdefault(frozenset(image.contents().items()), (loss + path.replace("/", "-"), image))

    def _cut_if_due(self, path: str) -> None:
        if self._armed is not None and re.search(self._armed[0], path):
            self._passed -= 1
            if self._passed >= 0:
                return
            (_, pids, loss), self._armed, self._cut_at = self._armed, None, path
            for folder, pid in pids.items():
                os.kill(pid, signal.SIGKILL)
                self._left[folder] = self.root.find(folder).after_cut(loss, self._dice)


class FileSystem(pyfuse3.Operations):  # type: ignore[misc]
    """The kernel's side of the disk. An entry's number is its inode, and the handle of every open file."""

    def __init__(self, power: Power) -> None:
        super().__init__()
        self._power, self._entries = power, {power.root.number: power.root}

    def _attributes(self, entry: Entry) -> Any:
        self._entries[entry.number], found = entry, pyfuse3.EntryAttributes()
        found.st_ino, found.st_mode, found.st_size = entry.number, entry.mode, len(entry.data)
        found.st_uid, found.st_gid, found.entry_timeout, found.attr_timeout = os.getuid(), os.getgid(), 0, 0
        return found

    def _add(self, folder: int, name: bytes, entry: Entry) -> Any:
        self._entries[folder].change({name.decode(): entry})
        return self._attributes(entry)

    async def getattr(self, number: int, _: object) -> Any:
        return self._attributes(self._entries[number])

    async def setattr(self, number: int, wanted: Any, fields: Any, *_: object) -> Any:
        entry = self._entries[number]
        if fields.update_size:
            entry.data = entry.data[: wanted.st_size].ljust(wanted.st_size, b"\0")
        if fields.update_mode:
            entry.mode = stat.S_IFMT(entry.mode) | stat.S_IMODE(wanted.st_mode)
        return self._attributes(entry)

    async def lookup(self, folder: int, name: bytes, _: object) -> Any:
        if (entry := self._entries[folder].names.get(name.decode())) is None:
            raise pyfuse3.FUSEError(errno.ENOENT)
        return self._attributes(entry)

    async def mkdir(self, folder: int, name: bytes, mode: int, _: object) -> Any:
        return self._add(folder, name, Entry(stat.S_IFDIR | mode))

    async def create(self, folder: int, name: bytes, mode: int, *_: object) -> Any:
        made = self._add(folder, name, Entry(stat.S_IFREG | mode))
        return pyfuse3.FileInfo(fh=made.st_ino), made

    async def link(self, number: int, folder: int, name: bytes, _: object) -> Any:
        return self._add(folder, name, self._entries[number])

    async def unlink(self, folder: int, name: bytes, _: object) -> None:
        if self._entries[folder].names[name.decode()].names:
            raise pyfuse3.FUSEError(errno.ENOTEMPTY)
        self._entries[folder].change({name.decode(): None})

    async def rename(self, source: int, old: bytes, target: int, new: bytes, *_: object) -> None:
        folder = self._entries[source]
        entry = folder.names[old.decode()]
        if source == target:
            folder.change({old.decode(): None, new.decode(): entry})
        else:  # each folder needs its own sync
            folder.change({old.decode(): None})
            self._add(target, new, entry)

    async def open(self, number: int, flags: int, _: object) -> Any:
        if flags & os.O_TRUNC:
            self._entries[number].data.clear()
        return pyfuse3.FileInfo(fh=number, keep_cache=False)

    async def read(self, number: int, offset: int, size: int) -> bytes:
        return bytes(self._entries[number].data[offset : offset + size])

    async def write(self, number: int, offset: int, more: bytes) -> int:
        data = self._entries[number].data
        data.extend(bytes(max(0, offset - len(data))))
        data[offset : offset + len(more)] = more
        return len(more)

    async def opendir(self, number: int, _: object) -> int:
        return number

    async def readdir(self, number: int, after: int, token: object) -> None:
        for name, entry in sorted(self._entries[number].names.items(), key=lambda pair: pair[1].number):
            if entry.number > after and not pyfuse3.readdir_reply(
                token, name.encode(), self._attributes(entry), entry.number
            ):
                break

    async def fsync(self, number: int, _only_data: bool) -> None:
        await self._power.sync(self._entries[number])

    async def statfs(self, _: object) -> Any:
        found = pyfuse3.StatvfsData()
        found.f_bsize = found.f_frsize = 4_096
        found.f_blocks = found.f_bfree = found.f_bavail = 1 << 24
        return found

    async def release(self, _number: int) -> None:
        """Closing a file makes nothing durable."""

    rmdir, fsyncdir, releasedir = unlink, fsync, release


async def serve(power: Power) -> None:
    async with trio.open_nursery() as tasks:
        tasks.start_soon(pyfuse3.main)
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            name, *arguments = json.loads(line)
            sys.stdout.write(json.dumps(await getattr(power, name)(*arguments)) + "\n")
            sys.stdout.flush()
        pyfuse3.terminate()


if __name__ == "__main__":
    switch = Power(int(sys.argv[2]))
    pyfuse3.init(FileSystem(switch), sys.argv[1], {"fsname=psephos-power"})
    try:
        trio.run(serve, switch)
    finally:
        pyfuse3.close()
