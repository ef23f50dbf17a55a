"""Starts, finds, signals and stops a network's processes, from any terminal, even after their parent has crashed.

The file run/<name>.json records the pid, the start time and the data directory of each started process. The start time
reveals whether the pid has since been reused, and the directory whether this file is only a copy.
Each process has its own session, so that Ctrl-C in a terminal does not reach it.
"""

import contextlib
import json
import logging
import os
import signal
import subprocess  # nosec B404 # this module starts processes
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

import psutil

from chain.errors import CommandError
from cluster.control import STOP_GRACE_S, Control, State, read_if_any
from cluster.fault_injection import FILE as LINKS
from cluster.network import COMMANDS, CONFIG_FILES, LOCAL, NetworkLayout, Process, ProcessKind
from cluster.ownership import Home, works_in, works_in_twin_of
from cluster.ports import describe_pids, listeners, port_is_free
from cluster.program import program
from serving.disk.files import SHARED, delete, describe_owner, make_folder, write_atomically
from serving.text.shell import shell_word

log = logging.getLogger(__name__)

ROOT = Path(__file__).resolve().parent.parent
LOG_BYTES_MAX = 64 << 20
KILLED_WITHIN_S = 10.0
POLL_S = 0.05
STOP_ORDER: tuple[ProcessKind, ...] = ("gateway", "observer", "validator", "bootnode")
SUPERVISOR = "supervisor"  # the name under which `psephos up` records itself
SUPERVISOR_LOCK = "lock"  # the file in run/ that it holds
# This file, in a gateway's folder, holds the environment variables that make the gateway reachable from the LAN.
ENVIRONMENT_FILE = "lan.json"
# `psephos_client.testing` sets this variable to a token. Commands with it stop only what was started with that token.
STARTER_VARIABLE = "PSEPHOS_STARTER"
# This program runs its arguments once it has read a byte. So no process runs unrecorded, whenever its starter dies.
_GATE = (sys.executable, "-I", "-S", "-c", "import os, sys; os.read(0, 1) and os.execvp(sys.argv[1], sys.argv[1:])")


@dataclass(frozen=True, slots=True)
class ProcessIdentity:
    """A process id and the process's start time, which together identify a process uniquely."""

    pid: int
    started: str


@dataclass(frozen=True, slots=True)
class RunFile:
    """The content of run/<name>.json.

    `starter` is the value of STARTER_VARIABLE. `variables` has the names of the environment variables with settings.
    """

    identity: ProcessIdentity
    home: Home
    starter: str = ""
    variables: tuple[str, ...] = ()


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
    words = ["ps", "-ww", *(word for column in columns for word in ("-o", f"{column}=")), "-p", str(pid)]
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
    with contextlib.suppress(ProcessLookupError, psutil.NoSuchProcess):
        kill = os.killpg if os.getpgid(identity.pid) == identity.pid else os.kill
        try:
            kill(identity.pid, number)
        except PermissionError:
            owner = psutil.Process(identity.pid).username()
            raise CommandError(f"process {identity.pid} belongs to user {owner}: run this as that user") from None


def environment(folder: Path) -> dict[str, str]:
    """Extra environment variables for the process that owns this folder."""
    try:
        found: dict[str, str] = json.loads((folder / ENVIRONMENT_FILE).read_text())
    except FileNotFoundError:
        return {}
    return found


def setting_variables(process: Process) -> list[str]:
    """The names of this environment's variables that would override settings of the process."""
    prefix = f"PSEPHOS_{COMMANDS[process.kind].upper()}_"
    names = [name for name in os.environ if name.upper().startswith(prefix)]
    return sorted(name for name in names if not name[len(prefix) :].startswith(("PORT", "URL")))  # not settings


def _variables_of(pid: int, names: Collection[str]) -> dict[str, str]:
    """These environment variables of a process; empty if the system does not tell."""
    try:
        return {name: value for name, value in psutil.Process(pid).environ().items() if name in names}
    except (psutil.Error, OSError):
        return {}


class ProcessTable(Control):
    """The processes of one data directory."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir.resolve()
        self.environment: dict[str, str] = {}
        """Extra environment variables for processes started from now on. They also inherit the current environment."""
        self._children: dict[int, subprocess.Popen[bytes]] = {}
        self._starter = os.environ.get(STARTER_VARIABLE, "")
        self._locked_home: Home | None = None
        self._seen: dict[str, RunFile | None] = {}
        self._kept_settings: dict[str, dict[str, str]] = {}  # by process; never written down, since they may be secret

    @contextlib.contextmanager
    def locked(self, name: str, refusal: str) -> Iterator[None]:
        """Like `Control.locked`. If the directory is moved or deleted meanwhile, this table keeps its processes."""
        with super().locked(name, refusal):
            self._locked_home = Home.of(self.data_dir)
            try:
                yield
            finally:
                self._locked_home = None

    def _has_lost_folder(self) -> bool:
        """Whether the locked directory has gone. Another network may have its path now, and must be left alone."""
        return self._locked_home is not None and not self._locked_home.is_at(self.data_dir)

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
        if self._has_lost_folder():
            return
        path = self.data_dir / LINKS
        if content != (read_if_any(path) or b""):
            self._check_not_moved()
        if content:
            make_folder(path.parent, mode=SHARED)
            write_atomically(path, content)
        else:
            delete(path)

    def _check_not_moved(self) -> None:
        for file in (self.data_dir / "run").glob("*.json"):
            found = self._own_run_file(file.stem)
            if found is None or file.stem == SUPERVISOR or not self.alive(file.stem):
                continue
            if not found.home.is_at(Path(found.home.path)):
                raise CommandError(
                    f"the network was started in {found.home.path}, and its nodes look for cuts only there: "
                    f"restart it with {self.command_line('down')} and {self.command_line('up')}"
                )

    def replace_folder(self, process: Process, path: str, files: Mapping[str, bytes]) -> None:
        for file in (self.folder(process) / path).iterdir():
            file.unlink()
        for name, content in files.items():
            write_atomically(self.folder(process) / path / name, content, mode=0o600)

    def _read_run_file(self, name: str) -> RunFile | None:
        try:
            document = json.loads(self._run_file(name).read_text())
            return RunFile(
                ProcessIdentity(int(document["pid"]), str(document["started"])),
                Home(**document["home"]),
                document.get("starter", ""),
                tuple(document.get("variables", ())),
            )
        except (FileNotFoundError, ValueError, KeyError, TypeError):
            return None

    def _is_own(self, name: str, found: RunFile) -> bool:
        """Whether a run file was written for this directory, and has not come with a copy."""
        if found.home.is_at(self.data_dir):
            return True
        return found.home.lives_on_in(self.data_dir) and not self._is_original_elsewhere()

    def _is_original_elsewhere(self) -> bool:
        """Whether a recorded process works in another folder that still exists, as far as /proc tells."""
        for file in (self.data_dir / "run").glob("*.json"):
            found = self._read_run_file(file.stem)
            if found is None or file.stem == SUPERVISOR or state_of(found.identity) == "stopped":
                continue
            if works_in(found.identity.pid, self.data_dir / file.stem) is False:
                return True
        return False

    def _own_run_file(self, name: str) -> RunFile | None:
        if not self._has_lost_folder():
            found = self._read_run_file(name)
            if found is not None:
                self._seen[name] = found if self._is_own(name, found) else None
            elif self._locked_home is None:  # under the lock, the last one is kept: `rm -rf` may be at work
                return None
        return self._seen.get(name)

    def recorded(self, name: str) -> ProcessIdentity | None:
        """The process last started under this name for this directory, even if it has ended."""
        found = self._own_run_file(name)
        return found.identity if found else None

    def may_stop(self, name: str) -> bool:
        """False only under STARTER_VARIABLE, for a live process that somebody else has started."""
        found = self._own_run_file(name)
        return not self._starter or found is None or found.starter == self._starter or not self.alive(name)

    def check_original(self, network: NetworkLayout) -> None:
        if any(self.alive(process.name) for process in network):
            return
        for process in network:
            if not port_is_free(process.bind, process.port) and (pid := self._pid_in_original(process)):
                raise CommandError(
                    f"{self.data_dir} is a copy, and is not running: its ports lead to the original, whose "
                    f"{process.name} has the pid {pid}. Give the original's folder as --data-dir"
                )

    def check_owner(self, processes: Iterable[Process]) -> None:
        """Raise CommandError if another user has left these processes a file or a folder that they cannot use."""
        paths = [self.data_dir / "run", self.data_dir / "logs"]
        for process in processes:
            paths += [self._run_file(process.name), self.log_file(process.name), self.folder(process)]
            paths += [path for path in self.folder(process).rglob("*") if "lost+found" not in path.parts]
        for path in paths:
            is_usable = os.access(path, os.W_OK if os.path.isdir(path) else os.R_OK)
            if not is_usable and os.path.exists(path) and path.stat().st_uid != os.geteuid():
                raise CommandError(
                    f"{describe_owner(path)}. To take the network over, run {self.command_line('down')} as that "
                    f"user, and then `sudo chown -R {os.geteuid()}:{os.getegid()} {shell_word(self.data_dir)}`"
                )

    def _pid_in_original(self, process: Process) -> int | None:
        found = self._read_run_file(process.name)
        if found and state_of(found.identity) != "stopped":
            return found.identity.pid
        # The original may have been started after the copy was made.
        return next((pid for pid in listeners(process.port) if works_in_twin_of(pid, self.data_dir)), None)

    def keep_settings(self, network: NetworkLayout) -> None:
        for process in network:
            if self.alive(process.name) and (found := self._own_run_file(process.name)):
                self._kept_settings[process.name] = _variables_of(found.identity.pid, found.variables)

    def alive(self, name: str) -> ProcessIdentity | None:
        """The live process with this name, even if it is paused; None if there is none."""
        identity = self.recorded(name)
        return identity if self._poll_state(identity) != "stopped" else None

    def state(self, name: str) -> State:
        """The state of the process of this name: running, paused or stopped."""
        return self._poll_state(self.recorded(name))

    def command_line(self, words: str) -> str:
        """The command `psephos WORDS` for this data directory, in backquotes, to show to the user.

        While the gateway is open to the LAN, `up` gets `--lan`. Without that option, it would close the gateway.
        """
        if words.split()[0] == "up" and os.path.exists(self.data_dir / "gateway" / ENVIRONMENT_FILE):
            words += " --lan"
        is_default = self.data_dir == Path("data").resolve()
        return f"`{program()} {words}{'' if is_default else ' --data-dir ' + shell_word(self.data_dir)}`"

    def advice(self, network: NetworkLayout, processes: Iterable[Process] | None = None) -> list[str]:
        if not any(self.alive(process.name) for process in network):
            if hosts := dict.fromkeys(one.host for one in processes or network if one.host != one.bind):
                return [f"this network's processes are not run from here: see to them on {', '.join(hosts)}"]
            if used := [one.port for one in network if one.bind == LOCAL and not port_is_free(LOCAL, one.port)]:
                pids = describe_pids(sorted({pid for port in used for pid in listeners(port)}))
                hint = f"if compose runs a network, see `{program()} status --compose`"
                return [*super().advice(network), f"but port {used[0]} is in use{pids}: {hint}"]
        return super().advice(network, processes)

    def pid(self, name: str) -> int | None:
        return identity.pid if (identity := self.alive(name)) else None

    def crash(self, name: str) -> str:
        return "" if self.alive(name) else self.exit_reason(name)

    def record(self, name: str, identity: ProcessIdentity, variables: Iterable[str] = ()) -> None:
        """Record the process that runs under this name, and the names of the `variables` with its settings."""
        path = self._run_file(name)
        make_folder(path.parent, mode=SHARED)
        found = self._seen[name] = RunFile(identity, Home.of(self.data_dir), self._starter, tuple(variables))
        document = asdict(found)
        write_atomically(path, json.dumps(document.pop("identity") | document) + "\n")

    def forget(self, name: str) -> None:
        """Delete the record of a process that was stopped on purpose, so that its end is not reported as a failure."""
        self._seen.pop(name, None)
        if not self._has_lost_folder():
            self._run_file(name).unlink(missing_ok=True)

    def check_ports(self, *processes: Process) -> None:
        """Raise CommandError, with the pids if they are known, if other programs listen on ports that these need."""
        taken = taken_ports(processes)
        if not taken:
            return
        port, process = next(iter(taken.items()))
        options = {"bootnode": "--bootnode-port", "gateway": "--gateway-port"}
        option = "--p2p-port" if port == process.p2p_port else options.get(process.kind, "--rpc-port")
        holders = {one: listeners(one) for one in taken}
        others = "".join(f", and so is port {one}{describe_pids(holders[one])}" for one in taken if one != port)
        pids = " ".join(map(str, sorted({pid for found in holders.values() for pid in found})))
        raise CommandError(
            f"port {port}, which {process.name} needs, is used by another program{describe_pids(holders[port])}"
            f"{others}: stop that program, or choose another port with {self.command_line(f'up {option} …')}. If the "
            f"program is another Psephos network, `{program()} down --data-dir …` or `docker compose down` stops it"
            + (f". If that network's folder was deleted, `kill {pids}` does" if pids else "")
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
        kept = self._kept_settings.get(process.name, {})
        former = self._own_run_file(process.name)
        variables = sorted({*setting_variables(process), *kept})
        if former and (missing := [name for name in former.variables if name not in variables]):
            log.warning("%s last ran with %s; this start goes without", process.name, ", ".join(missing))
        log_file = self.log_file(process.name)
        make_folder(log_file.parent, mode=SHARED)
        if log_file.exists() and log_file.stat().st_size > LOG_BYTES_MAX:
            log_file.replace(log_file.with_suffix(".log.1"))
        path = os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH"))))
        ours = {"PYTHONPATH": path, "PSEPHOS_GATEWAY_STARTED_BY": "up"}
        # If possible, spare the first validator, whose JSON-RPC people use.
        victim = "validator-2" if (self.data_dir / "validator-2").is_dir() else "validator-1"
        kill = f"{program()} kill {victim} --data-dir {shell_word(self.data_dir)}"
        ours["PSEPHOS_GATEWAY_PAGES__KILL_COMMAND"] = kill
        with log_file.open("ab") as output:
            output.write(f"--- psephos starts {process.name} at {time.strftime('%Y-%m-%dT%H:%M:%S%z')}\n".encode())
            output.flush()
            child = subprocess.Popen(  # nosec B603 # our own program, no shell
                [*_GATE, *self.command(process, config)],
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=subprocess.STDOUT,
                cwd=self.folder(process),
                env={**os.environ, **kept, **ours, **environment(self.folder(process)), **self.environment},
                start_new_session=True,
            )
        self._children[child.pid] = child
        assert child.stdin is not None
        with child.stdin as gate:
            identity = identify(child.pid)
            if identity is None:
                raise CommandError(f"{process.name} ended right after its start: see {log_file}")
            self.record(process.name, identity, variables)
            gate.write(b"!")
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
        for child in list(self._children.values()):  # another thread may start a process meanwhile
            child.poll()
        return found


def taken_ports(processes: Iterable[Process]) -> dict[int, Process]:
    """The ports of these processes on which something listens already, each with the process that needs it."""
    return {port: one for one in processes for port in one.ports if not port_is_free(one.bind, port)}


def stop_all(
    table: ProcessTable, network: NetworkLayout, hurry: Callable[[], bool] = lambda: False, spare: Collection[str] = ()
) -> list[str]:
    """Stop the processes in the order of STOP_ORDER, and return the names of those that ran.

    Those in `spare` go on, as do those that `table.may_stop` protects. If none is left, all links are healed.
    """
    stopped: list[str] = []
    for kind in STOP_ORDER:
        names = [one.name for one in network.of_kind(kind) if one.name not in spare and table.may_stop(one.name)]
        stopped += table.stop(names, hurry=hurry)
    if not any(table.alive(process.name) for process in network):
        table.set_link_faults(network, [])
    return stopped
