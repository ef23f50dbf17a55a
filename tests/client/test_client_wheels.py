"""Client and server as wheels, each in an empty environment, with the backends of `examples/`: `make test-wheels`.

The client gets Python 3.10, if that is on the PATH.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path

import httpx
import pytest

from psephos_client import Client
from psephos_client.testing import Network
from tests.support.cluster.contained_bugs import check_logs
from tests.support.cluster.processes import ROOT, until
from tests.support.gateway.network import key_for

pytestmark = [pytest.mark.wheels, pytest.mark.timeout(900)]

HIDDEN = ("PYTHONPATH", "PYTEST_", "PSEPHOS_COMMAND")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith(HIDDEN)}
WITHIN_S = 240
USERS_TEST = """
import asyncio
from psephos_client import AsyncClient, Client

def test_vote(psephos_network):
    async def total():
        async with AsyncClient(psephos_network.gateway_urls) as psephos:
            return (await psephos.get_election_results(1))["total"]

    with Client(["http://127.0.0.1:1", psephos_network.gateway_url]) as psephos:
        assert psephos.submit_choice("ada", 1, 0, "tx", wait=True)["status"] == "confirmed"
    assert asyncio.run(total()) == 1
"""
# A folder is the broker, so that the test needs no Redis. kombu writes a message in place, and a worker that takes it
# half written dies. So each message is written elsewhere, and then moved.
CELERY_SETTINGS = """
import pathlib, tempfile
from kombu.transport.filesystem import Channel

def put_whole(channel, *arguments, put=Channel._put, **options):
    with tempfile.TemporaryDirectory(dir=".") as folder:
        channel.data_folder_out = folder
        put(channel, *arguments, **options)
        (message,) = pathlib.Path(folder).iterdir()
        message.rename(f"queue/{message.name}")

Channel._put = put_whole
broker_url = "filesystem://"
broker_transport_options = {"data_folder_in": "queue", "polling_interval": 0.1}
"""
PRODUCER = """
import sys, factory_tasks
for line in sys.stdin:
    factory_tasks.anchor_batch.delay(line.strip(), "ab" * 32, 3)
"""


def run(*command: str | Path, folder: Path, **variables: str) -> str:
    done = subprocess.run(command, cwd=folder, env=CLEAN | variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def install(programs: Path, *what: str | Path) -> None:
    uv = (sys.executable, "-m", "uv", "pip", "install", "--system-certs")
    run(*uv, "--python", programs / "python", *what, folder=programs)


def environment(python: str, folder: Path, *what: str | Path) -> Path:
    """Make an environment with only these packages, and return its folder of programs."""
    run(python, "-m", "venv", "--without-pip", folder, folder=folder.parent)
    install(folder / "bin", *what)
    return folder / "bin"


@pytest.fixture(scope="module")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Both wheels by their names. The client's is built from its folder alone."""
    copy, out = tmp_path_factory.mktemp("source"), tmp_path_factory.mktemp("wheels")
    left_out = shutil.ignore_patterns("__pycache__", "build", "*.egg-info")
    shutil.copytree(ROOT / "client", copy / "client", ignore=left_out)
    for package in (path.parent for path in ROOT.glob("*/__init__.py") if path.parent.name != "tests"):
        shutil.copytree(package, copy / "server" / package.name, ignore=left_out)
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, copy / "server")
    for source in copy.iterdir():
        run(sys.executable, "-c", f"import setuptools.build_meta as b; b.build_wheel({str(out)!r})", folder=source)
    return {wheel.name.partition("-")[0]: wheel for wheel in out.glob("*-py3-none-any.whl")}


@pytest.fixture(scope="module")
def server(wheels: dict[str, Path], tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("server")
    programs = environment(sys.executable, folder, wheels["psephos"], "-c", ROOT / "requirements.lock")
    assert not list(folder.glob("lib/*/site-packages/psephos_client*"))
    return programs / "psephos"


@pytest.fixture(scope="module")
def oldest_python() -> str:
    is_there = subprocess.run(["sh", "-c", "python3.10 -V"], capture_output=True, check=False).returncode == 0
    return "python3.10" if is_there else sys.executable


def test_client_and_fixture_work_with_the_oldest_python_and_httpx_beside_packages_with_our_names(
    wheels: dict[str, Path], server: Path, oldest_python: str, tmp_path: Path
) -> None:
    lowest = ("--resolution", "lowest-direct", "-r", ROOT / "client/pyproject.toml")
    programs = environment(oldest_python, tmp_path / ".venv", wheels["psephos_client"], *lowest)
    assert len(list(tmp_path.glob(".venv/lib/*/site-packages/*.dist-info"))) <= 10
    install(programs, "pytest")
    for name in ("gateway", "merkle", "aiohttp"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('the server has imported a module of the caller')")
    (tmp_path / "test_mine.py").write_text(USERS_TEST)
    run(programs / "pytest", folder=tmp_path, PYTHONPATH=str(tmp_path), PATH=f"{server.parent}:{CLEAN['PATH']}")
    if oldest_python == sys.executable:
        pytest.skip("the client on Python 3.10: there is no python3.10 on the PATH")


@contextlib.contextmanager
def running(folder: Path, variables: dict[str, str], *command: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(
        command, cwd=folder, env=CLEAN | variables, stdin=subprocess.PIPE, bufsize=0, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


class Load:
    """Voters at the voting service, and a factory that orders anchors, until `is_over` is set."""

    def __init__(self, port: int, receipts: Path) -> None:
        self._url, self._receipts, self._voters = f"http://127.0.0.1:{port}/elections/42", receipts, count()
        self.is_over = threading.Event()
        self.ballots: list[str] = []  # the acknowledged record ids
        self.batches: list[str] = []

    def vote(self) -> None:
        with httpx.Client(base_url=self._url, timeout=WITHIN_S, trust_env=False) as http:

            def is_acknowledged() -> bool:
                with contextlib.suppress(httpx.ConnectError):  # the service is starting
                    if (response := http.post("/votes", json={"choice": "Ada", "vote_id": "1"})).status_code != 503:
                        self.ballots.append(response.raise_for_status().json()["record_id"])
                        return True
                return False

            while not self.is_over.wait(0.1):
                http.headers["X-Voter"] = f"voter-{next(self._voters)}"
                until(is_acknowledged, WITHIN_S, "a vote is acknowledged")
            until(lambda: http.get("/votes/1/receipt").is_success, WITHIN_S, "the last voter has a receipt")
            assert http.post("/votes", json={"choice": "Cy", "vote_id": "2"}).json()["code"] == "choice-outside"
            assert http.get("/results").json()["total"]

    def order(self, producer: subprocess.Popen[bytes]) -> None:
        assert producer.stdin is not None
        while not self.is_over.wait(0.1):
            if len(self.batches) < self.anchored() + 8:
                self.batches.append(str(uuid.uuid4()))
                producer.stdin.write(f"{self.batches[-1]}\n".encode())

    def anchored(self) -> int:
        return len(list(self._receipts.glob("*.json")))

    def go_on(self, after: str) -> None:
        """Wait for more records than can have been under way."""
        ballots, anchors = len(self.ballots) + 12, self.anchored() + 5
        until(lambda: len(self.ballots) > ballots and self.anchored() >= anchors, WITHIN_S, f"progress after {after}")


def disturb(network: Network, load: Load) -> None:
    load.go_on("the start")
    for fault, name, remedy in (
        ("kill", "gateway", "start"),
        ("pause", "gateway-2", "resume"),
        ("kill", "validator-2", "start"),
        ("pause", "gateway", "resume"),
        ("kill", "gateway-2", "start"),
        ("pause", "validator-1", "resume"),
    ):
        network.verb(fault, name)
        load.go_on(f"{fault} {name}")
        network.verb(remedy, name)
    network.pause("validator-1")
    network.pause("validator-2")
    acknowledged = len(load.ballots)
    until(lambda: len(load.ballots) > acknowledged + 8, WITHIN_S, "votes are pending")
    for step, name in (("kill", "gateway"), ("resume", "validator-1"), ("resume", "validator-2")):
        network.verb(step, name)
    load.go_on("the death of a gateway with pending records")
    network.start("gateway")


def leaves(url: str, log: object) -> list[str]:
    found: list[str] = []
    while True:
        page = httpx.get(f"{url}/log/{log}/leaves?from={len(found)}", timeout=60, trust_env=False).json()
        found += [one["leaf"] for one in page["leaves"]]
        if len(found) == page["size"]:
            return found


def test_the_examples_keep_each_acknowledged_record_once_through_faults(
    wheels: dict[str, Path],
    server: Path,
    oldest_python: str,
    tmp_path: Path,
    unused_port: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    programs = environment(oldest_python, tmp_path / ".venv", "-r", ROOT / "tests/client/requirements.txt")
    install(programs, wheels["psephos_client"])
    shutil.copytree(ROOT / "examples", tmp_path, dirs_exist_ok=True)
    (tmp_path / "queue").mkdir()
    (tmp_path / "settings.py").write_text(CELERY_SETTINGS)
    monkeypatch.setenv("PSEPHOS_COMMAND", str(server))
    (voting_key, voting), (factory_key, factory) = key_for("vote", "read"), key_for("anchor", "read")
    keys, load = {"PSEPHOS_GATEWAY_API_KEYS": json.dumps([voting, factory])}, Load(unused_port, tmp_path / "receipts")
    with Network(options=["--gateways", "2"], environment=keys) as network, contextlib.ExitStack() as stack:
        stack.callback(check_logs, network.data_dir)
        psephos = stack.enter_context(Client(network.gateway_urls, voting_key))
        psephos.create_election({"election_id": 42, "title": "Board", "options": ["Ada", "Bo"]}, wait=True)
        shared = {
            "GATEWAYS": ",".join(network.gateway_urls),
            "ID_SECRET": "5e" * 32,
            "RECEIPTS": "receipts",
            "CELERY_CONFIG_MODULE": "settings",
        }
        serve = f"voting_service:app --port {unused_port} --workers 4 --no-access-log --timeout-worker-healthcheck 120"
        stack.enter_context(running(tmp_path, shared | {"API_KEY": voting_key}, programs / "uvicorn", *serve.split()))
        in_factory = partial(running, tmp_path, shared | {"API_KEY": factory_key})
        stack.enter_context(in_factory(programs / "celery", "--app", "factory_tasks", "worker", "--concurrency", "4"))
        producer = stack.enter_context(in_factory(programs / "python", "-c", PRODUCER))
        with ThreadPoolExecutor(7) as threads:
            work = [threads.submit(load.order, producer), *(threads.submit(load.vote) for _ in range(6))]
            try:
                disturb(network, load)
            finally:
                load.is_over.set()
                for one in work:
                    one.result()
        until(lambda: load.anchored() == len(load.batches), WITHIN_S, "each task has ended")
        psephos.close_election(42, wait=True)
        until(lambda: not psephos.get_election_results(42)["preliminary"], WITHIN_S, "all ballots are delivered")
        for log, ids in ((42, load.ballots), ("anchors", load.batches)):
            logged = leaves(network.gateway_url, log)
            times = [sum(one.removeprefix("0x").replace("-", "") in leaf for leaf in logged) for one in ids]
            assert times == [1] * len(logged)
            print(f"log {log}: {len(ids)} acknowledged records, each once")  # noqa: T201
