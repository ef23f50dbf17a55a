"""The statements received for one height: at most one per validator, kind and round."""

from chain.finality import MessageKind
from node.consensus.events import Policy
from node.consensus.evidence import Evidence
from node.consensus.messages import Message, SignedStatement


class FutureMessages:
    """Messages of future heights. Each validator has its own limits, so a faulty one cannot crowd out others."""

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._held: dict[bytes, dict[tuple[int, int, MessageKind], Message]] = {}

    def add(self, message: Message, sender: bytes) -> None:
        """Buffer a message if its sender is within the limits. Keeps only the first per height, round and kind."""
        statement = message.statement
        held = self._held.setdefault(sender, {})
        bytes_held = sum(entry.bytes_count for entry in held.values())
        if len(held) < self._policy.future_messages_max and (
            bytes_held + message.bytes_count <= self._policy.future_bytes_max
        ):
            held.setdefault((statement.height, statement.round, statement.kind), message)

    def take(self, height: int) -> list[tuple[Message, bytes]]:
        """Remove and return the messages of this height. Those of lower heights are dropped."""
        taken: list[tuple[Message, bytes]] = []
        for sender in list(self._held):
            held = self._held[sender]
            for key in [key for key in held if key[0] <= height]:
                message = held.pop(key)
                if key[0] == height:
                    taken.append((message, sender))
            if not held:
                del self._held[sender]
        return taken


class StatementPool:
    """Counts statements, and detects quorums and equivocation.

    For each validator and message kind, only the `rounds_max` highest rounds are kept.
    """

    def __init__(self, rounds_max: int) -> None:
        self._rounds_max = rounds_max
        self._steps: dict[MessageKind, dict[int, dict[bytes, SignedStatement]]] = {kind: {} for kind in MessageKind}
        self._accused: set[tuple[bytes, MessageKind]] = set()  # report equivocation once per validator and kind
        self.reached: dict[bytes, int] = {}  # the highest round that each validator is known to have reached

    def add(self, signed: SignedStatement, signer: bytes) -> Evidence | None:
        """Count an authenticated statement. If it contradicts an earlier one, return evidence instead."""
        statement = signed.statement
        self.note_reached(signer, statement.round)
        rounds = self._steps[statement.kind]
        first = rounds.setdefault(statement.round, {}).setdefault(signer, signed)
        if first.statement != statement:
            if (signer, statement.kind) in self._accused:
                return None
            self._accused.add((signer, statement.kind))
            return Evidence(signer, first, signed)
        if first is signed:
            self._drop_lowest(rounds, signer)
        return None

    def note_reached(self, validator: bytes, round_: int) -> None:
        """Record that this validator has entered `round_`."""
        if round_ > self.reached.get(validator, -1):
            self.reached[validator] = round_

    def count_reached(self, round_: int) -> int:
        """How many validators are known to have entered this round or a later one."""
        return sum(reached >= round_ for reached in self.reached.values())

    def get(self, kind: MessageKind, round_: int, signer: bytes) -> SignedStatement | None:
        """The statement of this kind and round by `signer`. If it signed two, returns the one that arrived first."""
        return self._steps[kind].get(round_, {}).get(signer)

    def matching(self, kind: MessageKind, round_: int, block_hash: bytes) -> tuple[SignedStatement, ...]:
        """The statements for this block, in the order of their signers' addresses."""
        step = self._steps[kind].get(round_, {})
        return tuple(step[signer] for signer in sorted(step) if step[signer].statement.block_hash == block_hash)

    def quorums(self, kind: MessageKind, needed: int) -> list[tuple[int, bytes]]:
        """Each (round, block hash) for which `needed` validators have made a statement of this kind."""
        found: list[tuple[int, bytes]] = []
        for round_, step in self._steps[kind].items():
            if len(step) < needed:
                continue
            hashes = [signed.statement.block_hash for signed in step.values()]
            found.extend(
                (round_, block_hash)
                for block_hash in dict.fromkeys(hashes)
                if block_hash and hashes.count(block_hash) >= needed
            )
        return found

    def _drop_lowest(self, rounds: dict[int, dict[bytes, SignedStatement]], signer: bytes) -> None:
        held = [round_ for round_, step in rounds.items() if signer in step]
        if len(held) > self._rounds_max:
            lowest = min(held)
            del rounds[lowest][signer]
            if not rounds[lowest]:
                del rounds[lowest]
