"""Reference models that count an election's ballots and the votes on validators, without using the contracts' code."""

from collections.abc import Iterable, Sequence

from chain.block import Block
from chain.contracts.addresses import VALIDATORS
from chain.contracts.validators import ABI
from chain.domain import Domain
from chain.receipt import TransactionReceipt
from chain.transaction import Transaction
from merkle.keccak import keccak256

PROPOSE = ABI.encode_call("propose", 0, bytes(20), bytes(20))[:4]
ADD = 1
REMOVE = 2
REPLACE = 3


class ElectionModel:
    """A model of an election that never closes and takes ballots only from gateways.

    `ballots` maps each nullifier to (record id, content).
    """

    def __init__(self, domain: Domain, election: int, options: int) -> None:
        self.ballots: dict[bytes, tuple[bytes, bytes]] = {}
        self.counts = [0] * options
        self.leaves: list[bytes] = []
        self._record_ids: set[bytes] = set()
        network = domain.chain_id.to_bytes(8, "big") + domain.genesis_hash
        self._prefix = b"\x01" + network + b"\x01" + election.to_bytes(32, "big")

    def cast(self, calldata: bytes) -> None:
        """Count the ballots in the calldata of a successful `castBatch`."""
        length = int.from_bytes(calldata[68:100], "big")
        packed = calldata[100 : 100 + length]
        while packed:
            size = 75 + int.from_bytes(packed[71:75], "big")
            self._put(packed[:size])
            packed = packed[size:]

    def _put(self, record: bytes) -> None:
        nullifier = record[:32]
        record_id = record[32:64]
        kind = record[70]
        content = record[75:]
        if nullifier in self.ballots or record_id in self._record_ids:
            return
        if kind != 0 or len(content) != len(self.counts) or sum(content) != 1:
            return
        self.ballots[nullifier] = (record_id, content)
        self._record_ids.add(record_id)
        self.counts[content.index(1)] += 1
        self.leaves.append(self._prefix + record)


class ValidatorSetModel:
    """Tracks the validators of each height. Adding or removing an account voids all pending votes by it or about it."""

    def __init__(self, validators: Iterable[bytes], heights: int) -> None:
        self._sets = [tuple(sorted(validators))] * heights
        self._votes: dict[tuple[int, bytes, bytes], set[bytes]] = {}  # (kind, account, replacement) → voters
        self.overridden: set[int] = set()  # heights whose validators come from an override

    def at(self, height: int) -> tuple[bytes, ...]:
        """The validators of `height`. For a height that is not known yet, return the newest set."""
        return self._sets[min(height, len(self._sets) - 1)]

    def committed(self, height: int) -> bytes:
        """Return the hash of the validator set at `height`. The previous block contains this hash."""
        return keccak256(b"".join(self.at(height)))

    def grow(self, block: Block, receipts: Sequence[TransactionReceipt]) -> str:
        """Apply the votes in a final block. Return an error message if a vote is invalid, otherwise ""."""
        members = set(self._sets[-1])
        for transaction, receipt in zip(block.transactions, receipts, strict=True):
            if transaction.to == VALIDATORS and transaction.data[:4] == PROPOSE and receipt.succeeded:
                if transaction.sender not in members:
                    return f"0x{transaction.sender.hex()} voted, but is not a validator"
                self._vote(transaction, members)
        self._sets.append(tuple(sorted(members)))
        return ""

    def override(self, validators: Iterable[bytes]) -> None:
        """Apply the operators' override: replace the validator set of the next height."""
        before = set(self._sets[-1])
        chosen = set(validators)
        self._sets[-1] = tuple(sorted(chosen))
        self.overridden.add(len(self._sets) - 1)
        self._forget(before ^ chosen)

    def _vote(self, transaction: Transaction, members: set[bytes]) -> None:
        data = transaction.data
        kind = int.from_bytes(data[4:36], "big")
        account = data[48:68]
        replacement = data[80:100]
        voters = self._votes.setdefault((kind, account, replacement), set())
        voters.add(transaction.sender)
        if 2 * len(voters) <= len(members):
            return
        removed = set() if kind == ADD else {account}
        added = {account} if kind == ADD else {replacement} if kind == REPLACE else set()
        members -= removed
        members |= added
        self._forget(removed | added)

    def _forget(self, changed: set[bytes]) -> None:
        self._votes = {
            proposal: voters - changed for proposal, voters in self._votes.items() if not changed & set(proposal[1:])
        }
