"""HTTP routes for the logs. Monitors get heads, proofs and leaves, and a record's owner gets its receipt."""

import contextlib
from functools import partial, wraps
from typing import Any

from aiohttp import web

from chain.election.content import open_marks
from chain.hexes import data as hex_of
from gateway.api.anchors import BATCH_PATH, batch_in, unknown_anchor
from gateway.api.common import GATEWAY, LOGS, Json, election_id_of, hash_in, number_of, reader_of, respond
from gateway.api.operations import Admission, Handler, Parameter, Reply, in_query, number, number_or_name, operation
from gateway.api.votes import ELECTION_QUERY, RECORD_QUERY
from gateway.elections.ballots import UNLOGGED
from gateway.elections.contents import chosen_marks
from gateway.messages import responses
from gateway.messages.problems import Invalid, Problem, key_mismatch
from gateway.messages.requests import VoteBody, VoteRequest, read_vote
from gateway.outbox.entry import Entry
from gateway.service import Gateway
from gateway.votes.views import may_name_transaction, own_ballot, record_ids_of
from light.checking.identifiers import ELECTION_ID_FORM, HASH_PATTERN, batch_text, show_election_id
from light.checking.receipt import Receipt, head_document, receipt_document
from light.checking.records import Ballot
from light.following.pool import StatePruned
from light.reading.finding import Consistency
from light.reading.logs import LEAVES_MAX, OutOfRange, UnknownBlock, UnknownLog
from light.reading.reads import ChainRecord

# A special checkpoint value. It selects the first published block whose state includes the record.
PUBLISHED = b"published"

_LOG = number_or_name("log", f"^(anchors|{ELECTION_ID_FORM})$", "anchors", "`anchors`, or an election's id")
_BOUNDS = (0, 10**16 - 1)
_INDEX = number("index", _BOUNDS, 0, "the entry's position in the log, from 0", required=True)
_HEIGHT = number("height", (1, _BOUNDS[1]), 1, "the block's height", required=True)
_SIZE = number("size", _BOUNDS, 0, "the log's size")
_OLD_SIZE = number("from", _BOUNDS, 0, "the old size", required=True)
_NEW_SIZE = number("to", _BOUNDS, 0, "the new size")
_FIRST = number("from", _BOUNDS, 0, "the first leaf's position in the log, from 0", required=True)
_COUNT = number("count", _BOUNDS, 0, "maximum number of leaves to return")
_TRANSACTION = Parameter(
    "transaction_id", {"type": "string", "minLength": 1, "maxLength": 256}, "tx-1", "the caller's own id of the ballot"
)
_TRANSACTION_HASH = in_query(
    "transaction_hash", HASH_PATTERN, responses.HASH, "the chain transaction's hash; `ballot_index` is needed, too"
)
_BALLOT_INDEX = number("ballot_index", _BOUNDS, 0, "the ballot's position in the log")
_CHOICE = Parameter("choice", {"type": "string", "maxLength": 256}, "0", "the ballot's choice, to show in the receipt")
_ANSWERS = Parameter(
    "answers", {"type": "string", "maxLength": 4096}, '[["Ada"]]', "instead of `choice`: the ballot's answers, as JSON"
)
_CHECKPOINT = in_query(
    "checkpoint",
    f"({HASH_PATTERN})|^published$",
    responses.HASH,
    "the hash of a block that you trust, or `published` for the first published block at or after the record",
)
# Heads and receipts are formats of `light.checking.receipt`, which writes and reads them.
# Only their first fields are here.
_Document = dict[str, Any]
_FIRST_FIELDS = {
    "format": {"type": "string"},
    "version": {"type": "integer"},
    "chainId": {"type": "integer"},
    "genesisHash": {"type": "string"},
}
_DOCUMENT = {
    "type": "object",
    "properties": _FIRST_FIELDS,
    "required": list(_FIRST_FIELDS),
    "additionalProperties": True,
}
_SHORT = {
    "version": 1,
    "chainId": 7770,
    "genesisHash": responses.HASH,
    "log": {"of": "anchors", "size": 42, "root": responses.HASH},
}
_HEAD = Reply(_DOCUMENT, "The log's head (shortened here).", example={"format": "psephos-log-head"} | _SHORT)
_RECEIPT = {
    200: Reply(
        _DOCUMENT,
        "The receipt: see docs/guides/receipts.md (shortened here).",
        example={"format": "psephos-receipt"} | _SHORT,
    ),
    202: Reply(responses.RecordPending, "The record is not final yet: ask again."),
}
_GROWN = Reply(responses.ConsistencyProof, "The proof.")


def _translate_errors(handler: Handler) -> Handler:
    """Turn the errors of `Logs` into problem documents."""

    @wraps(handler)
    async def translated(request: web.Request) -> web.StreamResponse:
        try:
            return await handler(request)
        except UnknownLog:
            raise Problem(404, "unknown-log", "There is no such log: expected 'anchors' or an election's id.") from None
        except UnknownBlock:
            raise Problem(404, "unknown-block", "No final block has the checkpoint's hash.") from None
        except OutOfRange as error:
            raise Problem(422, "out-of-range", f"{error}.") from None

    return translated


@operation("GET /log/{log}/head", "read", "logs", _HEAD, _LOG, problems=(404, 503))
@_translate_errors
async def head(request: web.Request) -> Json[_Document]:
    """The log's size and root, with their proof. `psephos verify` checks this document."""
    found = await request.app[LOGS].head(_election(request))
    return respond(head_document(found))


@operation(
    "GET /log/{log}/block",
    "read",
    "logs",
    responses.LogBlock,
    _LOG,
    _HEIGHT,
    problems=(404, 503),
    admission=Admission.BULK_READ,
)
async def block(request: web.Request) -> Json[responses.LogBlock]:
    """The hash of the block at a height. A monitor checks with it that the block of an earlier head still stands."""
    gateway = request.app[GATEWAY]
    height = number_of(request, _HEIGHT, 1)
    _ = _election(request)
    if (found := await gateway.chain.find_block_at(height)) is None:
        raise Problem(404, "unknown-block", f"There is no final block {height}.")
    return respond({"block_number": height, "block_hash": hex_of(found.header.hash)})


@operation(
    "GET /log/{log}/proof/inclusion", "read", "logs", responses.InclusionProof, _LOG, _INDEX, _SIZE, problems=(404, 503)
)
@_translate_errors
async def inclusion(request: web.Request) -> Json[responses.InclusionProof]:
    """The proof that an entry is in the log of a given size (RFC 9162, 2.1.3)."""
    index = number_of(request, _INDEX, 0)
    size = number_of(request, _SIZE, None)
    found = await request.app[LOGS].inclusion(_election(request), index, size)
    return respond(
        {
            "log": request.match_info["log"],
            "index": found.index,
            "size": found.size,
            "leaf_hash": hex_of(found.leaf_hash),
            "proof": [hex_of(part) for part in found.proof],
            "root": hex_of(found.root),
        }
    )


@operation("GET /log/{log}/proof/consistency", "read", "logs", _GROWN, _LOG, _OLD_SIZE, _NEW_SIZE, problems=(404, 503))
@_translate_errors
async def consistency(request: web.Request) -> Json[responses.ConsistencyProof]:
    """The proof that the log grew from one size to another only by appending entries (RFC 9162, 2.1.4)."""
    old_size = number_of(request, _OLD_SIZE, 0)
    new_size = number_of(request, _NEW_SIZE, None)
    found = await request.app[LOGS].consistency(_election(request), old_size, new_size)
    return respond(
        {
            "log": request.match_info["log"],
            "from": found.old_size,
            "to": found.new_size,
            "proof": [hex_of(part) for part in found.proof],
            "from_root": hex_of(found.old_root),
            "to_root": hex_of(found.new_root),
        }
    )


@operation(
    "GET /log/{log}/leaves",
    "read",
    "logs",
    responses.LogLeaves,
    _LOG,
    _FIRST,
    _COUNT,
    problems=(404, 503),
    admission=Admission.BULK_READ,
)
@_translate_errors
async def leaves(request: web.Request) -> Json[responses.LogLeaves]:
    """List the log's leaves from a given index. Hashing all leaves reproduces the root in the log's head."""
    first = number_of(request, _FIRST, 0)
    count = number_of(request, _COUNT, LEAVES_MAX)
    size, found = await request.app[LOGS].leaves(_election(request), first, count)
    shown: list[responses.LogLeaf] = [
        {"index": leaf.index, "block_number": leaf.block_number, "leaf": hex_of(leaf.data)} for leaf in found
    ]
    return respond({"log": request.match_info["log"], "size": size, "leaves": shown})


@operation(
    "GET /api/votes/receipt",
    "read",
    "logs",
    _RECEIPT,
    ELECTION_QUERY,
    _TRANSACTION,
    RECORD_QUERY,
    _TRANSACTION_HASH,
    _BALLOT_INDEX,
    _CHOICE,
    _ANSWERS,
    _CHECKPOINT,
    problems=(404, 409, 503),
)
@_translate_errors
async def ballot_receipt(request: web.Request) -> Json[_Document | responses.RecordPending]:
    """Get a ballot's receipt.

    If the ballot is open (not encrypted), the receipt shows its content only if the caller gives the ballot's `choice`
    or `answers`, and its own `transaction_id` (docs/adr/0003).
    """
    gateway = request.app[GATEWAY]
    election = election_id_of(request.query.get("election_id"))
    checkpoint = _checkpoint(request)
    place = hash_in(request, "transaction_hash"), number_of(request, _BALLOT_INDEX, None)
    record_id = hash_in(request, "record_id")
    is_owner = False
    named: responses.RecordPending = {"status": "pending", "election_id": show_election_id(election)}
    if (transaction_id := request.query.get("transaction_id")) is not None:
        may_name = await may_name_transaction(gateway, reader_of(request, request.path), election, transaction_id)
        record_ids = record_ids_of(gateway, election, transaction_id, may_name)
        found_by, on_chain = await _by_id(gateway, election, record_ids, {**named, "transaction_id": transaction_id})
        is_owner = may_name and found_by == record_ids[0]  # anybody can read a record id on the chain
    elif record_id is not None:
        _, on_chain = await _by_id(gateway, election, [record_id], {**named, "record_id": hex_of(record_id)})
    else:
        on_chain = await _by_place(request, election, *place)
    if isinstance(on_chain, Json):
        return on_chain
    with_record = await _may_show(request, on_chain, is_owner)
    return respond(receipt_document(await _receipt(request, on_chain, checkpoint, with_record=with_record)))


@operation(
    "GET /v1/anchor/{batch_id}/receipt", "read", "logs", _RECEIPT, BATCH_PATH, _CHECKPOINT, problems=(404, 409, 503)
)
@_translate_errors
async def anchor_receipt(request: web.Request) -> Json[_Document | responses.RecordPending]:
    """The receipt of an anchor."""
    gateway = request.app[GATEWAY]
    batch_id = batch_in(request, "batch_id")
    checkpoint = _checkpoint(request)
    on_chain = await gateway.anchors.find(batch_id)
    if isinstance(on_chain, Entry) and on_chain.refusal is None:
        return _pending({"status": "pending", "batch_id": batch_text(batch_id)})
    if isinstance(on_chain, Entry):  # it was refused here, but another gateway may have anchored the batch
        on_chain = await gateway.chain.find_anchor(batch_id, Consistency.FRESH)
    if on_chain is None:
        raise unknown_anchor(batch_id)
    return respond(receipt_document(await _receipt(request, on_chain, checkpoint)))


async def _by_id(
    gateway: Gateway, election: int, record_ids: list[bytes], named: responses.RecordPending
) -> tuple[bytes, ChainRecord | Json[_Document | responses.RecordPending]]:
    """The first of these ids that a ballot has, and that ballot; or the response `named` while it is pending."""
    entries = {
        record_id: await own_ballot(gateway, election, record_id, Consistency.AT_HEAD) for record_id in record_ids
    }
    is_unlogged = False
    for record_id, entry in entries.items():
        if entry is not None and entry.is_durable and entry.record.election == election:
            if entry.waits:
                return record_id, _pending(named)
            is_unlogged |= entry.outcome in UNLOGGED  # another gateway may have logged a ballot with its id since
    for record_id, entry in entries.items():
        # The chain has a copy under its original's id. If that was refused, its id may be another voter's.
        recorded = record_id if entry is None or entry.refusal is not None else entry.record.record_id
        if (on_chain := await gateway.chain.find_ballot(election, recorded, Consistency.FRESH)) is not None:
            return record_id, on_chain
    if is_unlogged:
        raise Problem(404, "unknown-ballot", "This ballot is not in the log: a later ballot of its voter counts.")
    if "record_id" in named:
        raise Problem(404, "unknown-ballot", "No ballot of this election has this record_id.")
    definition = gateway.elections.known(election) or await gateway.elections.find(election)
    if definition is not None and not gateway.elections.key_fits(definition):
        raise key_mismatch()
    raise Problem(404, "unknown-ballot", "No ballot of this election has this transaction_id.")


async def _by_place(
    request: web.Request, election: int, transaction_hash: bytes | None, index: int | None
) -> ChainRecord:
    if transaction_hash is None or index is None:
        detail = "Give 'transaction_id', or 'record_id', or 'transaction_hash' and 'ballot_index'."
        raise Problem(400, "missing-parameter", detail)
    on_chain = await request.app[GATEWAY].chain.find_ballot_at(election, transaction_hash, index)
    if on_chain is None:
        raise Problem(404, "unknown-ballot", "No final ballot has this transaction_hash and this ballot_index.")
    return on_chain


async def _may_show(request: web.Request, on_chain: ChainRecord, is_owner: bool) -> bool:
    """Whether a receipt may have the ballot. For an open one, the caller must give the ballot's `choice`.

    Raises Problem 409 if `choice` is wrong, or unless the caller `is_owner`: it knows the `transaction_id`. A sealed
    ballot stays in the receipt, because it is encrypted.
    """
    record = on_chain.record
    if not isinstance(record, Ballot) or (marks := open_marks(record.kind, record.content)) is None:
        return True
    if (vote := _claimed_vote(request)) is None:
        return False
    elections = request.app[GATEWAY].elections
    election = elections.known(record.election) or await elections.find(record.election)
    with contextlib.suppress(Invalid):
        if election and is_owner and chosen_marks(election.definition.questions, vote) == marks:
            return True
    raise Problem(409, "not-that-ballot", "No ballot has both this transaction_id and this choice.")


def _claimed_vote(request: web.Request) -> VoteRequest | None:
    """A vote with the `choice` or the `answers` of the query; None if it has neither. Raises Problem 400 or 422."""
    given: dict[str, object] = {name: request.query[name] for name in ("choice", "answers") if name in request.query}
    if "answers" in given:
        given["answers"] = VoteBody.parse(request.query["answers"].encode(errors="replace"))
    return read_vote({"voter_id": "-", "election_id": 0} | given) if given else None


def _pending(record: responses.RecordPending) -> Json[_Document | responses.RecordPending]:
    return respond(record, 202, {"Retry-After": "1"})


def _election(request: web.Request) -> int | None:
    name = request.match_info["log"]
    return None if name == "anchors" else election_id_of(name)


def _checkpoint(request: web.Request) -> bytes | None:
    """Parse the query parameter `checkpoint` into a block hash, PUBLISHED, or None. Raises Problem 422."""
    return PUBLISHED if request.query.get("checkpoint") == "published" else hash_in(request, "checkpoint")


async def _receipt(
    request: web.Request, on_chain: ChainRecord, checkpoint: bytes | None, *, with_record: bool = True
) -> Receipt:
    """Build a record's receipt, verifiable from the `checkpoint` block if one is given. Raises Problem."""
    build = partial(request.app[LOGS].receipt, on_chain, with_record=with_record)
    if checkpoint != PUBLISHED:
        return await build(checkpoint=checkpoint)
    published = request.app[GATEWAY].publications.covering(on_chain.location.block_number)
    if published is None:
        raise Problem(404, "not-published", "No block at or after this record is published on a public chain yet.")
    try:
        return await build(checkpoint=published.named.block_hash, exact=True)
    except StatePruned:
        detail = (
            f"This needs the state of the published block {published.named.height}, which the validators that answer "
            "have pruned (keep_states). Leave out 'checkpoint', or ask a gateway that knows a node with all states."
        )
        raise Problem(409, "state-pruned", detail) from None
