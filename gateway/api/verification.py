"""HTTP routes that verify an election, an anchor or a transaction on request."""

from typing import Any

from aiohttp import web

from chain.finality import quorum, sealers
from gateway.anchors.service import anchor_in
from gateway.api.anchors import BATCH_PATH, batch_in
from gateway.api.common import (
    GATEWAY,
    LOGS,
    Json,
    election_id_of,
    hash_in,
    hash_of,
    read_body,
    respond,
    wait_s,
)
from gateway.api.operations import Admission, Parameter, Reply, election_in, in_path, in_query, operation
from gateway.messages import responses
from gateway.messages.problems import Problem
from gateway.messages.requests import VerifyChainBody
from gateway.messages.timestamps import format_time
from gateway.outbox.entry import Entry
from gateway.service import Gateway
from gateway.votes.results import questions_view
from gateway.votes.views import confirmations
from light.checking.identifiers import HASH_PATTERN, batch_text, show_election_id
from light.checking.proofs import receipt_at
from light.checking.publication import Published, network_name
from light.reading.recount import Audit, Busy, TooLarge, WholeChain
from serving.admission.reads import leave_slot, take_slot
from serving.process.tasks import wait_at_most

_JOB = Parameter(
    "job_id",
    {"type": "string", "minLength": 1, "maxLength": 64, "pattern": "^[0-9a-zA-Z-]+$"},
    "0f8e7d6c-5b4a-4f3e-8d2c-1b0a9f8e7d6c",
    "the check",
    required=True,
    where="path",
)
_ELECTION = election_in("query", "the election; needed unless the body names it", required=False)
_ROOT = in_query("merkle_root", HASH_PATTERN, responses.ROOT, "a root to compare with the one on the chain")
_TRANSACTION = in_path("tx_id", HASH_PATTERN, responses.HASH, "the transaction's hash")
_RUNNING: dict[str, Any] = {
    "status": "running",
    "valid": None,
    "checks": {},
    "blocks_checked": 1,
    "progress": 0.5,
    "ballots_counted": 2,
    "results": [],
    "block_hash": None,
}
_CHECKED = {
    200: Reply(responses.ChainCheck, "The check's result."),
    202: Reply(responses.ChainCheck, "The check is still running: see `progress_url`.", _RUNNING),
}
_PROGRESS = Reply(responses.ChainCheck, "The progress of the check, or its result.", _RUNNING)
_VERDICT = Reply(responses.BatchVerification, "Whether the batch is anchored; if not, why.")


@operation(
    "POST /api/votes/verify-blockchain",
    "read",
    "votes",
    _CHECKED,
    _ELECTION,
    problems=(404, 503),
    body=VerifyChainBody,
    example={"election_id": 1},
    waits=True,
    admission=Admission.READ,
)
async def verify_chain(request: web.Request) -> Json[responses.ChainCheck]:
    """Recount an election, and continue the check of the whole chain.

    This checks the certificates and roots of the blocks that the election's log names, and compares the recount with
    the proven tally and log root. The check of all other blocks goes on in the background: see `whole_chain`.
    If the check is still running when the wait times out, the response is 202 with a progress URL.
    """
    gateway = request.app[GATEWAY]
    id_ = await _election_named(request)
    await take_slot()
    election = await gateway.elections.require(id_)
    tally = await gateway.chain.tally(election)
    leave_slot()  # the recount is a job with limits of its own
    try:
        audit = gateway.auditor.start(election, tally)
    except TooLarge as error:
        detail = f"{error}, but the setting `limits.recount_bytes_max` allows {gateway.count_memory.total}."
        advice = "Raise it, or download the election's record and run `psephos election verify` on it."
        raise Problem(422, "recount-too-large", f"{detail} {advice}") from None
    except Busy as busy:
        raise Problem(503, "busy", f"{busy}; try again later.") from None
    if not await wait_at_most(wait_s(request.headers, gateway), audit.done.wait()):
        return respond(_audit(request, audit), 202, {"Location": _progress_url(audit)})
    return respond(_audit(request, audit))


async def _election_named(request: web.Request) -> int:
    """The election id in the query or the body. Raises Problem 422 if there is none, or if they differ."""
    in_body = (await read_body(request, VerifyChainBody)).election_id
    if "election_id" not in request.query:
        if in_body is None:
            raise Problem(422, "not-valid", "election_id: missing; give it in the query or in the body.")
        return in_body
    in_url = election_id_of(request.query["election_id"])
    if in_body is not None and in_body != in_url:
        both = f"the query names {show_election_id(in_url)}, but the body names {show_election_id(in_body)}"
        raise Problem(422, "not-valid", f"election_id: {both}; give it once.")
    return in_url


@operation(
    "GET /api/votes/verify-blockchain/{job_id}",
    "read",
    "votes",
    _PROGRESS,
    _JOB,
    problems=(404, 503),
    admission=Admission.READ,
)
async def verify_chain_progress(request: web.Request) -> Json[responses.ChainCheck]:
    """Get the progress of a chain verification, or its result if it has finished."""
    audit = request.app[GATEWAY].auditor.get(request.match_info["job_id"])
    if audit is None:
        raise Problem(404, "unknown-job", "There is no such check. Checks are dropped when old, and at every restart.")
    return respond(_audit(request, audit))


def _progress_url(audit: Audit) -> str:
    return f"/api/votes/verify-blockchain/{audit.id}"


def _audit(request: web.Request, audit: Audit) -> responses.ChainCheck:
    request.app[GATEWAY].pool.require()
    return {**audit_view(audit, request.app[GATEWAY].auditor.whole_chain), "progress_url": _progress_url(audit)}


@operation("GET /v1/verify/{batch_id}", "read", "anchors", _VERDICT, BATCH_PATH, _ROOT, problems=(503,))
async def verify_anchor(request: web.Request) -> Json[responses.BatchVerification]:
    """Verify an anchor: its Merkle root on the chain, its block's certificate, and its inclusion proof.

    If the batch is unknown, `valid` is false.
    """
    gateway = request.app[GATEWAY]
    batch_id = batch_in(request, "batch_id")
    wanted = hash_in(request, "merkle_root")
    on_chain = await gateway.anchors.find(batch_id)
    if on_chain is None:
        why = "According to a quorum of validators, this batch has no anchor."
        return respond({"batch_id": batch_text(batch_id), "status": "unknown", "valid": False, "reason": why})
    if isinstance(on_chain, Entry):
        return respond(_not_in_a_block(gateway.anchors.view(on_chain)))
    receipt = await request.app[LOGS].receipt(on_chain)  # raises if any part of the receipt is invalid
    shown = gateway.anchors.view(on_chain)
    fits = None
    if wanted is not None:
        fits = wanted == anchor_in(on_chain).merkle_root
    elif gateway.anchors.entry(batch_id) is not None and shown["refused"] is None:
        fits = True  # it is the root that this gateway was given
    reason = "The chain has a different Merkle root." if fits is False else None
    verdict: responses.AnchorVerification = {
        **shown,
        "valid": reason is None,
        "reason": reason,
        "checks": {"merkle_root": fits, "certificate": True, "proof": True},
        "block_hash": "0x" + on_chain.location.block_hash.hex(),
        "log_index": receipt.index,
        "log_size": receipt.head.size,
    }
    return respond(verdict)


def _not_in_a_block(shown: responses.AnchorResponse) -> responses.AnchorVerification:
    return {
        **shown,
        "valid": False,
        "reason": f"The anchor is {shown['status']}: it is not in a final block.",
        "checks": {"merkle_root": None, "certificate": False, "proof": False},
        "block_hash": None,
        "log_index": None,
        "log_size": None,
    }


@operation(
    "GET /v1/verify/transaction/{tx_id}",
    "read",
    "anchors",
    responses.TransactionVerification,
    _TRANSACTION,
    problems=(503,),
)
async def verify_transaction(request: web.Request) -> Json[responses.TransactionVerification]:
    """Check whether a transaction is final, and report its block and the validators that sealed that block.

    The transaction of a publication that this gateway has is valid, too. The response then names the public chain in
    `network`, and shows the public block. If the transaction is unknown, `valid` is false.
    """
    gateway = request.app[GATEWAY]
    transaction_hash = hash_of(request.match_info["tx_id"], "tx_id")
    located = await gateway.chain.find_transaction(transaction_hash)
    if located is None:
        published = await gateway.publications.by_transaction(transaction_hash, gateway.chain)
        return respond(_not_final(transaction_hash) if published is None else _published(gateway, published))
    block, position = located
    receipt, gas_used = receipt_at(block, position)
    validators = gateway.follower.validators_at(block.header.number)
    signed_by = sealers(block.certificate, gateway.domain)
    return respond(
        {
            "valid": True,
            "final": True,
            "reason": None,
            "transaction_id": "0x" + transaction_hash.hex(),
            "status": "confirmed" if receipt.succeeded else "failed",
            "succeeded": receipt.succeeded,
            "gas_used": gas_used,
            "block_number": block.header.number,
            "block_hash": "0x" + block.header.hash.hex(),
            "transaction_index": position,
            "timestamp": format_time(block.header.timestamp),
            "confirmations": confirmations(gateway, block.header.number),
            "certificate": {
                "round": block.certificate.round,
                "validators": ["0x" + address.hex() for address in signed_by],
                "quorum": quorum(len(validators)),
            },
        }
    )


def _published(gateway: Gateway, published: Published) -> responses.TransactionVerification:
    """A publication proves that its transaction is in the public block, but not its receipt.

    `confirmations` are those of our block that it names.
    """
    return {
        "valid": True,
        "final": True,
        "status": "confirmed",
        "reason": None,
        "network": network_name(published.network),
        "transaction_id": "0x" + published.transaction_hash.hex(),
        "confirmations": confirmations(gateway, published.named.height),
        "succeeded": None,
        "gas_used": published.gas_used,
        "block_number": published.block_number,
        "block_hash": "0x" + published.block_hash.hex(),
        "transaction_index": None,
        "timestamp": format_time(published.timestamp),
        "certificate": None,
    }


def _not_final(transaction_hash: bytes) -> responses.TransactionVerification:
    return {
        "valid": False,
        "final": False,
        "status": "unknown",
        "reason": "According to a quorum of validators, no final block contains this transaction.",
        "transaction_id": "0x" + transaction_hash.hex(),
        "confirmations": 0,
        "succeeded": None,
        "gas_used": None,
        "block_number": None,
        "block_hash": None,
        "transaction_index": None,
        "timestamp": None,
        "certificate": None,
    }


def audit_view(audit: Audit, whole: WholeChain) -> responses.ChainAudit:
    """Format an election audit for callers: its progress, and its findings so far."""
    questions = [] if audit.result is None else questions_view(audit.result)
    sums = audit.sums
    return {
        "job_id": audit.id,
        "election_id": show_election_id(audit.election),
        "status": audit.status,
        "valid": audit.valid,
        "checks": audit.checks,
        "error": audit.error,
        "blocks_checked": audit.blocks,
        "progress": round(min(audit.ballots / audit.log_size, 1), 4) if audit.log_size else 1.0,
        "whole_chain": {"checked_to": whole.walk.head.number, "target": whole.target, "error": whole.error},
        "delivery": audit.delivery,
        "ballots_counted": audit.ballots,
        "results": [option["count"] or 0 for question in questions[:1] for option in question["results"]],
        "questions": questions,
        "sealed_count": 0 if sums is None else sums.voters if sums.marks is None else sums.sealed_voters,
        "block_hash": "0x" + audit.block_hash.hex() if audit.block_hash else None,
        "validators": audit.validators,
        "distrusted": audit.distrusted,
        "source": "poa",
        "started_at": format_time(audit.started_at.timestamp()),
    }
