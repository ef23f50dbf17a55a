"""Routes that serve an election's record and Belenios' archive as files, with length, ETag and ranges (RFC 9110)."""

import contextlib
import logging
import re
from collections.abc import AsyncIterator

from aiohttp import hdrs, web

from gateway.api.common import GATEWAY, election_id_of, problem_response
from gateway.api.elections import ELECTION_PARAMETER
from gateway.api.operations import Reply, operation
from gateway.extensions.evidence.record_files import RecordFile, RecordFiles
from gateway.messages.problems import Problem
from gateway.service import Gateway
from light.checking.record_format import archive_name
from light.reading.definitions import ProvenElection
from light.reading.record_writer import RecordWriter
from serving.admission.overload import Overloaded
from serving.admission.reads import leave_slot
from serving.process.logs import REQUEST_ID, REQUEST_ID_HEADER

log = logging.getLogger(__name__)

RECORDS: web.AppKey[RecordFiles] = web.AppKey("records", RecordFiles)
_TAR = "application/x-tar"
_RANGE = re.compile(r"bytes=(\d{0,18})-(\d{0,18})", re.ASCII)


def install(app: web.Application, gateway: Gateway) -> None:
    """Give an application the files of its records. They lie beside the gateway's state, in the folder `records`."""
    writer = RecordWriter(gateway.pool, gateway.follower, gateway.chain)
    folder = gateway.config.state.with_name("records")
    bytes_max = gateway.config.limits.records_bytes_max
    app[RECORDS] = RecordFiles(folder, bytes_max, writer, gateway.count_memory)
    app.on_cleanup.append(lambda _: app[RECORDS].stop())


def _replies(text: str, example: str) -> dict[int, Reply]:
    texts = {200: text, 206: "The part that `Range` names.", 304: "The file has the ETag in `If-None-Match`."}
    schema = {"type": "string", "format": "binary"}
    types = f"{_TAR}, application/octet-stream"  # some generators of clients know only the second as a file
    return {status: Reply(schema, text, media_type=types, example=example) for status, text in texts.items()}


@operation(
    "GET /api/elections/{election_id}/record",
    "read",
    "elections",
    _replies("The record, a tar file.", "PSEPHOS…"),
    ELECTION_PARAMETER,
    problems=(404, 416, 503),
)
async def record(request: web.Request) -> web.StreamResponse:
    """Download the election's record: its ballots and its count, with a proof from the network's genesis hash.

    Check it with `psephos election verify`. Until the count, it holds what exists so far. The first request for a large
    record waits until the gateway has written it.
    """
    election = await _election(request)
    async with _reading(request, election) as file:
        return await _send(request, file, range(file.size), file.content, f"election-{election.id}.record")


@operation(
    "GET /api/elections/{election_id}/archive",
    "read",
    "elections",
    _replies("The archive, a tar file.", "BELENIOS…"),
    ELECTION_PARAMETER,
    problems=(404, 409, 416, 503),
)
async def archive(request: web.Request) -> web.StreamResponse:
    """Download a secret election's archive in Belenios' format, for `belenios-tool election verify`.

    Until the election is closed, the archive has only its first event. It proves neither the decryption nor that its
    ballots are the network's: the record does.
    """
    election = await _election(request)
    if not election.stored.is_secret:
        raise Problem(409, "not-secret", "This election is not secret, so it has no archive. Ask for its record.")
    if election.awaits_key:
        raise Problem(409, "no-key", "The trustees have not made their key yet.")
    async with _reading(request, election) as file:
        return await _send(request, file, file.archive, file.version, archive_name(election.definition.uuid))


async def _election(request: web.Request) -> ProvenElection:
    return await request.app[GATEWAY].elections.require(election_id_of(request.match_info["election_id"]))


@contextlib.asynccontextmanager
async def _reading(request: web.Request, election: ProvenElection) -> AsyncIterator[RecordFile]:
    tally = await request.app[GATEWAY].chain.tally(election)
    leave_slot()  # writing the file is a shared job
    try:
        async with request.app[RECORDS].reading(election, tally) as file:
            yield file
    except OSError as error:
        log.warning("the record of election %d cannot be written: %s", election.id, error)
        raise Problem(503, "no-room", "The gateway cannot write the record to its disk. Ask another one.") from None


async def _send(request: web.Request, file: RecordFile, whole: range, tag: str, name: str) -> web.StreamResponse:
    """Answer with the bytes `whole` of a file, or with the part of them that the request names."""
    response = web.StreamResponse(
        headers={
            hdrs.CONTENT_TYPE: _TAR,
            hdrs.CONTENT_DISPOSITION: f'attachment; filename="{name}"',
            hdrs.ETAG: f'"{tag}"',
            hdrs.ACCEPT_RANGES: "bytes",
            hdrs.CACHE_CONTROL: "no-cache",
            REQUEST_ID_HEADER: REQUEST_ID.get(),
        }
    )
    if any(etag.value in (tag, "*") for etag in request.if_none_match or ()):
        response.set_status(304)
        return response
    part = _part(request, len(whole)) if request.headers.get(hdrs.IF_RANGE, f'"{tag}"') == f'"{tag}"' else None
    if part is not None and not part:
        refusal = problem_response(
            Problem(416, "range-outside", f"Range: expected a part of the file's {len(whole)} bytes."), REQUEST_ID.get()
        )
        refusal.headers[hdrs.CONTENT_RANGE] = f"bytes */{len(whole)}"
        return refusal
    if part is not None:
        response.set_status(206)
        response.headers[hdrs.CONTENT_RANGE] = f"bytes {part.start}-{part.stop - 1}/{len(whole)}"
        whole = whole[part.start : part.stop]
    response.content_length = len(whole)
    try:
        await response.prepare(request)
        await file.send(range(0) if request.method == hdrs.METH_HEAD else whole, response.write)
    except (OSError, Overloaded):  # e.g. the file was evicted. The response is shorter than its stated length
        if request.transport is not None:
            request.transport.abort()
    return response


def _part(request: web.Request, size: int) -> range | None:
    """The bytes that `Range` names: empty if they lie outside the file. None unless it names one range of bytes."""
    found = _RANGE.fullmatch(request.headers.get(hdrs.RANGE, ""))
    if found is None or not (found[1] or found[2]):
        return None
    if not found[1]:
        return range(max(size - int(found[2]), 0), size)
    if found[2] and int(found[2]) < int(found[1]):
        return None
    return range(int(found[1]), min(int(found[2]) + 1, size) if found[2] else size)
