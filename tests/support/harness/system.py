"""Marks for tests that need what not every system has."""

import shutil
from pathlib import Path

import pytest

from cluster.ports import port_is_free

needs_curl = pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
needs_linux = pytest.mark.skipif(not Path("/proc/self/stat").exists(), reason="this system lacks Linux's /proc")
needs_loopback_addresses = pytest.mark.skipif(
    not port_is_free("127.0.0.2", 0), reason="this system has no loopback address 127.0.0.2"
)


def tool(name: str) -> str:
    """The path of a program. Skips the test if it is not installed."""
    return (
        shutil.which(name) or shutil.which(name, path="/usr/sbin") or pytest.skip(f"NOT RUN: {name} is not installed")
    )
