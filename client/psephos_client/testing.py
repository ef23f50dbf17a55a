"""A development network of real processes, for the tests of a backend.

    with Network(validators=4) as network:
        network.kill("validator-2")
        ...  # call network.gateway_url

This module imports only the standard library, and runs `psephos` as a process. So it works in a project that has a
package called `gateway`, `node` or `chain`. The server is installed in an environment of its own.
"""

import contextlib
import json
import os
import re
import secrets
import shlex
import shutil
import subprocess  # nosec B404 # this module runs psephos
import sys
import tempfile
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Any, TypeVar

READY_TIMEOUT_S = 100  # how long a network may take to start: a guess, below the 120 s that a command may take

SomeNetwork = TypeVar("SomeNetwork", bound="Network")  # Python 3.10 lacks `Self`


class NetworkError(RuntimeError):
    """A command failed, or the network did not start. The message has what was printed and logged."""


def command(*arguments: str) -> list[str]:
    """The command line that runs `psephos`. Raises NetworkError if there is none.

    That is PSEPHOS_COMMAND, which may have arguments; or else the `psephos` on the PATH.
    """
    if given := os.environ.get("PSEPHOS_COMMAND", "").strip():
        program, *words = [given] if shutil.which(given) else shlex.split(given)
        found = shutil.which(program)
        missing = f"PSEPHOS_COMMAND names {program!r}, which is no program"
    else:
        found = shutil.which("psephos")
        words = []
        missing = "there is no `psephos` on the PATH"
    if found is None:
        raise NetworkError(f"{missing}: set PSEPHOS_COMMAND to a server's command, like CHECKOUT/.venv/bin/psephos")
    return [os.path.abspath(found), *words, *arguments]


def _isolated_environment() -> dict[str, str]:
    """This process's variables, without those that would show its packages to the server."""
    hidden = ("PYTHONPATH", "PYTHONHOME", "PYTHONUSERBASE")
    return {name: value for name, value in os.environ.items() if name not in hidden} | {"PYTHONSAFEPATH": "1"}


def _let_go(lifeline: IO[bytes]) -> None:
    """Close a forked child's copy of the lifeline, the pipe whose closing stops the network (see `Network.up`).

    The child may outlive its test, and would then keep the network running. The descriptor is pointed at /dev/null, so
    that its number stays valid.
    """
    if not lifeline.closed:
        with open(os.devnull, "wb") as nothing:
            os.dup2(nothing.fileno(), lifeline.fileno(), inheritable=False)


class Network:
    """A network on free ports, which runs during a `with` block. Methods block, and may raise NetworkError.

    Its processes are called `validator-1`, `validator-2` …, `gateway`, `gateway-2` … and `bootnode`.

    Args:
        data_dir: the network's folder, which is kept. By default, a temporary one.
        validators: from 1 to 31, each with about 120 MiB of memory. Three go on without one of them.
        options: more options of `psephos up`, such as `["--evm"]` or `["--gateways", "2"]`.
        environment: more variables for all processes, such as `{"PSEPHOS_GATEWAY_LIMITS__WAIT_S": "5"}`.
    """

    def __init__(
        self,
        data_dir: str | os.PathLike[str] | None = None,
        validators: int = 3,
        *,
        options: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self._closing = contextlib.ExitStack()
        # In a folder that others may use too, this token marks the processes that are ours to stop.
        starter = "" if data_dir is None else secrets.token_hex(8)
        self._lifeline: tuple[int, ...] = ()
        self._temporary = ""
        if data_dir is None:
            # Python would delete a TemporaryDirectory at its exit, before the guard has read what to stop.
            data_dir = self._temporary = tempfile.mkdtemp(prefix="psephos-")
            self._closing.callback(shutil.rmtree, data_dir, ignore_errors=True)
        self.data_dir = Path(data_dir).absolute()
        self.validators = validators
        self._options = options
        self.environment = {**_isolated_environment(), **(environment or {})}
        self.environment["PSEPHOS_STARTER"] = starter
        self.ports = {"gateway": 0, "rpc": 0, "p2p": 0, "bootnode": 0}

    def __enter__(self: SomeNetwork) -> SomeNetwork:
        try:
            self.up("--ready-timeout-s", str(READY_TIMEOUT_S))
        except BaseException:
            self.destroy()
            raise
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        try:
            if sys.version_info >= (3, 11) and isinstance(error, Exception) and not isinstance(error, NetworkError):
                error.add_note(self.logs())
        finally:
            self.destroy()

    @property
    def gateway_url(self) -> str:
        """The first gateway's URL, like `http://127.0.0.1:12340`. A restart does not change it."""
        return self.gateway_urls[0]

    @property
    def gateway_urls(self) -> list[str]:
        """The URLs of `gateway`, `gateway-2` …. There is one, unless `options` has `--gateways`."""
        return self._urls("gateway")

    @property
    def rpc_urls(self) -> list[str]:
        """The JSON-RPC URLs of `validator-1`, `validator-2` …."""
        return self._urls("validator")

    def _urls(self, kind: str) -> list[str]:
        try:
            processes = json.loads((self.data_dir / "cluster.json").read_text())["processes"]
        except FileNotFoundError:
            raise NetworkError("the network has no URLs before it starts: use it in a `with` block") from None
        return [f"http://{one['host']}:{one['port']}" for one in processes if one["kind"] == kind]

    def kill(self, name: str) -> None:
        """End a process with SIGKILL, as a crash would."""
        self.verb("kill", name)

    def start(self, name: str) -> None:
        """Start a process that was killed, and wait until it answers."""
        self.verb("start", name)

    def pause(self, name: str) -> None:
        """Suspend a process: it keeps its connections, and answers nothing."""
        self.verb("pause", name)

    def resume(self, name: str) -> None:
        """Wake a paused process."""
        self.verb("resume", name)

    def partition(self, *names: str) -> None:
        """Cut the links between these validators and the others. The gateway still reaches all of them."""
        self.verb("partition", *names)

    def heal(self) -> None:
        """End all partitions."""
        self.verb("heal")

    def status(self) -> dict[str, dict[str, Any]]:
        """The rows of `psephos status --json`, by the name of the process."""
        done = self.psephos("status", "--json", "--data-dir", str(self.data_dir), check=False)  # 1 without a quorum
        document = re.search(r"(?ms)\{$.*?^\}", done.stdout)  # the server's usercustomize.py may print, too
        if document is None:
            raise NetworkError(done.stderr)
        return {row["name"]: row for row in json.loads(document[0])["processes"]}

    def logs(self, lines: int = 15) -> str:
        """The last lines of each process's log."""
        return "".join(
            f"\n--- {path}\n" + "\n".join(path.read_text(errors="replace").splitlines()[-lines:])
            for path in sorted((self.data_dir / "logs").glob("*.log"))
        )

    def verb(self, verb: str, *arguments: str) -> str:
        """Run a command of `psephos` on this network, and return its standard output."""
        return self.psephos(verb, *arguments, "--data-dir", str(self.data_dir)).stdout

    def psephos(
        self, *arguments: str, check: bool = True, timeout_s: float = 120, typed: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Run `psephos` with the standard input `typed`. Raises subprocess.TimeoutExpired after `timeout_s`."""
        done = subprocess.run(  # nosec B603 # our own program, no shell
            command(*arguments),
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
            input=typed,
            pass_fds=self._lifeline if {"up", "start"}.intersection(arguments[:1]) else (),
        )
        if check and done.returncode:
            raise NetworkError(f"`psephos {' '.join(arguments)}` failed: {done.stdout}{done.stderr}{self.logs()}")
        return done

    @property
    def up_arguments(self) -> list[str]:
        """The arguments of `psephos up`, without --detach."""
        ports = [text for name, port in self.ports.items() for text in (f"--{name}-port", str(port))]
        return ["up", "--data-dir", str(self.data_dir), "--validators", str(self.validators), *ports, *self._options]

    def up(self, *options: str) -> None:
        """Start or resume the network. Outside a `with` block, call `destroy` at the end."""
        # The network must stop even if this process is killed. So a guard process waits at a pipe, the lifeline, and
        # stops the network when the pipe closes. Commands that start processes hold the pipe open too, so that the
        # guard does not act before they have started their last process.
        if not self._lifeline:
            self._lifeline = (self._start_guard(),)
        self.psephos(*self.up_arguments, "--detach", *options)

    def _start_guard(self) -> int:
        """Start a shell that cleans up like `destroy` once a pipe closes, and return our end of that pipe."""
        # "$@" is `psephos down`, which fails if no network was made. "$0" is the temporary folder, or empty.
        script = 'read -r _; "$@" || [ ! -e "$0/cluster.json" ] && [ -n "$0" ] && rm -rf -- "$0"'
        guard = subprocess.Popen(  # nosec B603 # a fixed script
            ["/bin/sh", "-c", script, self._temporary, *command("down", "--data-dir", str(self.data_dir))],
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        self._closing.enter_context(guard)
        self._closing.callback(guard.kill)
        assert guard.stdin is not None
        os.register_at_fork(after_in_child=partial(_let_go, guard.stdin))
        return guard.stdin.fileno()

    def destroy(self) -> None:
        """Stop the processes that this object has started, also paused ones, and delete a temporary folder."""
        if (self.data_dir / "cluster.json").exists():
            self.psephos("down", "--data-dir", str(self.data_dir), check=False)
        self._lifeline = ()
        self._closing.close()
