"""Acts on the containers of the Docker Compose project in the current folder, through the command `docker`.

Compose only names the containers, so COMPOSE_PROJECT_NAME, COMPOSE_FILE and .env count as usual. Files travel by
`docker cp`, which needs no root and also reaches the volumes of stopped and paused containers.

A process is paused by SIGSTOP, and never by `docker pause`. If that meets a health check or another `exec`, Docker
20.10 answers nothing about the container until the check's time limit, or for good.
"""

import contextlib
import io
import json
import posixpath
import subprocess  # nosec B404 # this module drives docker
import tarfile
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, Signals
from typing import Any

from chain.errors import CommandError
from cluster import fault_injection
from cluster.control import STOP_GRACE_S, Control, State
from cluster.network import CONFIG_FILES, FILE, LOCAL, NetworkLayout, Process, parse
from cluster.program import program

ROOT = "/network"  # holds the folders of the processes, in every container
LINKS = f"{ROOT}/{fault_injection.FILE}"
# A base image may lack `find`, but never Python.
_DELETE_FILES = """import pathlib, sys
for path in sorted(pathlib.Path(sys.argv[1]).rglob("*")):
    if path.is_file():
        path.unlink()
"""
# Sends the signal $0 to the children of the container's init, and fails if there is none.
_SIGNAL = """for stat in /proc/[0-9]*/stat; do
    read -r pid _ _ parent _ < "$stat" && [ "$parent" = 1 ] && kill -s "$0" "$pid" && sent=1
done 2> /dev/null
[ "$sent" ]"""
USER_ID = 10001  # as in the Dockerfile
FRESH_S = 0.5  # for how long one `docker inspect` answers all questions
TIMEOUT_S = 600.0
# Our commands that compose has, too.
VERBS = {"up": "up --wait", "resume": "unpause"} | {same: same for same in ("down", "start", "kill", "pause", "logs")}


def docker(*words: str, given: bytes = b"", check: bool = True) -> bytes:
    """Run `docker WORDS` with the input `given`, and return its output. Raises CommandError."""
    try:
        done = subprocess.run(  # nosec B603, B607 # the user's own docker, no shell
            ["docker", *words],
            input=given,
            capture_output=True,
            timeout=TIMEOUT_S,
            check=False,
            start_new_session=True,  # Ctrl-C in the terminal must not fail the calls of other threads
        )
    except FileNotFoundError:
        raise CommandError("--compose needs the command `docker`, which is not on the PATH") from None
    except subprocess.TimeoutExpired:
        raise CommandError(f"`docker {' '.join(words)}` did not end within {TIMEOUT_S:.0f} s") from None
    if check and done.returncode:
        raise CommandError(f"`docker {' '.join(words)}` failed: {done.stderr.decode(errors='replace').strip()[:500]}")
    return done.stdout


def _inspect(containers: Iterable[str]) -> dict[str, dict[str, Any]]:
    """Docker's facts about the containers that exist, by service; those of `docker compose run` are left out."""
    found = json.loads(docker("container", "inspect", *containers, check=False) or b"[]")
    return {
        labels["com.docker.compose.service"]: one
        for one in found
        if (labels := one["Config"]["Labels"]).get("com.docker.compose.oneoff") != "True"
    }


class ComposeProject(Control):
    """The containers of a project; each service is named like its process. Raises CommandError if there are none."""

    def __init__(self) -> None:
        self.data_dir = Path.cwd()
        try:
            ids = docker("compose", "ps", "--all", "--quiet").decode().split()
        except CommandError as error:
            raise CommandError(f"{error}. Use --compose in the folder where `docker compose up` was run") from None
        self._seen = _inspect(ids)
        self._seen_s = time.monotonic()
        if not self._seen:
            raise CommandError(
                f"the compose project in {self.data_dir} has no containers: `docker compose up --wait` starts it. "
                "If it runs under another name, set COMPOSE_PROJECT_NAME"
            )
        # A container that is made anew keeps its name, but not its id.
        self._names = {service: one["Name"].lstrip("/") for service, one in self._seen.items()}
        self._restarts = {service: one["RestartCount"] for service, one in self._seen.items()}
        self._suspended: dict[str, str] = {}  # by service: when the process started that has got our SIGSTOP
        self._lock = threading.Lock()

    def network(self) -> NetworkLayout:
        """The network as this machine reaches it, by the published ports. An observer counts if it has a container."""
        source = f"{ROOT}/{FILE}"
        if "init" in self._names:
            with self._copy("init", source) as file:
                if not file.exists():
                    raise CommandError("the compose project has no network: `docker compose logs init` may show why")
                text = file.read_bytes()
        else:  # `docker container prune` removes it
            other = next(iter(self._seen.values()))
            volume = f"{other['Config']['Labels']['com.docker.compose.project']}_network:{ROOT}:ro"
            text = docker(
                "run", "--rm", "--network", "none", "-v", volume, "--entrypoint", "cat", other["Image"], source
            )
        network = parse(text.decode(), Path(source))
        wanted = (process for process in network if process.kind != "observer" or process.name in self._names)
        return replace(network, processes=tuple(map(self._published, wanted)))

    def _published(self, process: Process) -> Process:
        if found := self.inspect(process.name):
            for ports in (found["NetworkSettings"]["Ports"], found["HostConfig"]["PortBindings"]):
                for binding in (ports or {}).get(f"{process.port}/tcp") or ():
                    return replace(process, host=LOCAL, port=int(binding["HostPort"] or 0), p2p_port=0)
        return process

    def check_fixed_ports(self, network: NetworkLayout) -> None:
        """Raise CommandError if a node or gateway would come back from a restart at another port."""
        for process in network:
            ports = self.inspect(process.name).get("HostConfig", {}).get("PortBindings") or {}
            if process.kind != "bootnode" and any(one[0]["HostPort"] in ("", "0") for one in ports.values()):
                raise CommandError(
                    f"{process.name} is published at port 0, so each restart would move it: set a fixed port "
                    "(see .env.example), and run `docker compose up --wait` again"
                )

    def inspect(self, name: str) -> dict[str, Any]:
        """The output of `docker inspect` for a service's container; empty if it has none."""
        with self._lock:
            if time.monotonic() - self._seen_s > FRESH_S:
                self._seen = _inspect(self._names.values())
                self._seen_s = time.monotonic()
            return self._seen.get(name, {})

    def _container(self, name: str) -> str:
        if name not in self._names:
            raise CommandError(self.advice_for(name))
        return str(self._names[name])

    def _act(self, *words: str, names: Iterable[str]) -> None:
        try:
            if containers := [self._container(name) for name in names]:
                docker(*words, *containers)
        finally:
            with self._lock:
                self._seen_s = float("-inf")

    def state(self, name: str) -> State:
        found = self.inspect(name).get("State", {})
        if found.get("Status") == "running":
            return "paused" if self._suspended.get(name) == found["StartedAt"] else "running"
        return "paused" if found.get("Status") == "paused" else "stopped"

    def pid(self, name: str) -> None:
        """None: the engine may run in a virtual machine, whose ids mean nothing here."""

    def crash(self, name: str) -> str:
        found = self.inspect(name)
        before = self._restarts.get(name, 0)
        self._restarts[name] = found.get("RestartCount", 0)
        if self._restarts[name] > before:
            how = "ended, and Docker started it again"
        elif not found:
            return "has lost its container"
        elif found["State"]["Running"]:
            return ""
        else:
            how = f"ended with exit code {found['State']['ExitCode']}"
        return f"{how}; {self.command_line(f'logs {name}')} may show why"

    def signal(self, name: str, number: Signals) -> None:
        if self.state(name) == "stopped":
            raise CommandError(self.advice_for(name))
        if number == SIGKILL:
            self.kill_all([name])
        elif (found := self.inspect(name)["State"])["Paused"]:  # by `docker compose pause`
            if number == SIGCONT:
                self._act("unpause", names=[name])
        elif number == SIGSTOP:
            docker("exec", self._container(name), "sh", "-c", _SIGNAL, "STOP")
            self._suspended[name] = found["StartedAt"]
        elif name in self._suspended:
            docker("exec", self._container(name), "sh", "-c", _SIGNAL, "CONT")
            del self._suspended[name]

    def kill_all(self, names: Iterable[str]) -> None:
        self._act("kill", names=[name for name in names if self.state(name) != "stopped"])

    def stop(self, names: Iterable[str], *, grace_s: float = STOP_GRACE_S) -> list[str]:
        going = [name for name in names if self.state(name) != "stopped"]
        for name in going:
            self.signal(name, SIGCONT)  # or it could not handle SIGTERM
        self._act("stop", "-t", str(round(grace_s)), names=going)
        return going

    def start(self, process: Process) -> None:
        self._act("start", names=[process.name])
        self._restarts[process.name] = 0  # as Docker does

    def copy(self, process: Process, path: str) -> contextlib.AbstractContextManager[Path]:
        return self._copy(process.name, _inside(process, path))

    @contextlib.contextmanager
    def _copy(self, name: str, source: str) -> Iterator[Path]:
        with tempfile.TemporaryDirectory(prefix="psephos-") as folder:
            target = Path(folder, posixpath.basename(source))
            try:
                docker("cp", f"{self._container(name)}:{source}", str(target))
            except CommandError as error:
                if not any(words in str(error) for words in ("Could not find the file", "No such container:path")):
                    raise
            yield target

    def _read_links(self) -> bytes | None:
        return self._at_links('test ! -e "$0" || cat "$0"') or None

    def _write_links(self, content: bytes) -> None:
        if content and not any(self.inspect(name) for name in self._names):
            raise CommandError("there are no containers to cut or delay: `docker compose up --wait` makes them")
        self._at_links('cat > "$0.new" && mv "$0.new" "$0"' if content else 'rm -f "$0"', content)

    def _at_links(self, script: str, given: bytes = b"") -> bytes:
        """The output of a script whose $0 is the links' file. It is in memory, and goes when all services stop."""
        live = [name for name in self._names if self.state(name) != "stopped"]
        for name in live:
            with contextlib.suppress(CommandError):  # it is paused, or was killed just now
                return docker("exec", "-i", self._container(name), "sh", "-c", script, LINKS, given=given)
        return self._run_beside(live[0], "sh", "-c", script, LINKS, given=given) if live else b""

    def _run_beside(self, name: str, program: str, *arguments: str, given: bytes = b"") -> bytes:
        """Run a program in a new container, with the image and the volumes of a service that need not run."""
        options = "--rm", "-i", "--network", "none", "--volumes-from", self._container(name), "--entrypoint", program
        return docker("run", *options, self.inspect(name)["Image"], *arguments, given=given)

    def replace_folder(self, process: Process, path: str, files: Mapping[str, bytes]) -> None:
        self._run_beside(process.name, "python", "-c", _DELETE_FILES, _inside(process, path))
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as archive:
            for name, content in files.items():
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                entry.mode = 0o600
                entry.mtime = time.time()
                entry.uid = entry.gid = USER_ID
                archive.addfile(entry, io.BytesIO(content))
        docker("cp", "-", f"{self._container(process.name)}:{_inside(process, path)}", given=packed.getvalue())

    def places(self, process: Process) -> dict[str, str | None]:
        return places_in_container(process)

    def advice_for(self, name: str) -> str:
        found = self.inspect(name)
        state = found.get("State", {})
        is_starting_again = found.get("RestartCount") and state.get("Health", {}).get("Status") == "starting"
        if state.get("Status") == "restarting" or (self.state(name) == "running" and is_starting_again):
            return f"{name} has ended, and Docker starts it again: {self.command_line(f'logs {name}')} shows why"
        return super().advice_for(name)

    def command_line(self, words: str) -> str:
        verb, _, rest = words.partition(" ")
        if verb == "start" and not self.inspect(rest):
            verb = "up"
        line = f"docker compose {VERBS[verb]} {rest}" if verb in VERBS else f"{program()} {words} --compose"
        return f"`{line.rstrip()}`"


def places_in_container(process: Process) -> dict[str, str | None]:
    """The result of `Control.places` for a process under compose."""
    return {
        "data_dir": _inside(process, ""),
        "config": _inside(process, CONFIG_FILES[process.kind]),
        "log": f"docker compose logs {process.name}",
        "metrics": None,
    }


def _inside(process: Process, path: str) -> str:
    return posixpath.normpath(f"{ROOT}/{process.name}/{path}")
