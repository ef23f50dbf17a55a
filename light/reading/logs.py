"""Reads logs, proofs and receipts from the validators, and checks them before the gateway returns them."""

from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, TypeVar

from chain.block import Header
from chain.contracts import trustees
from chain.contracts.addresses import ELECTIONS, TRUSTEES
from chain.contracts.elections.records import leaf_prefix
from chain.contracts.elections.storage import paper_slots
from chain.domain import Domain
from chain.election.content import KIND_SECRET
from chain.genesis import validators_hash
from light.checking.proofs import FinalBlock, NotProven, check_validators
from light.checking.receipt import (
    SETS_MAX,
    LogHead,
    PaperProof,
    Receipt,
    SlotProof,
    StorageProof,
    ValidatorSet,
    without_record,
)
from light.checking.receipt_check import check_paper, leaf_data, log_contract, log_in_state, verify_head
from light.checking.records import ELECTIONS_ABI, Ballot
from light.checking.validator_sets import required_sealers
from light.following.follower import Follower
from light.following.pool import Pool, StatePruned, Validator
from light.following.rpc_client import as_list, field_of, halving, hex_bytes, hex_int, hex_list
from light.reading.reads import ChainReader, ChainRecord, proof_parameters
from merkle.log import (
    EMPTY_ROOT,
    Frontier,
    ProvenRange,
    leaf_hash,
    root_from_inclusion_proof,
    verify_consistency,
    verify_inclusion,
)

T = TypeVar("T")

LEAVES_MAX = 1_000
PAGE_BYTES = 1 << 18  # how much `records` fetches at once
DECODED_HEADER_BYTES = 2_048  # about the memory of a block's header
_NO_LOG = bytes(32)


class UnknownLog(LookupError):
    """The election is proven not to exist in the newest block, or in the block that was asked for."""


class OutOfRange(ValueError):
    """An index or a size is beyond the end of the log. The message says which."""


class UnknownBlock(LookupError):
    """The checkpoint is not the hash of a final block."""


@dataclass(frozen=True, slots=True)
class Inclusion:
    """A checked inclusion proof; `root` is the root of the log's first `size` entries."""

    index: int
    size: int
    leaf_hash: bytes
    proof: tuple[bytes, ...]
    root: bytes


@dataclass(frozen=True, slots=True)
class Consistency:
    """A checked consistency proof between the log's first `old_size` and first `new_size` entries."""

    old_size: int
    new_size: int
    proof: tuple[bytes, ...]
    old_root: bytes
    new_root: bytes


@dataclass(frozen=True, slots=True)
class Leaf:
    """An unverified leaf from one validator. To verify leaves, read the whole log and compare its root."""

    index: int
    block_number: int
    data: bytes


@dataclass(frozen=True, slots=True)
class _State:
    """A log's size and root at the verified head, against which all responses are checked."""

    election: int | None
    height: int
    size: int
    root: bytes


class Logs:
    """Verified reads of logs. Each read raises UnknownLog, or NoValidator when no validator gives a valid response."""

    def __init__(self, pool: Pool, follower: Follower, chain: ChainReader, domain: Domain) -> None:
        self._pool = pool
        self._follower = follower
        self._chain = chain
        self._domain = domain
        self._first: ValidatorSet | None = None

    async def head(self, election: int | None, height: int | None = None) -> LogHead:
        """Return a log's size and root, with their proofs, at block `height` (default: the newest verified block)."""
        try:
            return await self._head(election, self._chain.head.number if height is None else height)
        except UnknownLog:
            if height is not None:
                raise
        return await self._head(election, (await self._chain.barrier.wait()).number)

    async def receipt(
        self, on_chain: ChainRecord, *, checkpoint: bytes | None = None, exact: bool = False, with_record: bool = True
    ) -> Receipt:
        """Build the receipt for a record. By default, the receipt is based on the block that contains the record.

        `checkpoint` is the hash of a block that the client trusts. If it is given, the receipt can be verified against
        that block. Raises UnknownBlock.

        If the validators have pruned the state that this needs, the receipt is based on the newest block. With `exact`,
        this raises StatePruned instead. Unless it is `with_record`, the receipt proves only the record's leaf hash.
        """
        trusted = None
        if checkpoint is not None:
            if (block := await self._chain.find_block(checkpoint)) is None:
                raise UnknownBlock
            trusted = block = replace(block, transactions=(), receipts=())  # a read that waits must keep no contents
        # If the checkpoint is the record's block or a later block, the log at the checkpoint contains the record.
        # In that case, base the receipt on the checkpoint.
        height = max(on_chain.location.block_number, 0 if trusted is None else trusted.header.number)
        try:
            return await self._receipt(on_chain, height, trusted, with_record)
        except StatePruned:
            if exact:
                raise
        return await self._receipt(on_chain, self._follower.head.header.number, trusted, with_record)

    async def _receipt(
        self, on_chain: ChainRecord, height: int, trusted: FinalBlock | None, with_record: bool
    ) -> Receipt:
        """Put a receipt together from parts that the records of one block share. Each part is verified once."""
        record = on_chain.record
        earlier = None if trusted is None or trusted.header.number == height else trusted
        head = await self._head(record.election if isinstance(record, Ballot) else None, height, earlier)
        proof = (await self._range_around(on_chain, head)).proof(on_chain.index)
        paper = await self._paper(record, head.header) if with_record and isinstance(record, Ballot) else None
        fingerprint = leaf_hash(leaf_data(self._domain, record))
        receipt = Receipt(head, on_chain.index, fingerprint, proof, record, paper)
        return receipt if with_record else without_record(receipt)

    async def _prove_once(
        self,
        kind: type[T],
        height: int,
        name: Hashable,
        prove: Callable[[], Awaitable[T]],
        parts_bytes: Callable[[T], Iterable[int]],
    ) -> T:
        """A fact about the block at `height`: the kept one, or else what `prove` gives. Callers share that call."""
        facts = self._chain.facts
        key = kind, height, name

        async def prove_and_keep() -> T:
            fact = await prove()
            facts.keep(fact, [key], height, parts_bytes(fact))
            return fact

        if (kept := facts.find(kind, key)) is not None:
            return kept
        return await self._chain.read_once(key, prove_and_keep)

    async def _head(self, election: int | None, height: int, trusted: FinalBlock | None = None) -> LogHead:
        """A log's head at a height. It can be verified from the earlier block `trusted`. Raises UnknownLog."""

        async def prove() -> LogHead:
            block = await self._chain.block(height)
            head = await self._pool.first_proof("the log", partial(self._fetch_head, election, block, trusted))
            if head.root == _NO_LOG:
                raise UnknownLog
            return head

        checkpoint = None if trusted is None else trusted.header.hash
        return await self._prove_once(LogHead, height, (election, checkpoint), prove, _head_bytes)

    async def _range_around(self, on_chain: ChainRecord, head: LogHead) -> ProvenRange:
        """The inclusion proofs of a record, and of the ballots that are kept with it. They take two calls at most."""
        record = on_chain.record
        height = head.header.number
        run = self._chain.kept_run(record.election, record.record_id) if isinstance(record, Ballot) else None
        records = [record] if run is None else run.ballots
        first = on_chain.index if run is None else run.first.index
        last = first + len(records) - 1

        async def ask(validator: Validator) -> ProvenRange:
            proofs = {}
            for index in {first, last}:
                response = await self._ask(validator, "poa_getLogProof", head.election, index, head.size, height)
                proofs[index] = hex_list(field_of(response, "proof"))
            return ProvenRange(
                first=first,
                leaf_hashes=[leaf_hash(leaf_data(self._domain, logged)) for logged in records],
                size=head.size,
                first_proof=proofs[first],
                last_proof=proofs[last],
                root=head.root,
            )

        prove = partial(self._pool.first_proof, "the receipt", ask)
        name = head.election, first, last
        return await self._prove_once(ProvenRange, height, name, prove, lambda proven: proven.rows_bytes)

    async def _paper(self, ballot: Ballot, header: Header) -> PaperProof:
        prove = partial(self._pool.first_proof, "the receipt", partial(self._fetch_paper, ballot, header))
        return await self._prove_once(PaperProof, header.number, ballot.election, prove, _paper_bytes)

    async def inclusion(self, election: int | None, index: int, size: int | None = None) -> Inclusion:
        """Prove that entry `index` is among the log's first `size` entries (default: all). Raises OutOfRange."""
        state = await self._state(election, max(index + 1, size or 0))
        wanted = _require_at_most("size", state.size if size is None else size, state.size)
        if index >= wanted:
            raise OutOfRange(f"a log of {wanted} entries has no entry {index}")
        return await self._pool.first_proof(
            "this entry", lambda validator: self._inclusion(validator, state, index, wanted)
        )

    async def consistency(self, election: int | None, old_size: int, new_size: int | None = None) -> Consistency:
        """Prove that the log at size `old_size` is a prefix of the log at size `new_size`. Raises OutOfRange."""
        state = await self._state(election, max(old_size, new_size or 0))
        wanted = _require_at_most("to", state.size if new_size is None else new_size, state.size)
        _require_at_most("from", old_size, wanted)

        async def ask(validator: Validator) -> Consistency:
            old_root, new_root = [await self._root_at(validator, state, size) for size in (old_size, wanted)]
            return await self._consistency(validator, state, old_size, wanted, old_root, new_root)

        return await self._pool.first_proof("the log's consistency", ask)

    async def leaves(self, election: int | None, first: int, count: int) -> tuple[int, list[Leaf]]:
        """Return the log's size at the verified head, and up to `count` leaves starting at index `first`."""
        state = await self._state(election)
        if first >= state.size or count == 0:
            return state.size, []

        async def ask(validator: Validator) -> list[Leaf]:
            wanted = min(count, LEAVES_MAX, state.size - first)
            response = await fetch_leaves(self._pool, validator, election, first, wanted, hex(state.height))
            leaves = [
                Leaf(
                    hex_int(field_of(item, "index")),
                    hex_int(field_of(item, "blockNumber")),
                    hex_bytes(field_of(item, "leaf")),
                )
                for item in as_list(response)
            ]
            indexes = [leaf.index for leaf in leaves]
            if not 0 < len(leaves) <= wanted or indexes != list(range(first, first + len(leaves))):
                raise NotProven("did not return the requested leaves")
            return leaves

        return state.size, await self._pool.first_proof("these leaves", ask)

    async def records(
        self, election: int, size: int, root: bytes, known: Frontier | None = None
    ) -> AsyncIterator[list[bytes]]:
        """Yield an election's packed records in pages. Each page is proven by a proven `size` and `root` of the log.

        `known` is the part of the log that the caller has already. It grows with each page, before that is yielded.
        Logs are never pruned, so any validator can serve them.
        """
        begin = len(leaf_prefix(self._domain, election))
        frontier = Frontier() if known is None else known
        count = 1
        while frontier.size < size:
            ask = partial(self._page, election, size, root, frontier, min(count, LEAVES_MAX, size - frontier.size))
            leaves, hashes = await self._pool.first_proof("the election's ballots", ask)
            frontier.extend(hashes)
            yield [leaf[begin:] for leaf in leaves]
            count = 1 + PAGE_BYTES * len(leaves) // sum(map(len, leaves))

    async def _page(
        self, election: int, size: int, root: bytes, before: Frontier, count: int, validator: Validator
    ) -> tuple[list[bytes], list[bytes]]:
        """Fetch up to `count` leaves that follow `before`, prove that the log continues with them, and hash them."""
        log = hex(election)
        page = await fetch_leaves(self._pool, validator, election, before.size, count)
        leaves = [hex_bytes(field_of(item, "leaf")) for item in as_list(page)]
        if not 0 < len(leaves) <= count:
            raise NotProven(f"it does not serve the ballots from {before.size} on")
        after = Frontier(before.size, before.peaks)
        hashes = list(map(leaf_hash, leaves))
        after.extend(hashes)
        sizes = (log, hex(after.size), hex(size), "latest")
        proof = hex_list(field_of(await self._pool.call(validator, "poa_getLogConsistency", sizes), "proof"))
        verify_consistency(old_size=after.size, new_size=size, proof=proof, old_root=after.root(), new_root=root)
        return leaves, hashes

    # -- helpers that query one given validator, which may lie -----------------------------------------------------

    async def _fetch_head(
        self, election: int | None, block: FinalBlock, trusted: FinalBlock | None, validator: Validator
    ) -> LogHead:
        header = block.header
        storage = await self._storage(validator, *log_contract(election), header.number)
        size, root = log_in_state(header, election, storage)
        # A block of the first validators was verified just as a receipt's reader will verify it.
        is_verified = trusted is None and self._follower.sets.is_first_until(header.number)
        if is_verified:
            sets: tuple[ValidatorSet, ...] = (await self._first_set(validator),)
        else:
            sets = await self._sets(validator, header.number - 1, trusted)
        head = LogHead(
            self._domain.chain_id,
            self._domain.genesis_hash,
            election,
            size,
            root,
            sets,
            header,
            block.certificate,
            storage,
        )
        if not is_verified:
            checkpoint = None if trusted is None else trusted.header.hash
            verify_head(head, self._domain, checkpoint=checkpoint, overrides=self._follower.sets.overrides)
        return head

    async def _fetch_paper(self, ballot: Ballot, header: Header, validator: Validator) -> PaperProof:
        (document,) = await self._chain.view_at(validator, ELECTIONS_ABI, "definition", ballot.election)
        state = await self._storage(validator, ELECTIONS, paper_slots(ballot.election), header.number)
        key = None
        if ballot.kind == KIND_SECRET:
            ceremony = state.slots[1].value % (1 << 64) or await self._chain.read_storage(trustees.first_key)
            key = await self._storage(validator, TRUSTEES, trustees.key_slots(ceremony), header.number)
        paper = PaperProof(document, state, key)
        check_paper(header, ballot.election, paper)
        return paper

    async def _storage(self, validator: Validator, contract: bytes, slots: Sequence[int], height: int) -> StorageProof:
        response = await self._pool.call(validator, "eth_getProof", proof_parameters(contract, slots, height))
        return StorageProof(
            contract,
            hex_int(field_of(response, "balance")),
            hex_int(field_of(response, "nonce")),
            hex_bytes(field_of(response, "codeHash")),
            hex_bytes(field_of(response, "storageHash")),
            hex_list(field_of(response, "accountProof")),
            tuple(
                SlotProof(slot, hex_int(field_of(proof, "value")), hex_list(field_of(proof, "proof")))
                for slot, proof in zip(slots, as_list(field_of(response, "storageProof"), len(slots)), strict=True)
            ),
        )

    async def _sets(self, validator: Validator, last: int, trusted: FinalBlock | None) -> tuple[ValidatorSet, ...]:
        """Fetch the initial validator set and every change to it up to height `last`.

        If a checkpoint block is given, the result has an entry for it, even if that block changed no validators.
        """
        sets = [await self._first_set(validator)]
        while len(sets) < SETS_MAX:
            changes = await self._follower.changes(validator, sets[-1].header.number + 1, max(last, 0))
            if not changes:
                break
            for header, certificate, validators in changes:
                # Any final block would verify as a change. Such padding would be kept, and go into many receipts.
                sealers, override = required_sealers(header, sets[-1].validators, self._follower.sets.overrides)
                if validators == sealers and override is None:
                    raise NotProven(f"reported a change of validators in block {header.number}, which has none")
                sets.append(ValidatorSet(header, certificate, validators))
        if trusted is not None and all(change.header.hash != trusted.header.hash for change in sets):
            before = [change for change in sets if change.header.number < trusted.header.number]
            after = sets[len(before) :]
            sets = [*before, ValidatorSet(trusted.header, trusted.certificate, before[-1].validators), *after]
        return tuple(sets)

    async def _first_set(self, validator: Validator) -> ValidatorSet:
        """The initial validators, verified against the header of block 0."""
        if self._first is None:
            # The set comes from genesis, unless an override has replaced it here.
            header = self._follower.first_header
            validators = self._follower.validators_at(1)
            if validators_hash(validators) != header.extra_data:
                validators = await self._follower.next_validators(validator, 0)
            check_validators(header, validators)
            self._first = ValidatorSet(header, None, validators)
        return self._first

    async def _inclusion(self, validator: Validator, state: _State, index: int, size: int) -> Inclusion:
        """Fetch an inclusion proof, and verify that the root to which it leads is consistent with `state`."""
        response = await self._ask(validator, "poa_getLogProof", state.election, index, size, state.height)
        leaf = hex_bytes(field_of(response, "leafHash"))
        proof = hex_list(field_of(response, "proof"))
        root = root_from_inclusion_proof(index=index, size=size, leaf_hash=leaf, proof=proof)
        if size == state.size:
            verify_inclusion(index=index, size=size, leaf_hash=leaf, proof=proof, root=state.root)
        await self._consistency(validator, state, size, state.size, root, state.root)
        return Inclusion(index, size, leaf, proof, root)

    async def _root_at(self, validator: Validator, state: _State, size: int) -> bytes:
        """Return the root of the log's first `size` entries, after verifying that it is consistent with `state`."""
        if size == 0:
            return EMPTY_ROOT
        if size == state.size:
            return state.root
        return (await self._inclusion(validator, state, size - 1, size)).root

    async def _consistency(
        self, validator: Validator, state: _State, old_size: int, new_size: int, old_root: bytes, new_root: bytes
    ) -> Consistency:
        """Fetch and verify the consistency proof between two roots."""
        response = await self._ask(validator, "poa_getLogConsistency", state.election, old_size, new_size, state.height)
        proof = hex_list(field_of(response, "proof"))
        verify_consistency(old_size=old_size, new_size=new_size, proof=proof, old_root=old_root, new_root=new_root)
        return Consistency(old_size, new_size, proof, old_root, new_root)

    async def _ask(self, validator: Validator, method: str, election: int | None, *numbers: int) -> Any:
        """Call a method whose parameters are a log and some numbers. The response is unchecked."""
        return await self._pool.call(validator, method, (_log_name(election), *map(hex, numbers)))

    # -- methods that let the pool choose the validators -----------------------------------------------------------

    async def _state(self, election: int | None, size_min: int = 0) -> _State:
        """A log at the verified head. If it is missing there, or shorter than `size_min`, this passes the barrier."""

        async def ask(header: Header, validator: Validator) -> _State:
            storage = await self._storage(validator, *log_contract(election), header.number)
            return _State(election, header.number, *log_in_state(header, election, storage))

        state = await self._pool.first_proof("the log", partial(ask, self._chain.head))
        is_lacking = state.root == _NO_LOG or state.size < size_min
        if is_lacking and (newest := await self._chain.barrier.wait()).number > state.height:
            state = await self._pool.first_proof("the log", partial(ask, newest))
        if state.root == _NO_LOG:
            raise UnknownLog
        return state


def _head_bytes(head: LogHead) -> list[int]:
    """The length of each byte string that a log's head keeps in memory. All heads share the first validator set."""
    sizes = _storage_bytes(head.storage)
    for sealed in (ValidatorSet(head.header, head.certificate, ()), *head.sets[1:]):
        seals = () if sealed.certificate is None else sealed.certificate.seals
        sizes += [DECODED_HEADER_BYTES, *map(len, seals), *map(len, sealed.validators)]
    return sizes


def _paper_bytes(paper: PaperProof) -> list[int]:
    key_bytes = [] if paper.trustees is None else _storage_bytes(paper.trustees)
    return [len(paper.document), *_storage_bytes(paper.state), *key_bytes]


def _storage_bytes(storage: StorageProof) -> list[int]:
    return [*map(len, storage.account_proof), *(len(node) for slot in storage.slots for node in slot.proof)]


def _require_at_most(name: str, value: int, most: int) -> int:
    if value > most:
        raise OutOfRange(f"'{name}' is {value}, but may be at most {most} here")
    return value


def _log_name(election: int | None) -> str:
    return "anchors" if election is None else hex(election)


async def fetch_leaves(
    pool: Pool, validator: Validator, election: int | None, first: int, count: int, block: str = "latest"
) -> Any:
    """One validator's unchecked page of up to `count` leaves, from the index `first` on. Raises like `Pool.call`."""
    log = _log_name(election)
    return await halving(
        lambda size: pool.call(validator, "poa_getLogLeaves", (log, hex(first), hex(size), block)), count
    )
