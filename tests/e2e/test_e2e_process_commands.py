"""Every command that starts, stops or disturbs processes, against a copied folder, an awkward path and each signal.

All folders here have blanks and brackets in their names. Signals go to the command's whole process group, as those of
a terminal or of a cancelled job do.
"""

import contextlib
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from signal import SIGHUP, SIGINT, SIGKILL, SIGTERM, Signals

import psutil
import pytest

from cluster.network import require
from cluster.processes import ProcessTable
from psephos.cli import COMMANDS
from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, command, until

AWKWARD = "my data[old] [red]:smile:"
PLAN = """
duration_s = 600
faults = [
    { kind = "pause", nodes = ["validator-1"], at_s = 0, for_s = 500 },
    { kind = "partition", nodes = ["validator-2"], at_s = 0, for_s = 500 },
]
"""
BY_ITSELF = {SIGINT: 130, SIGTERM: 143, SIGHUP: 129}
SERVER = {SIGINT: 0, SIGTERM: 0, SIGHUP: None}


@dataclass
class Run:
    """A command at work, whose output goes to the file `log`."""

    process: subprocess.Popen[bytes]
    log: Path
    data_dir: Path

    def said(self) -> str:
        return self.log.read_text()

    def await_that(self, condition: Callable[["Run"], object]) -> None:
        until(lambda: bool(condition(self)) or self.process.poll() is not None, 180, "the command is at work")
        assert self.process.poll() is None, self.said()


@dataclass(frozen=True)
class Row:
    """A command line, in which D is a network's folder and T a folder for results.

    `on_copy` is the exit code for a copy of a running network, or None if the command takes no network. `codes` are
    the exit codes after each signal, None for one that is ignored. `needs` is the state of the network before a signal.
    A command without `is_at_work` is too quick to aim at: it gets its signal while it reads cluster.json.
    """

    line: str
    on_copy: int | None
    codes: dict[Signals, int | None] | dict[Signals, int]
    needs: str = "nothing"
    is_at_work: Callable[[Run], object] | None = None

    def words(self, data_dir: Path, results: Path) -> list[str]:
        places = {"D": str(data_dir), "T": str(results)}
        return [re.sub("^[DT](?=/|$)", lambda found: places[found[0]], word) for word in self.line.split()]


def has_begun_to_start(run: Run) -> bool:
    return ProcessTable(run.data_dir).alive("bootnode") is not None


def has_paused_and_cut(run: Run) -> bool:
    table = ProcessTable(run.data_dir)
    return table.state("validator-1") == "paused" and bool(table.link_faults())


def has_workers(run: Run) -> bool:
    with contextlib.suppress(psutil.Error):
        return any(child.cpu_times().user > 1 for child in psutil.Process(run.process.pid).children())
    return False


def listens(run: Run) -> bool:
    ports = {process.port for process in require(run.data_dir)}
    return any(one.laddr.port in ports for one in psutil.Process(run.process.pid).net_connections("tcp") if one.laddr)


TABLE = [
    Row("up --data-dir D", 1, dict.fromkeys(BY_ITSELF, 0), "stopped", has_begun_to_start),
    Row("up --detach --data-dir D", 1, {SIGINT: 1, SIGTERM: 1, SIGHUP: None}, "stopped", has_begun_to_start),
    Row("down --data-dir D", 0, BY_ITSELF),
    Row("start validator-2 --data-dir D", 1, BY_ITSELF),
    Row("kill validator-2 --data-dir D", 1, BY_ITSELF),
    Row("pause validator-2 --data-dir D", 1, BY_ITSELF),
    Row("resume validator-2 --data-dir D", 1, BY_ITSELF),
    Row("partition validator-2 --data-dir D", 1, BY_ITSELF),
    Row("heal --data-dir D", 0, BY_ITSELF),
    Row("chaos --plan T/plan.toml --out T/report --data-dir D", 1, BY_ITSELF, "running", has_paused_and_cut),
    Row("bench votes --validators 1 --rate 10 --count 6000 --scratch T", None, BY_ITSELF, is_at_work=has_workers),
    Row("sim --seeds 10000 --out T/report", None, BY_ITSELF, is_at_work=has_workers),
    Row("node --config D/validator-1/node.toml", 1, SERVER, "stopped", listens),
    Row("gateway --config D/gateway/gateway.toml", 1, SERVER, "stopped", listens),
    Row("bootnode --config D/bootnode/bootnode.toml", 1, SERVER, "stopped", listens),
]
# These touch no process but their own. test_e2e_hangups.py sends signals to `mirror` and `publish`.
OTHERS = """
anchor api-key backup completion election export gateways genesis guard init inspect journal keys logs merkle mirror
monitor override publish recovery restore rewind rules status trace trustee trustees validators verify
""".split()  # noqa: SIM905
TOUCHES_PROCESSES = re.compile(
    r"table\.(start|stop|signal|kill_all|set_link_faults)\(|stop_all|signal_process|os\.kill|import subprocess|"
    r"multiprocessing|from laboratory"
)


def test_no_command_is_left_out_of_the_table() -> None:
    assert sorted([*{row.line.split()[0] for row in TABLE}, *OTHERS]) == sorted(COMMANDS)
    for name in OTHERS:
        module = ROOT / "psephos" / "commands" / name.replace("-", "_")
        for file in module.rglob("*.py") if module.is_dir() else [module.with_suffix(".py")]:
            assert not TOUCHES_PROCESSES.search(file.read_text()), f"{file.name} needs a row in the table"


def network_in(folder: Path, validators: int) -> Iterator[Cluster]:
    cluster = Cluster(folder / AWKWARD, validators)
    yield cluster
    cluster.destroy()


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A running network, which every test leaves whole."""
    for cluster in network_in(tmp_path_factory.mktemp("running"), 2):
        cluster.up()
        yield cluster


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    for cluster in network_in(tmp_path_factory.mktemp("stopped"), 1):
        cluster.psephos("init", "--dev", *cluster.up_arguments[1:])
        yield cluster


@pytest.fixture
def results(tmp_path: Path) -> Path:
    (folder := tmp_path / f"results of {AWKWARD}").mkdir()
    (folder / "plan.toml").write_text(PLAN)
    return folder


@contextlib.contextmanager
def started(row: Row, data_dir: Path, results: Path) -> Iterator[Run]:
    log = results.parent / "said.txt"
    environment = ENVIRONMENT | {"STARTED_FOR": str(results)}
    with log.open("wb") as output:
        words = command(*row.words(data_dir, results))
        process = subprocess.Popen(words, env=environment, stdout=output, stderr=output, start_new_session=True)
    try:
        yield Run(process, log, data_dir)
    finally:
        for left in offspring(results):
            with contextlib.suppress(psutil.NoSuchProcess):
                left.send_signal(SIGKILL)
        process.wait()


def offspring(results: Path) -> list[psutil.Process]:
    """The live processes that descend from the command of this test, even if they have lost their parent."""
    everybody = psutil.process_iter(["environ"])
    return [one for one in everybody if (one.info["environ"] or {}).get("STARTED_FOR") == str(results)]


def condition_of(cluster: Cluster) -> object:
    table = ProcessTable(cluster.data_dir)
    return [(table.pid(one.name), table.state(one.name)) for one in require(cluster.data_dir)], table.link_faults()


def check_text(said: str, folder: Path) -> None:
    """Assert that the folder's name is never mangled, and that it is one word in each suggested command."""
    assert "Traceback" not in said, said
    assert said.count("my data") == said.count(AWKWARD), said
    for suggested in re.findall(r"psephos [a-z]+ [^`\n]*my data[^`\n]*", said):
        assert str(folder) in shlex.split(suggested), said


@pytest.mark.e2e
@pytest.mark.parametrize("row", [row for row in TABLE if row.on_copy is not None], ids=lambda row: row.line)
def test_a_command_on_a_copy_leaves_the_original_alone(row: Row, original: Cluster, results: Path) -> None:
    copy, before = results / AWKWARD, condition_of(original)
    with contextlib.suppress(shutil.Error):  # a file of the running network may vanish meanwhile
        shutil.copytree(original.data_dir, copy)
    with started(row, copy, results) as run:
        assert run.process.wait(180) == row.on_copy, run.said()
        check_text(run.said(), copy)
        until(lambda: not offspring(results), 60, "nothing is left")
    assert condition_of(original) == before


@pytest.mark.e2e
def test_the_commands_that_are_suggested_for_an_awkward_path_can_be_pasted(stopped: Cluster) -> None:
    def paste(said: str, verb: str) -> str:
        check_text(said, stopped.data_dir)
        line = re.findall(rf"psephos {verb} [^`\n]+", said)[-1]
        done = subprocess.run(["sh", "-c", line], env=ENVIRONMENT, capture_output=True, text=True, check=True)
        return done.stdout

    try:
        welcome = stopped.verb("up", "--detach")
        assert "gateway" in paste(welcome.replace("logs -f", "logs"), "logs")
        for verb, remedy, done in (("pause", "resume", "has resumed"), ("kill", "start", "answers")):
            stopped.verb(verb, "bootnode")
            assert done in paste(stopped.verb("status"), remedy)
        assert paste(welcome, "down").startswith("stopped")
    finally:
        stopped.verb("down")


@pytest.mark.e2e
@pytest.mark.parametrize("number", BY_ITSELF, ids=lambda number: number.name)
@pytest.mark.parametrize("row", TABLE, ids=lambda row: row.line)
def test_a_signal_leaves_nothing_behind(
    row: Row, number: Signals, results: Path, request: pytest.FixtureRequest
) -> None:
    fixture = {"running": "original", "stopped": "stopped"}.get(row.needs)
    cluster: Cluster | None = request.getfixturevalue(fixture) if fixture else None
    before, code = cluster and condition_of(cluster), row.codes[number]
    if row.is_at_work is None:
        os.mkfifo(results / "cluster.json")
    with started(row, cluster.data_dir if cluster else results, results) as run:
        if row.is_at_work is None:
            with (results / "cluster.json").open("w"):  # opens once the command does
                os.killpg(run.process.pid, number)
        else:
            run.await_that(row.is_at_work)
            os.killpg(run.process.pid, number)
        if code is None and "--detach" in row.line:
            assert cluster is not None
            assert run.process.wait(180) == 0, run.said()
            cluster.verb("down")
        elif code is None:
            run.process.terminate()
            assert run.process.wait(180) == 0, run.said()  # SIGHUP came first, and would have given another code
        else:
            assert run.process.wait(180) == code, run.said()
        check_text(run.said(), run.data_dir)
        until(lambda: not offspring(results), 60, "no process is left")
    assert not list(results.glob("psephos-bench-*"))
    assert (cluster and condition_of(cluster)) == before


@pytest.mark.e2e
def test_chaos_heals_although_ctrl_c_has_also_ended_the_reader_of_its_output(original: Cluster, results: Path) -> None:
    (row,) = [row for row in TABLE if row.line.startswith("chaos")]
    before, words = condition_of(original), command(*row.words(original.data_dir, results))
    with subprocess.Popen(words, env=ENVIRONMENT, stdout=subprocess.PIPE) as chaos:
        try:
            assert chaos.stdout is not None
            until(lambda: has_paused_and_cut(Run(chaos, results, original.data_dir)), 180, "the faults are in force")
            chaos.send_signal(SIGINT)
            chaos.stdout.close()
            assert chaos.wait(180) == 130
        finally:
            chaos.kill()
    assert condition_of(original) == before
