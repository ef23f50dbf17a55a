"""`psephos bench votes --through`: lets psephos-client send the votes, instead of the lean load generator.

The client runs in a process of its own (`backend`), so that its CPU time is apart from that of the measuring.
"""

import asyncio
import contextlib
import json
import sys
import time
from importlib.util import find_spec
from pathlib import Path

from chain.errors import CommandError
from laboratory.bench.generator import FAILURES_SHOWN, Load, Requests

WAYS = ("threads", "tasks")
BACKEND = (sys.executable, "-P", str(Path(__file__).with_name("backend.py")))
ROW_BYTES_MAX = 4_096  # of the backend's report on one call


def require_client() -> None:
    """Raise CommandError unless psephos-client is installed."""
    if find_spec("psephos_client") is None:
        raise CommandError("--through needs psephos-client in this environment: in a checkout, `pip install ./client`")


class ClientLoad(Load):
    """Makes a call of the client for each request, in `callers` threads or tasks."""

    def __init__(self, gateway_url: str, requests: Requests, way: str, callers: int) -> None:
        super().__init__(len(requests.data))
        self._arguments = gateway_url, way, str(callers)
        self._requests = requests
        self._process: asyncio.subprocess.Process | None = None

    async def connect(self) -> None:
        """Start the backend, and hand it the votes. Raises CommandError."""
        pipe = asyncio.subprocess.PIPE
        limit = ROW_BYTES_MAX * self.left
        self._process = await asyncio.create_subprocess_exec(
            *BACKEND, *self._arguments, stdin=pipe, stdout=pipe, limit=limit
        )
        self.pids["client"] = self._process.pid
        self._write_line(b"[%b]" % b",".join(request.partition(b"\r\n\r\n")[2] for request in self._requests.data))
        await self._read_line()

    def start(self) -> None:
        self.began_s = time.perf_counter()  # all processes of a machine share this clock
        self._write_line(b"")

    async def wait(self) -> None:
        """Wait until each call has ended. Raises CommandError."""
        rows = json.loads(await self._read_line())
        for number, (began_s, ended_s, confirmed, _) in enumerate(rows):
            self.due[number] = self.sent[number] = began_s
            self.answered[number] = ended_s
            self.accepted[number] = confirmed
        self.failures = [failure for *_, failure in rows if failure][:FAILURES_SHOWN]
        self.left -= len(rows)

    async def aclose(self) -> None:
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()

    def _write_line(self, line: bytes) -> None:
        assert self._process is not None
        assert self._process.stdin is not None
        self._process.stdin.write(line + b"\n")

    async def _read_line(self) -> bytes:
        assert self._process is not None
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            if line.endswith(b"\0\n"):
                return line.split(b"\0")[-2]
        raise CommandError("the process that runs psephos-client has ended early")
