"""Networks of real processes for the end-to-end tests."""

import asyncio
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from node.rpc.server import RpcServer
from tests.support.cluster.processes import ENVIRONMENT, Cluster, command
from tests.support.node.lone_node import LoneNode


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A new network for one test, not started yet."""
    one = Cluster(tmp_path / "data")
    yield one
    one.destroy()


@pytest.fixture(scope="session")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One running network, shared by tests that do not change it."""
    one = Cluster(tmp_path_factory.mktemp("shared") / "data")
    one.up()
    yield one
    one.destroy()


@pytest.fixture
def foreground(cluster: Cluster) -> Iterator[Callable[..., subprocess.Popen[str]]]:
    """Starts `psephos up` in the foreground, with its output in the file `up.txt` beside the data directory."""
    started: list[subprocess.Popen[str]] = []

    def start(*extra: str) -> subprocess.Popen[str]:
        with (cluster.data_dir.parent / "up.txt").open("w") as output:
            process = subprocess.Popen(
                command(*cluster.up_arguments, *extra),
                env=ENVIRONMENT,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                text=True,
            )
        started.append(process)
        return process

    yield start
    for process in started:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(30)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


@pytest.fixture
def public_url() -> Iterator[str]:
    """The JSON-RPC of a public chain with the id 137, on which each transaction is final at once."""
    loop, node = asyncio.new_event_loop(), LoneNode(chain_id=137)
    node.mines_at_once = node.is_read_today = True
    server = RpcServer(node, ("127.0.0.1", 0))
    host, port = loop.run_until_complete(server.start())
    (thread := threading.Thread(target=loop.run_forever)).start()
    yield f"http://{host}:{port}"
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.run_until_complete(server.stop())
    loop.close()


@pytest.fixture
def start(cluster: Cluster) -> Iterator[Callable[..., None]]:
    """Starts a command beside the network. It must still run when the test ends."""
    started: list[subprocess.Popen[bytes]] = []

    def run(*words: str) -> None:
        with (cluster.data_dir / "logs" / f"{words[0]}.log").open("ab") as log:
            line = command(*words, "--data-dir", str(cluster.data_dir))
            started.append(subprocess.Popen(line, env=ENVIRONMENT, stdout=log, stderr=log))

    yield run
    ended = [process.poll() for process in started]
    for process in started:
        process.kill()
        process.wait()
    assert ended == [None] * len(started), cluster.logs()
