"""GET /snapshot on the operators' listener: the whole database as it is at one moment, for `psephos backup`."""

import time
from contextlib import suppress

import msgpack
from aiohttp import web

from node.storage.store import Database
from serving.admission.fairness import FairLock
from serving.admission.pacing import READ_SLICE_S

PIECE_BYTES = 1 << 20


async def send_snapshot(database: Database, turns: FairLock, request: web.Request) -> web.StreamResponse:
    """Answer with msgpack maps of keys and values, in key order, and then a nil, which shows that none is missing.

    One scan of LevelDB sees one snapshot, whatever is written meanwhile. Consensus runs between the pieces.
    All snapshots share `turns`, so that several delay it no more than one does.
    """
    await turns.pass_through()
    response = web.StreamResponse(headers={"Content-Type": "application/msgpack"})
    with suppress(ConnectionError):  # the client has left
        await response.prepare(request)
        piece: dict[bytes, bytes] = {}
        size = 0
        until_s = time.monotonic() + READ_SLICE_S
        for key, value in database.scan(b"\x00", b"\xff"):
            piece[key] = value
            size += len(value)
            if size >= PIECE_BYTES or time.monotonic() >= until_s:
                await response.write(msgpack.packb(piece))
                await turns.pass_through()
                piece = {}
                size = 0
                until_s = time.monotonic() + READ_SLICE_S
        await response.write_eof(msgpack.packb(piece) + msgpack.packb(None))
    return response
