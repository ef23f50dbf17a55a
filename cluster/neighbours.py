"""The processes of a Compose network as its service `tools` sees them: by their responses, and without Docker."""

import contextlib
import os
import time
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from signal import Signals
from typing import NoReturn

from chain.errors import CommandError
from cluster.compose import FRESH_S, LINKS, ROOT, VERBS, places_in_container
from cluster.control import STOP_GRACE_S, Control, State, read_if_any
from cluster.network import NetworkLayout, Process
from cluster.probe import Prober
from serving.disk.files import delete, write_atomically


def is_compose_volume(data_dir: Path) -> bool:
    """Whether this is a network's folder in a container that shares the cuts with the nodes."""
    return data_dir.resolve() == Path(ROOT) and os.path.ismount(Path(LINKS).parent)


class Neighbours(Control):
    """The other containers of the project. A stopped, a paused and a disconnected one are all "not answering"."""

    def __init__(self, network: NetworkLayout) -> None:
        self.data_dir = Path(ROOT)
        self._network = network
        self._answering: set[str] = set()
        self._asked_s = float("-inf")
        wanted = (one for one in network if one.kind != "observer" or self.state(one.name) == "running")
        self._network = replace(network, processes=tuple(wanted))

    def network(self) -> NetworkLayout:
        """The network. Its observer is optional, and counts only if it answered at first."""
        return self._network

    def state(self, name: str) -> State:
        if time.monotonic() - self._asked_s > FRESH_S:
            with contextlib.closing(Prober()) as prober:
                self._answering = {name for name, health in prober.ask(self._network).items() if health.healthy}
            self._asked_s = time.monotonic()
        return "running" if name in self._answering else "not answering"

    def pid(self, name: str) -> None:
        """None: other containers' processes cannot be seen."""

    def advice_for(self, name: str) -> str:
        if self.state(name) == "running":
            return ""
        return (
            f"{name} is not answering: `docker compose ps --all {name}` shows why. If it has exited, "
            f"{self.command_line(f'start {name}')} starts it; if it is paused, {self.command_line(f'resume {name}')}"
        )

    def advice(self, network: NetworkLayout, processes: Iterable[Process] | None = None) -> list[str]:
        if self.is_down(network):
            return [f"no process is answering: if the network is down, {self.command_line('up')} starts it"]
        return super().advice(network, processes)

    def places(self, process: Process) -> dict[str, str | None]:
        return places_in_container(process)

    def command_line(self, words: str) -> str:
        verb, _, rest = words.partition(" ")
        return f"`docker compose {VERBS.get(verb, f'run --rm tools {verb}')} {rest}".rstrip() + "`"

    def _read_links(self) -> bytes | None:
        return read_if_any(Path(LINKS))

    def _write_links(self, content: bytes) -> None:
        if content:
            write_atomically(Path(LINKS), content)
        else:
            delete(Path(LINKS))

    def crash(self, name: str) -> NoReturn:
        _refuse()

    def signal(self, name: str, number: Signals) -> NoReturn:
        _refuse()

    def kill_all(self, names: Iterable[str]) -> NoReturn:
        _refuse()

    def stop(self, names: Iterable[str], *, grace_s: float = STOP_GRACE_S) -> NoReturn:
        _refuse()

    def start(self, process: Process) -> NoReturn:
        _refuse()

    def copy(self, process: Process, path: str) -> NoReturn:
        _refuse()

    def replace_folder(self, process: Process, path: str, files: Mapping[str, bytes]) -> NoReturn:
        _refuse()


def _refuse() -> NoReturn:
    raise CommandError("the service `tools` cannot act on containers: run this command on the host, with --compose")
