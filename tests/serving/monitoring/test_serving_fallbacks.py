"""If a library lacks what a fast path needs, the public way gives the same results, and a warning says so."""

import subprocess
import sys

import pytest

from node.rpc.fast_calls import FastCallHandler
from serving.http import fast_requests
from tests.support.gateway.raw_requests import exchange
from tests.support.harness.system import needs_linux
from tests.support.node.rpc_requests import open_connection, post, served

PROGRAM = """
import logging, resource, sys
logging.basicConfig()
{fault}
from chain.secret import edwards
from chain.signing import SigningKey, recover
from serving.monitoring.fallbacks import check_libraries
check_libraries()
key = SigningKey(bytes([7] * 32))
assert recover(bytes(32), key.sign(bytes(32))) == key.address
print("started", file=sys.stderr, flush=True)
{later}
edwards.is_available() and edwards.add_up(bytes([1]) + bytes(31), 1)
"""
SMALL_ADDRESS_SPACE = "resource.setrlimit(resource.RLIMIT_AS, (3 << 30, 3 << 30))"
CLOSE = b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


def logged(fault: str = "", later: str = "") -> list[str]:
    program = PROGRAM.format(fault=fault, later=later)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stderr.splitlines()


def test_the_locked_libraries_need_no_fallback() -> None:
    assert logged() == ["started"]


@pytest.mark.parametrize(
    ("fault", "library"),
    [
        ("sys.modules['wasmtime'] = None", "wasmtime"),
        (SMALL_ADDRESS_SPACE, "wasmtime"),
    ],
)
def test_a_fallback_is_logged_once_at_the_start(fault: str, library: str) -> None:
    warning, started = logged(fault)
    assert (warning.startswith(f"WARNING:serving.monitoring.fallbacks:{library}"), started) == (True, "started")


@needs_linux
def test_signatures_work_where_no_memory_may_become_executable() -> None:
    """As under systemd's MemoryDenyWriteExecute, where the wrappers of libsecp256k1's binding cannot be imported."""
    deny = "import ctypes; ctypes.CDLL(None).prctl(65, 1, 0, 0, 0)"  # PR_SET_MDWE, since Linux 6.3
    assert "started" in logged(deny)


def test_a_later_fallback_is_logged_too() -> None:
    started, warning = logged(later=SMALL_ADDRESS_SPACE)
    assert (started, "wasmtime cannot run" in warning) == ("started", True)


async def test_a_server_answers_without_the_fast_lane_if_aiohttp_lacks_a_private_name(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(fast_requests, "PRIVATE_NAMES", (*fast_requests.PRIVATE_NAMES, "_renamed"))
    monkeypatch.setattr(FastCallHandler, "begin", None)  # the lane would drop the connection
    async with served() as server:
        assert b'"result":"0x' in await exchange(await open_connection(server), (post(),), CLOSE)
    assert "lacks _renamed, so the fast lane is off" in caplog.text
