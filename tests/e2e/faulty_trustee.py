"""Runs `psephos` with a trustee that misbehaves: `python -m tests.e2e.faulty_trustee lies|dies node --config F`."""

import asyncio
import os
import signal
import sys
from collections.abc import Sequence
from unittest.mock import patch

from chain.secret.board import Count
from node.trustee.duties import Duty
from node.trustee.role import Trustee
from psephos.cli import main

_make_upload, _send = Count.make_upload, Trustee._send


def _lie(count: Count, share: int) -> bytes:
    """Shuffle, with a true proof, a list in which one ballot has taken the place of another."""
    return _make_upload(count._replace(tally=(count.tally[1], *count.tally[1:])), share)


async def _die(trustee: Trustee, duties: Sequence[Duty], nonce: int) -> None:
    """Send only the first chunk of an upload, and get SIGKILL once it is final."""
    if not duties or not duties[0].description.startswith("uploads chunk 1 of 2"):
        return await _send(trustee, duties, nonce)
    await _send(trustee, duties[:1], nonce)
    while trustee._ledger.state().nonce(trustee._key.address) == nonce:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    return os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    with patch.object(Count, "make_upload", _lie) if sys.argv[1] == "lies" else patch.object(Trustee, "_send", _die):
        sys.exit(main(sys.argv[2:]))
