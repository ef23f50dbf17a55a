"""Starts, finds, signals and stops a network's processes, from any terminal, even after their parent has crashed.

The file run/<name>.json records the pid and the start time of each started process. The start time reveals whether the
pid has since been reused. Each process has its own session, so that Ctrl-C in a terminal does not reach it.
"""

import contextlib
import json
import os
import shlex
import signal
import subprocess  # nosec B404 # this module starts processes
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from chain.errors import CommandError
from cluster.control import STOP_GRACE_S, Control, State, read_if_any
from cluster.links import FILE as LINKS
from cluster.network import COMMANDS, CONFIG_FILES, LOCAL, NetworkLayout, Process, ProcessKind
from cluster.ports import port_is_free
from serving.files import SHARED, delete, make_folder, write_atomically

ROOT = Path(__file__).resolve().parent.parent
LOG_BYTES_MAX = 64 << 20
KILLED_WITHIN_S = 10.0
POLL_S = 0.05
STOP_ORDER: tuple[ProcessKind, ...] = ("gateway", "observer", "validator", "bootnode")
SUPERVISOR = "supervisor"  # the name under which `psephos up` records itself
# This file, in a gateway's folder, holds the environment variables that make the gateway reachable from the LAN.
ENVIRONMENT_FILE = "lan.json"


@dataclass(frozen=True, slots=True)
class ProcessIdentity:
    """A process id and the process's start time, which together identify a process uniquely."""

    pid: int
    started: str


def _stat(pid: int) -> tuple[str, str] | None:
    """The state letter and the start time of a process; None if it does not exist."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except (FileNotFoundError, ProcessLookupError):
        return None if Path("/proc/self/stat").exists() else _stat_by_ps(pid)
    fields = text.rpartition(")")[2].split()  # skips the command's name: it is in parentheses, and may contain spaces
    # A killed process appears as a zombie as soon as its main thread has ended. But it holds its file locks until all
    # other threads have ended too. Treat it as alive until then, because its successor needs those locks.
    state = "D" if fields[0] == "Z" and int(fields[17]) > 1 else fields[0]
    return state, f"{boot}:{fields[19]}"


def _stat_by_ps(pid: int) -> tuple[str, str] | None:
    """Like `_stat`, for systems without /proc (macOS)."""
    state, _, started = ask_ps(pid, "stat", "lstart").partition(" ")
    return (state[0], started.strip()) if state else None


def ask_ps(pid: int, *columns: str) -> str:
    """These columns of `ps` for one process, without headings; empty if the process does not exist."""
    words = ["ps", *(word for column in columns for word in ("-o", f"{column}=")), "-p", str(pid)]
    plain = {**os.environ, "LC_ALL": "C", "TZ": "UTC"}  # a start time must read the same in every terminal
    found = subprocess.run(words, capture_output=True, text=True, check=False, env=plain)  # nosec B603 # no shell
    return found.stdout.strip()


def identify(pid: int) -> ProcessIdentity | None:
    """The identity of a live process; None if the process has ended, even if nobody has reaped it yet."""
    found = _stat(pid)
    return ProcessIdentity(pid, found[1]) if found and found[0] != "Z" else None


def state_of(identity: ProcessIdentity) -> State:
    """Return "running", "paused" (by SIGSTOP) or "stopped". A process whose pid was reused counts as stopped."""
    found = _stat(identity.pid)
    if found is None or found[0] == "Z" or found[1] != identity.started:
        return "stopped"
    return "paused" if found[0] in "Tt" else "running"


def send(identity: ProcessIdentity, number: signal.Signals) -> None:
    """Signal the process, and its process group if it leads one. Does nothing if the process has ended."""
    if state_of(identity) == "stopped":
        return
    with contextlib.suppress(ProcessLookupError):
        if os.getpgid(identity.pid) == identity.pid:
            os.killpg(identity.pid, number)
        else:
            os.kill(identity.pid, number)


def environment(folder: Path) -> dict[str, str]:
    """Extra environment variables for the process that owns this folder."""
    try:
        found: dict[str, str] = json.loads((folder / ENVIRONMENT_FILE).read_text())
    except FileNotFoundError:
        return {}
    return found


class ProcessTable(Control):
    """The processes of one data directory."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir.resolve()
        self.environment: dict[str, str] = {}
        """Extra environment variables for processes started from now on. They also inherit the current environment."""
        self._children: dict[int, subprocess.Popen[bytes]] = {}

    def folder(self, process: Process) -> Path:
        """The folder that holds everything the process owns."""
        return self.data_dir / process.name

    def log_file(self, name: str) -> Path:
        """The file that receives the process's standard output and standard error."""
        return self.data_dir / "logs" / f"{name}.log"

    def _run_file(self, name: str) -> Path:
        return self.data_dir / "run" / f"{name}.json"

    def places(self, process: Process) -> dict[str, str | None]:
        metrics = read_if_any(self.folder(process) / "metrics.url") if self.alive(process.name) else None
        return {
            "data_dir": str(self.folder(process)),
            "config": str(self.folder(process) / CONFIG_FILES[process.kind]),
            "log": str(self.log_file(process.name)),
            "metrics": metrics.decode().strip() if metrics else None,
        }

    def copy(self, process: Process, path: str) -> contextlib.AbstractContextManager[Path]:
        return contextlib.nullcontext(self.folder(process) / path)

    def _read_links(self) -> bytes | None:
        return read_if_any(self.data_dir / LINKS)

    def _write_links(self, content: bytes) -> None:
        path = self.data_dir / LINKS
        if content:
            make_folder(path.parent, mode=SHARED)
            write_atomically(path, content)
        else:
            delete(path)

    def replace_folder(self, process: Process, path: str, files: Mapping[str, bytes]) -> None:
        for file in (self.folder(process) / path).iterdir():
            file.unlink()
        for name, content in files.items():
            write_atomically(self.folder(process) / path / name, content, mode=0o600)

    def recorded(self, name: str) -> ProcessIdentity | None:
        """The process last started under this name, even if it has ended."""
        try:
            document = json.loads(self._run_file(name).read_text())
            return ProcessIdentity(int(document["pid"]), str(document["started"]))
        except (FileNotFoundError, ValueError, KeyError, TypeError):
            return None

    def alive(self, name: str) -> ProcessIdentity | None:
        """The live process with this name, even if it is paused; None if there is none."""
        identity = self.recorded(name)
        return identity if self._poll_state(identity) != "stopped" else None

    def state(self, name: str) -> State:
        """The state of the process of this name: running, paused or stopped."""
        return self._poll_state(self.recorded(name))

    def command_line(self, words: str) -> str:
        """The command `psephos WORDS` for this data directory, in backquotes, to show to the user."""
        is_default = self.data_dir == Path("data").resolve()
        return f"`psephos {words}{'' if is_default else ' --data-dir ' + shlex.quote(str(self.data_dir))}`"

    def _kill_command(self) -> str:
        """A line that kills a validator from any folder: if possible not the first, whose JSON-RPC people use."""
        installed = Path(sys.executable).with_name("psephos")
        name = "validator-2" if (self.data_dir / "validator-2").is_dir() else "validator-1"
        program = str(installed) if installed.exists() else "psephos"
        return shlex.join([program, "kill", name, "--data-dir", str(self.data_dir)])

    def advice(self, network: NetworkLayout, processes: Iterable[Process] | None = None) -> list[str]:
        if not any(self.alive(process.name) for process in network):
            if hosts := dict.fromkeys(one.host for one in processes or network if one.host != one.bind):
                return [f"this network's processes are not run from here: see to them on {', '.join(hosts)}"]
            if used := [one.port for one in network if one.bind == LOCAL and not port_is_free(LOCAL, one.port)]:
                other = f"but port {used[0]} is in use: if compose runs a network, see `psephos status --compose`"
                return [*super().advice(network), other]
        return super().advice(network, processes)

    def pid(self, name: str) -> int | None:
        return identity.pid if (identity := self.alive(name)) else None

    def crash(self, name: str) -> str:
        return "" if self.alive(name) else self.exit_reason(name)

    def record(self, name: str, identity: ProcessIdentity) -> None:
        """Record the process that runs under this name."""
        path = self._run_file(name)
        make_folder(path.parent, mode=SHARED)
        write_atomically(path, json.dumps(asdict(identity)) + "\n")

    def forget(self, name: str) -> None:
        """Delete the record of a process that was stopped on purpose, so that its end is not reported as a failure."""
        self._run_file(name).unlink(missing_ok=True)

    def check_ports(self, process: Process) -> None:
        """Raise CommandError if another program listens on a port that the process needs."""
        options = {"bootnode": "--bootnode-port", "gateway": "--gateway-port"}
        for port in process.ports:
            if not port_is_free(process.bind, port):
                option = "--p2p-port" if port == process.p2p_port else options.get(process.kind, "--rpc-port")
                raise CommandError(
                    f"port {port}, which {process.name} needs, is used by another program: stop that program, or "
                    f"choose another port with `psephos up {option} …`. If the program is another Psephos network, "
                    "`psephos down --data-dir …` or `docker compose down` stops it"
                )

    def command(self, process: Process, config: Path) -> list[str]:
        """The command line that runs a process in the foreground."""
        return [sys.executable, "-P", "-m", "psephos", COMMANDS[process.kind], "--config", str(config)]

    def start(self, process: Process) -> ProcessIdentity:
        """Start a stopped process. Raises CommandError if its port is in use or its files are missing."""
        config = self.folder(process) / CONFIG_FILES[process.kind]
        if not config.is_file():
            raise CommandError(f"{config} is missing: restore it, or make another network with another --data-dir")
        self.check_ports(process)
        log = self.log_file(process.name)
        make_folder(log.parent, mode=SHARED)
        if log.exists() and log.stat().st_size > LOG_BYTES_MAX:
            log.replace(log.with_suffix(".log.1"))
        path = os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH"))))
        ours = {"PYTHONPATH": path, "PSEPHOS_GATEWAY_STARTED_BY": "up"}
        ours["PSEPHOS_GATEWAY_PAGES__KILL_COMMAND"] = self._kill_command()
        with log.open("ab") as output:
            output.write(f"--- psephos starts {process.name} at {time.strftime('%Y-%m-%dT%H:%M:%S%z')}\n".encode())
            output.flush()
            child = subprocess.Popen(  # nosec B603 # our own program, no shell
                self.command(process, config),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                cwd=self.folder(process),
                env={**os.environ, **ours, **environment(self.folder(process)), **self.environment},
                start_new_session=True,
            )
        self._children[child.pid] = child
        found = _stat(child.pid)  # also works if the child has ended: it is a zombie until reaped
        if found is None:
            raise CommandError(f"{process.name} ended right after its start: see {log}")
        identity = ProcessIdentity(child.pid, found[1])
        self.record(process.name, identity)
        return identity

    def exit_reason(self, name: str) -> str:
        """A description of how the process ended, as far as this is known, with the last line of its log."""
        identity = self.recorded(name)
        child = self._children.get(identity.pid) if identity else None
        code = child.poll() if child else None
        if code is None:
            how = "ended"
        elif code < 0:
            how = f"was ended by {signal.Signals(-code).name}"
        else:
            how = f"ended with exit code {code}"
        last = self.last_log_line(name)
        return f"{how}; its log ends: {last}" if last and code != -signal.SIGKILL else how

    def check_alive(self, name: str) -> None:
        """Raise CommandError, with the `exit_reason`, if the process has ended."""
        if self.alive(name) is None:
            raise CommandError(f"{name} {self.exit_reason(name)}") from None

    def last_log_line(self, name: str) -> str:
        """The last non-empty line of the process's log, cut to 300 characters."""
        try:
            with self.log_file(name).open("rb") as log:
                log.seek(max(0, log.seek(0, os.SEEK_END) - 8192))
                lines = [line.strip() for line in log.read().decode(errors="replace").splitlines() if line.strip()]
        except FileNotFoundError:
            return ""
        return lines[-1][:300] if lines and not lines[-1].startswith("--- psephos") else ""

    def signal(self, name: str, number: signal.Signals) -> ProcessIdentity:
        """Signal a process. After SIGKILL, wait until it has ended. Raises CommandError if it is not running."""
        identity = self.alive(name)
        if identity is None:
            raise CommandError(self.advice_for(name))
        send(identity, number)
        if number == signal.SIGKILL:
            self.wait_gone([identity])
        return identity

    def kill_all(self, names: Iterable[str]) -> None:
        identities = [identity for name in names if (identity := self.alive(name))]
        for identity in identities:
            send(identity, signal.SIGKILL)
        self.wait_gone(identities)

    def stop(
        self, names: Iterable[str], *, grace_s: float = STOP_GRACE_S, hurry: Callable[[], bool] = lambda: False
    ) -> list[str]:
        """Stop the processes `names`, and return the names of those that were running.

        Each process gets SIGTERM first. SIGKILL follows after `grace_s`, or as soon as `hurry()` is true. A paused
        process is resumed, so that it can handle SIGTERM.
        """
        going = {name: identity for name in names if (identity := self.alive(name)) is not None}
        for identity in going.values():
            send(identity, signal.SIGTERM)
            send(identity, signal.SIGCONT)
        deadline = time.monotonic() + grace_s
        left = set(going)
        while left and time.monotonic() < deadline and not hurry():
            time.sleep(POLL_S)
            left = {name for name in left if self.alive(name)}
        for name in left:
            send(going[name], signal.SIGKILL)
        self.wait_gone(going[name] for name in left)
        for name in going:
            self.forget(name)
        return list(going)

    def wait_gone(self, identities: Iterable[ProcessIdentity]) -> None:
        """Wait until these processes have ended. Raises CommandError on a timeout, which a hung disk can cause."""
        deadline = time.monotonic() + KILLED_WITHIN_S
        for identity in identities:
            while self._poll_state(identity) != "stopped":
                if time.monotonic() > deadline:
                    raise CommandError(f"process {identity.pid} was killed but has not exited: is its disk hung?")
                time.sleep(POLL_S)

    def _poll_state(self, identity: ProcessIdentity | None) -> State:
        """The state of a process. Also reaps all exited children, which might otherwise remain zombies."""
        found = state_of(identity) if identity else "stopped"
        for child in self._children.values():
            child.poll()
        return found


def stop_all(table: ProcessTable, network: NetworkLayout, hurry: Callable[[], bool] = lambda: False) -> list[str]:
    """Stop all processes in the order of STOP_ORDER, and heal all links. Returns the names of those that ran."""
    stopped: list[str] = []
    for kind in STOP_ORDER:
        names = [process.name for process in network.of_kind(kind)]
        stopped += table.stop(names, hurry=hurry)
    table.set_link_faults(network, [])
    return stopped
