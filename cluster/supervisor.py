"""`psephos up`: starts a network's missing processes, watches all of them, and stops them on Ctrl-C."""

import contextlib
import os
import signal
import time
from collections.abc import Collection, Iterator, Mapping
from types import FrameType

import httpx
from rich.console import Console
from rich.live import Live
from rich.text import Text

from chain.errors import CommandError, describe
from chain.finality import quorum
from chain.genesis import domain_of
from cluster import view, welcome
from cluster.control import State
from cluster.network import CONFIG_FILES, NetworkLayout, Process
from cluster.probe import Health, Prober, can_sign
from cluster.processes import SUPERVISOR, SUPERVISOR_LOCK, ProcessTable, identify, setting_variables, stop_all
from gateway.config import load_config
from gateway.elections.demos import DEMO_ELECTION, SECRET_ELECTION, demo_elections
from serving.monitoring.conditions import Code, has_code
from serving.network.authorities import HTTPS
from serving.process.interrupts import hangups_are_ignored
from serving.settings import load_genesis

TICK_S = 1.0
SIGNAL_POLL_S = 0.05
BLOCKED_S = 10.0  # stop waiting for readiness once lost sign guards have blocked the chain for this long
PLAIN_STATUS_S = 30.0
GATEWAY_LEVEL_QUORUM = 2  # a gateway's highest degradation `level` that still counts as ready: a quorum answers
DONE = Text("✓", "green")
WARNING = Text("!", "yellow")
PAUSED = Text("‖", "yellow")


class Interrupts:
    """Records SIGINT, SIGTERM and SIGHUP, and lets the program wait for them. A second signal speeds up shutdown."""

    def __init__(self) -> None:
        self.count = 0

    def _handle(self, number: int, _frame: FrameType | None) -> None:
        if number == signal.SIGHUP and self.count:  # a closing terminal sends several, and means no hurry
            return
        self.count += 1

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        """Handle SIGINT and SIGTERM during the `with` block; also SIGHUP, unless `nohup` or --detach ignores it."""
        numbers = [signal.SIGINT, signal.SIGTERM]
        if not hangups_are_ignored():
            numbers.append(signal.SIGHUP)
        before = {number: signal.signal(number, self._handle) for number in numbers}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    @property
    def stop(self) -> bool:
        """Whether a signal has come, so that this program should stop."""
        return self.count > 0

    @property
    def hurry(self) -> bool:
        """Whether a second signal has come."""
        return self.count > 1

    def wait(self, seconds: float) -> None:
        """Sleep for `seconds`, or until a signal has come, which is noticed within SIGNAL_POLL_S."""
        # Not a threading.Event: the handler runs in this thread, perhaps while `Event.wait` holds the event's lock.
        deadline = time.monotonic() + seconds
        while not self.stop and (left_s := deadline - time.monotonic()) > 0:
            time.sleep(min(left_s, SIGNAL_POLL_S))


@contextlib.contextmanager
def sole_supervisor(table: ProcessTable) -> Iterator[None]:
    """Lock the data directory during the `with` block: two supervisors would stop each other's processes."""
    owner = table.alive(SUPERVISOR)
    refusal = (
        f"another `psephos up`{f' (pid {owner.pid})' if owner else ''} already manages {table.data_dir}: "
        f"stop it with Ctrl-C or {table.command_line('down')}, or use another --data-dir"
    )
    with table.locked(SUPERVISOR_LOCK, refusal):
        if identity := identify(os.getpid()):
            table.record(SUPERVISOR, identity)
        try:
            yield
        finally:
            table.forget(SUPERVISOR)


def _is_ready(response: Health) -> bool:
    return response.ready and (response.level is None or response.level <= GATEWAY_LEVEL_QUORUM)


class Supervisor:
    """Starts, watches and stops the processes of a network that already exists on disk."""

    def __init__(
        self,
        network: NetworkLayout,
        table: ProcessTable,
        console: Console,
        *,
        ready_timeout_s: float,
        admin_key: str = "",
        has_closed_lan: bool = False,
    ) -> None:
        """`admin_key` is an API key to show to the user. It is empty if other machines cannot reach the gateway.

        `has_closed_lan` says that other machines could reach the gateway until this start.
        """
        self.network = network
        self.table = table
        self.console = console
        self.ready_timeout_s = ready_timeout_s
        self.admin_key = admin_key
        self.has_closed_lan = has_closed_lan
        self.prober = Prober()
        self._states: dict[str, State] = {}

    def run(self, *, detach: bool) -> int:
        """Start the network, watch it until a signal arrives, and then stop it. The caller is the `sole_supervisor`.

        With `detach`, return after the start, and leave the processes running. Returns the exit code. Raises
        CommandError if a detached network is not ready.
        """
        interrupts = Interrupts()
        with interrupts.installed(), contextlib.closing(self.prober):
            self._warn_of_closed_lan(detach)  # at once, since this start may fail, and the next one cannot know
            adopted = self._adopt()
            try:
                self._start(interrupts)
                errors = self._await_ready(interrupts)
            except BaseException:
                self._stop(interrupts, spare=adopted)
                raise
            if detach:
                return self._detach(interrupts, errors, adopted)
            try:
                return self._attend(interrupts, errors)
            finally:
                self._stop(interrupts)

    def _detach(self, interrupts: Interrupts, errors: list[str], adopted: list[str]) -> int:
        if not errors:
            self._create_demos(interrupts)
        if interrupts.stop:
            self._stop(interrupts, spare=adopted)
            raise CommandError("the start was interrupted by a signal")
        if errors:
            stays = f"Whatever runs keeps running: {self.table.command_line('down')} stops it"
            raise CommandError("the network is not ready:", *(f"  {error}" for error in errors), stays)
        self._print_welcome(detach=True)
        return 0

    def _attend(self, interrupts: Interrupts, errors: list[str]) -> int:
        if interrupts.stop:
            return 0
        for error in errors:
            self._say(WARNING, error)
        if all(self._states[process.name] == "stopped" for process in self.network.of_kind("validator")):
            self.console.print("no validator could be started", style="red")
            return 1
        self._create_demos(interrupts)
        self._print_welcome(detach=False)
        self._watch(interrupts)
        return 0

    def _say(self, *parts: str | Text) -> None:
        self.console.print(*parts, soft_wrap=True)

    def _stop(self, interrupts: Interrupts, spare: Collection[str] = ()) -> None:
        self._say("stopping …" if not interrupts.hurry else "killing …")
        stopped = stop_all(self.table, self.network, lambda: interrupts.hurry, spare)
        self._say(f"stopped {', '.join(stopped) or 'nothing'}")

    def _adopt(self) -> list[str]:
        """Report the processes that live already, and return their names."""
        adopted = []
        for process in self.network:
            if (identity := self.table.alive(process.name)) is None:
                continue
            adopted.append(process.name)
            state = "paused" if self.table.state(process.name) == "paused" else "already running"
            self._say(f"{process.name} is {state} (pid {identity.pid}); the supervisor adopted it")
            if variables := ", ".join(setting_variables(process)):
                self._say(WARNING, f"{process.name} keeps its settings, and reads {variables} only at its next start")
        return adopted

    def _start(self, interrupts: Interrupts) -> None:
        missing = [process for process in self.network if not self.table.alive(process.name)]
        if len(missing) == len(self.network.processes):  # as after a reboot, which no experiment should outlast
            self.table.set_link_faults(self.network, [])
        self.table.check_ports(*missing)  # all first, so that a busy port cannot leave the network half started
        for process in missing:
            if interrupts.stop:
                return
            try:
                self.table.start(process)
            except (CommandError, BrokenPipeError):
                if not interrupts.stop:  # else the signal has also ended the child, before that had its own session
                    raise

    def _await_ready(self, interrupts: Interrupts) -> list[str]:
        """Wait up to `ready_timeout_s` for all running processes to become ready. Returns the `_errors` that remain."""
        began = unblocked_at = time.monotonic()
        answered: set[str] = set()
        with self.console.status("starting …") as status:
            while not interrupts.stop:
                health = self.prober.ask(self.network)
                states = self._observe()
                running = [name for name, state in states.items() if state == "running"]
                for name in running:
                    if health[name].healthy and name not in answered:
                        answered.add(name)
                        self._say(DONE, f"{name} answers ({time.monotonic() - began:.1f} s)")
                waiting = [name for name in running if not self._is_started(health[name])]
                now = time.monotonic()
                if not any(has_code(health[name].conditions, Code.TOO_FEW_SIGNERS) for name in waiting):
                    unblocked_at = now
                if not waiting or now - began > self.ready_timeout_s or now - unblocked_at > BLOCKED_S:
                    for name in waiting:
                        why = f"after {now - began:.0f} s, {health[name].detail or 'not ready'}"
                        self._say(WARNING, f"{name}: {why}; see {self.table.log_file(name)}")
                    return self._errors(health)
                status.update(Text(f"waiting for {', '.join(waiting)} …"))
                interrupts.wait(0.2)
        return []

    def _errors(self, health: Mapping[str, Health]) -> list[str]:
        """Why the network is not ready; empty if every process answers, a quorum can sign and each gateway is ready."""
        errors = []
        for process in self.network:
            name = process.name
            response = health[process.name]
            if self._states[name] == "stopped":
                errors.append(f"{name} {self.table.exit_reason(name)}")
            elif self._states[name] == "paused":
                errors.append(self.table.advice_for(name))
            elif not response.healthy:
                errors.append(f"{name} does not answer ({response.detail}): see {self.table.log_file(name)}")
            elif process.kind == "gateway" and not _is_ready(response):
                errors.append(f"{name} is not ready: {response.detail or f'it is at level {response.level}'}")
        cuts = self.table.link_faults()
        if not can_sign(self.network, health, cuts):
            responses = [health[validator.name] for validator in self.network.of_kind("validator")]
            details = [response.detail for response in responses]
            # All validators that report this condition say the same, so only the first is quoted.
            too_few = [response.detail for response in responses if has_code(response.conditions, Code.TOO_FEW_SIGNERS)]
            reasons = [*map(str, cuts), *too_few[:1], *(detail for detail in details if detail not in too_few)]
            errors.append("; ".join(["no quorum of the validators can sign", *dict.fromkeys(filter(None, reasons))]))
        return errors

    def _is_started(self, response: Health) -> bool:
        """Whether a process has finished starting.

        Normally the process must be ready. If fewer than a quorum of validators are running, it need only be healthy.
        """
        validators = self.network.of_kind("validator")
        running = sum(self._states[process.name] == "running" for process in validators)
        if not response.healthy or running < quorum(len(validators)):
            return response.is_serving
        return _is_ready(response)

    def _create_demos(self, interrupts: Interrupts) -> None:
        """On development networks, create the demo elections that do not exist yet."""
        gateway = self.network.gateway
        if not self.network.dev or gateway is None or self._states.get(gateway.name) != "running" or interrupts.stop:
            return
        headers = {"Authorization": f"Bearer {self.admin_key}"} if self.admin_key else {}
        with httpx.Client(timeout=15, trust_env=False, verify=HTTPS, headers=headers) as client:
            self._create(client, gateway, DEMO_ELECTION, "takes open and sealed ballots")
            self._create(client, gateway, SECRET_ELECTION, "encrypts its ballots")

    def _create(self, client: httpx.Client, gateway: Process, id_: int, does: str) -> None:
        url = f"{gateway.url}/api/elections"
        error_text = ""
        election = demo_elections(time.time())[id_]
        try:
            if client.get(f"{url}/{id_}").is_success:
                return
            response = client.post(url, json=election, headers={"prefer": "wait=10"})
            if not response.is_success and response.status_code != httpx.codes.CONFLICT:
                error_text = f"{gateway.name} answered {response.status_code} {response.text[:300]}"
        except httpx.HTTPError as error:
            error_text = describe(error)
        if error_text:
            self._say(WARNING, f"election {id_} was not created: {error_text}")
        else:
            self._say(DONE, f'election {id_}, "{election["title"]}", {does}')

    def _print_welcome(self, detach: bool) -> None:
        pids = {p.name: identity.pid for p in self.network if (identity := self.table.alive(p.name))}
        self.console.print()
        self.console.print(welcome.endpoints_table(self.network, pids))
        welcome.show_accounts(self.console, load_genesis(self.table.data_dir / "genesis.json"))
        gateway = self.network.gateway
        if gateway is not None and gateway.name in pids:
            if load_config(self.table.folder(gateway) / CONFIG_FILES["gateway"]).pages.enabled:
                domain = domain_of(load_genesis(self.table.folder(gateway) / "genesis.json"))
                welcome.show_pages(self.console, domain, gateway)
            if self.admin_key:
                welcome.show_lan(self.console, gateway, self.admin_key)
            else:
                line = welcome.vote_line(gateway, DEMO_ELECTION)
                welcome.print_copyable(self.console, "cast a ballot, again and again", line)
            welcome.print_copyable(self.console, "and count them", welcome.results_line(gateway, DEMO_ELECTION))
        data_dir = self.table.data_dir
        self.console.print(f"\nlogs: {data_dir / 'logs'}, or {self.table.command_line('logs -f')}", soft_wrap=True)
        self._warn_of_closed_lan(detach)  # again, since the lines above fill a terminal
        if detach:
            self._say(f"stop: {self.table.command_line('down')}")
        else:
            self._say(f"Ctrl-C stops everything; {self.table.command_line('up')} resumes this network.\n")

    def _warn_of_closed_lan(self, detach: bool) -> None:
        if not self.has_closed_lan:
            return
        self._say(WARNING, "without --lan, the gateway is now closed to phones: addresses on printed slips do not work")
        if detach:
            self._say(f"  to open it again: {self.table.command_line('up --detach --lan')}")
        else:
            self._say(f"  to open it again: Ctrl-C, then {self.table.command_line('up --lan')}")

    def _observe(self) -> dict[str, State]:
        """Look at every process, and print what changed since the last time."""
        states = {process.name: self.table.state(process.name) for process in self.network}
        for name, state in states.items():
            before = self._states.get(name, "running")
            if state == before:
                continue
            if state == "stopped":
                ended = Text(f"✗ {name} {self.table.exit_reason(name)};", "red")
                self._say(ended, f"to start it again: {self.table.command_line(f'start {name}')}")
            elif state == "paused":
                self._say(PAUSED, self.table.advice_for(name))
            else:
                self._say(DONE, f"{name} runs again")
        self._states = states
        return states

    def _watch(self, interrupts: Interrupts) -> None:
        """Refresh the status line until a signal arrives. Without a terminal, print it every PLAIN_STATUS_S seconds."""
        last_plain = 0.0
        with Live(console=self.console, auto_refresh=False, transient=True) as live:
            while not interrupts.stop:
                health = self.prober.ask(self.network)
                line = view.status_line(self.network, health, self._observe())
                if self.console.is_terminal:
                    live.update(line, refresh=True)
                elif time.monotonic() - last_plain > PLAIN_STATUS_S:
                    last_plain = time.monotonic()
                    self.console.print(line, soft_wrap=True)
                interrupts.wait(TICK_S)
