"""Finds records, blocks, accounts and elections by any kind of id. All results are verified with proofs."""

import contextlib
import re
from collections.abc import AsyncIterator, Callable, Collection

from gateway.access import acts_for, acts_for_all
from gateway.config import ApiKeyConfig
from gateway.messages.problems import InvalidId
from gateway.service import Gateway
from light.checking.identifiers import (
    ADDRESS_PATTERN,
    batch_text,
    election_id_of_text,
    hash_or_none,
    number_of_text,
    parse_hash,
    parse_uuid,
    show_election_id,
)
from light.checking.records import Anchor
from light.reading.finding import Consistency
from portal.explorer.responses import Hit, HitKind

ELECTIONS_SEARCHED = 100  # a ballot's id is looked up only in this many of the newest elections
ROOTS_NOTE = (
    "Merkle roots are not searched: search for the batch's id. To find that by its root, run psephos mirror "
    "(docs/guides/sql.md), and ask its database: SELECT batch_id FROM anchors WHERE merkle_root = '{root}'"
)
# For each kind of match, the call that looks up the same id. A search finds only what its caller may look up there.
LOOKUPS = {
    "address": "/api/addresses/{address}",
    "ballot": "/api/votes/transaction-status",
    "batch": "/v1/anchor/{batch_id}",
    "block": "/api/blocks/{block}",
    "election": "/api/elections/{election_id}",
    "transaction": "/api/transactions/{hash}",
}


async def search(gateway: Gateway, text: str, kinds: Collection[str], caller: ApiKeyConfig | None) -> list[Hit]:
    """Return the matches of these kinds. Each has a `kind`, its page's `path`, and a `text`. Raises NoValidator."""
    height = gateway.chain.head.number
    found = await _matches(gateway, text, kinds, caller)
    if not found and (await gateway.chain.barrier.wait()).number > height:
        found = await _matches(gateway, text, kinds, caller)
    return found


async def _matches(gateway: Gateway, text: str, kinds: Collection[str], caller: ApiKeyConfig | None) -> list[Hit]:
    found = [one async for one in _by_number(gateway, text)]
    if re.fullmatch(ADDRESS_PATTERN, address := "0x" + text.lower().removeprefix("0x")):  # every address is an account
        found.insert(0, _hit("address", f"/address/{address}", f"Address {address}"))
    found += [one async for one in _by_hash(gateway, text)]
    found = [one for one in found if one["kind"] in kinds]
    if "ballot" not in kinds:  # do not even look: the time taken would show whether the ballot exists
        return found
    with contextlib.suppress(ValueError):
        record_id = parse_hash(text)
        found = found or [one async for one in _ballots(gateway, lambda _: record_id)]
    if all(one["kind"] == "address" for one in found):  # a transaction id may look like an address
        with contextlib.suppress(InvalidId):
            ballots = _ballots(gateway, lambda id_: gateway.elections.key(id_).record_id(text), caller)
            found += [one async for one in ballots]
    return found


def _hit(kind: HitKind, path: str, text: str) -> Hit:
    return {"kind": kind, "path": path, "text": text}


async def _by_number(gateway: Gateway, text: str) -> AsyncIterator[Hit]:
    if 1 <= (height := number_of_text(text) or 0) <= gateway.follower.head.header.number:
        yield _hit("block", f"/blocks/{height}", f"Block {height}")
    with contextlib.suppress(ValueError):
        election = await gateway.elections.get(election_id_of_text(text))
        if election is not None:
            yield _hit(
                "election", f"/elections/{show_election_id(election.id)}", f"Election “{election.definition.title}”"
            )
    with contextlib.suppress(ValueError):
        async for one in _batch(gateway, parse_uuid(text) + bytes(16)):
            yield one


async def _by_hash(gateway: Gateway, text: str) -> AsyncIterator[Hit]:
    if (hash_ := hash_or_none(text)) is None:
        return
    located = await gateway.chain.find_transaction(hash_)
    if located is not None:
        yield _hit("transaction", f"/tx/0x{hash_.hex()}", f"Transaction in block {located[0].header.number}")
        return
    if (block := await gateway.chain.find_block(hash_)) is not None:
        height = block.header.number
        yield _hit("block", f"/blocks/{height}", f"Block {height}")
        return
    async for one in _batch(gateway, hash_):
        yield one


async def _batch(gateway: Gateway, batch_id: bytes) -> AsyncIterator[Hit]:
    on_chain = await gateway.chain.find_anchor(batch_id, Consistency.BEST_EFFORT)
    if on_chain is not None and isinstance(on_chain.record, Anchor):
        name = batch_text(batch_id)
        # Only a batch whose id is a UUID has a page of its own.
        path = f"/tx/0x{on_chain.location.transaction_hash.hex()}" if any(batch_id[16:]) else f"/anchors/{name}"
        yield _hit("batch", path, f"Batch {name}")


async def _serves(gateway: Gateway, caller: ApiKeyConfig | None, id_: int) -> bool:
    """Whether a caller acts for an election's organiser. Raises NoValidator."""
    if acts_for_all(caller):
        return True
    election = gateway.elections.known(id_) or await gateway.elections.get(id_)
    return election is not None and acts_for(caller, election.definition.organiser)


async def _ballots(
    gateway: Gateway, record_id_in: Callable[[int], bytes], caller: ApiKeyConfig | None = None
) -> AsyncIterator[Hit]:
    """The ballots found by record id. `record_id_in` takes an election's id, and returns the record id to look for.

    With a `caller`, this looks only into the elections of its organisers.
    """
    _, elections = await gateway.chain.election_ids(lambda total: range(max(total - ELECTIONS_SEARCHED, 0), total))
    wanted = {election: record_id_in(election) for election in elections if await _serves(gateway, caller, election)}
    for election in await gateway.chain.reported_elections_with(wanted):
        on_chain = await gateway.chain.find_ballot(election, wanted[election], Consistency.BEST_EFFORT)
        if on_chain is not None:
            path = f"/tx/0x{on_chain.location.transaction_hash.hex()}"
            yield _hit("ballot", path, f"Ballot {on_chain.index + 1} in election {show_election_id(election)}")
