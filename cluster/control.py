"""How commands act on the processes of a running network, whoever started them.

`processes.py` does it for `psephos up`, `compose.py` for Docker Compose, and `neighbours.py` inside one of its
containers. Every call blocks.
"""

import contextlib
import fcntl
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from signal import Signals
from typing import Literal

from chain.errors import CommandError
from cluster.fault_injection import LinkFault, dump_faults, parse_faults
from cluster.network import NetworkLayout, Process
from serving.disk.files import SHARED, make_folder
from serving.experiments.link_faults import READ_EVERY_MS

STOP_GRACE_S = 10.0

# The last two may be paused, stopped or cut off: a container, and a process on a host of its own.
State = Literal["running", "paused", "stopped", "not answering", "unreachable"]


def read_if_any(file: Path) -> bytes | None:
    """The content of a file; None if there is none."""
    try:
        return file.read_bytes()
    except FileNotFoundError:
        return None


class Control(ABC):
    """The processes of one network. A `path` is relative to the folder of its process, which need not run."""

    data_dir: Path
    """The network's folder on this machine, which takes locks and reports."""

    @abstractmethod
    def state(self, name: str) -> State:
        """The state of the process of this name."""

    @abstractmethod
    def pid(self, name: str) -> int | None:
        """The id of a live process; None if it is stopped, or in a container."""

    @abstractmethod
    def crash(self, name: str) -> str:
        """How a process that should run has ended, even if Docker has restarted it since the last call; or empty."""

    @abstractmethod
    def signal(self, name: str, number: Signals) -> object:
        """Send SIGSTOP or SIGCONT, or send SIGKILL and wait for the end. Raises CommandError if it is not running."""

    @abstractmethod
    def kill_all(self, names: Iterable[str]) -> None:
        """Kill those of the processes that live, all at once, and wait for their end."""

    @abstractmethod
    def stop(self, names: Iterable[str], *, grace_s: float = STOP_GRACE_S) -> list[str]:
        """Send SIGTERM, and SIGKILL after `grace_s`. Returns the names of those that were running."""

    @abstractmethod
    def start(self, process: Process) -> object:
        """Start a stopped process and no other, without waiting for it to answer. Raises CommandError."""

    @abstractmethod
    def copy(self, process: Process, path: str) -> contextlib.AbstractContextManager[Path]:
        """A file or folder on this machine, to read during the `with` block. It is missing if the original is."""

    @abstractmethod
    def replace_folder(self, process: Process, path: str, files: Mapping[str, bytes]) -> None:
        """Make `files`, by name, all that a folder of a stopped process holds."""

    @abstractmethod
    def _read_links(self) -> bytes | None:
        """The file of link faults, which all nodes see; None if there is none."""

    @abstractmethod
    def _write_links(self, content: bytes) -> None:
        """Replace that file atomically. Without content, delete it."""

    @abstractmethod
    def places(self, process: Process) -> dict[str, str | None]:
        """The places of the process's `data_dir`, `config`, `log` and `metrics`; None for what is out of reach."""

    @abstractmethod
    def command_line(self, words: str) -> str:
        """The command that does `psephos WORDS` to this network, in backquotes, to show to the user."""

    def check_original(self, network: NetworkLayout) -> None:  # noqa: B027 - only a folder can be a copy
        """Raise CommandError if this is a stopped copy of a running network, whose ports lead to the original."""

    def keep_settings(self, network: NetworkLayout) -> None:  # noqa: B027 - a container keeps them by itself
        """Let `start` give each process the variables with settings that it has now, where the system reveals them."""

    def link_faults(self) -> list[LinkFault]:
        """The partitions, delays and throttles that are in force. Raises CommandError."""
        return [] if (text := self._read_links()) is None else parse_faults(text)

    def set_link_faults(self, network: NetworkLayout, faults: Sequence[LinkFault]) -> None:
        """Replace all faults of links with these. Returns once they are in force. Raises CommandError."""
        self._write_links(dump_faults(network, faults).encode() if faults else b"")
        time.sleep(READ_EVERY_MS / 1000)

    def is_down(self, network: NetworkLayout) -> bool:
        """Whether no process is known to run, or to be paused."""
        return not any(self.state(process.name) in ("running", "paused") for process in network)

    def advice(self, network: NetworkLayout, processes: Iterable[Process] | None = None) -> list[str]:
        """A sentence for each of `processes` (default: all) that does not run, with the command that helps."""
        if self.is_down(network):
            return [f"the network is not running: {self.command_line('up')} starts it"]
        return [told for process in processes or network if (told := self.advice_for(process.name))]

    def advice_for(self, name: str) -> str:
        """The state of a process, and the command that makes it run; empty if it runs."""
        state = self.state(name)
        if state == "paused":
            return f"{name} is paused: {self.command_line(f'resume {name}')} wakes it"
        return f"{name} is not running: {self.command_line(f'start {name}')} starts it" if state == "stopped" else ""

    @contextlib.contextmanager
    def locked(self, name: str, refusal: str) -> Iterator[None]:
        """Lock the file run/<name> during the `with` block. Raises CommandError(refusal) if it is locked already."""
        path = self.data_dir / "run" / name
        make_folder(path.parent, mode=SHARED)
        with path.open("a") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise CommandError(refusal) from None
            yield
