"""A process loads only what it uses. Each of these modules would cost it megabytes, or make its start much slower."""

import subprocess
import sys
from pathlib import Path

import pytest

from cluster.creation import create
from cluster.network import Ports, local_network

PROGRAM = """
import atexit, runpy, sys
atexit.register(lambda: print(*sys.modules, file=sys.__stdout__))
runpy.run_module("psephos")
"""
SERVERS = "node gateway portal light bootnode connectors chain.contracts chain.secret aiohttp pydantic eth_abi"
NEVER = "matplotlib eth_keyfile asyncpg laboratory.sim laboratory.bench laboratory.chaos"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    found = tmp_path_factory.mktemp("loading")
    create(found / "data", local_network(1, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    return found


UNWANTED = {
    "status": SERVERS,
    **dict.fromkeys(("down", "logs", "kill gateway", "pause gateway", "resume gateway"), f"{SERVERS} httpx rich"),
    "up --help": "aiohttp gateway.service node.service",
    "node --help": "rich httpx gateway portal cluster connectors",
    "gateway --help": "rich httpx node portal cluster connectors",
}


@pytest.mark.slow
@pytest.mark.parametrize("command", UNWANTED)
def test_a_command_loads_nothing_that_only_others_need(folder: Path, command: str) -> None:
    words = command.split()
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *words], cwd=folder, capture_output=True, text=True, timeout=120, check=False
    )
    loaded = set(done.stdout.splitlines()[-1].split())
    assert f"psephos.commands.{words[0]}" in loaded, done.stderr
    assert "Traceback" not in done.stderr
    assert loaded.intersection(f"{UNWANTED[command]} {NEVER}".split()) == set()
