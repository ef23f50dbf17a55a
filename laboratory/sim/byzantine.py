"""Byzantine validators: real nodes with a wrapper that alters their outgoing messages and adds false ones.

Each signs false messages with its own key, replays other validators' messages, or sends messages that were signed for
another network. Twins (two honest nodes that share one key) need no code here.
"""

from collections.abc import Callable
from dataclasses import replace
from itertools import count, takewhile

from chain.block import Block, pack_block
from chain.domain import Domain
from chain.finality import Certificate, Statement, pack_certificate, proposer
from chain.finality import MessageKind as Step
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from laboratory.sim.faults import LOST_HISTORY
from laboratory.sim.node import SimProcess, Stage
from laboratory.sim.override import OLD_PREPARES_LIE, Prepares
from laboratory.sim.restore import LostHistory
from merkle.keccak import keccak256
from node.consensus.codec import decode_message, encode_message
from node.consensus.link_quality import Link
from node.consensus.messages import NOTHING_ATTACHED, Attachments, Message, SignedStatement, Unsigned
from node.p2p import payloads
from node.p2p.kinds import FrameKind
from node.runtime.interfaces import Peers

REPLAY_US = 60_000
QUOTE_US = 200_000
FALSE_ROUNDS = (2, 10, 50, 2**31)


class ByzantineValidator:
    """Wraps the `Peers` of a Byzantine node, and alters or adds outgoing messages. `lie` names the kind of attack."""

    def __init__(self, world: Stage, process: SimProcess, peers: Peers, lie: str, old_prepares: Prepares) -> None:
        self._old_prepares = old_prepares
        self._world = world
        self._process = process
        self._peers = peers
        self._random = world.random
        self._key: SigningKey = process.machine.key
        self._domain = world.foundation.domain
        self._others: dict[tuple[int, int], Block] = {}  # (height, round) → the block that this node has made up
        self._speak: Callable[[Message, bytes], None] = {
            "equivocate": self._equivocate,
            "backdate": self._backdate,
            "bad-justification": self._justify_badly,
            OLD_PREPARES_LIE: self._send_with_old_prepares,
        }.get(lie, self._say)
        self._uses_old_prepares = lie == OLD_PREPARES_LIE
        self._is_bad_server = lie == "bad-blocks"
        if lie == "replay":
            world.scheduler.after(REPLAY_US, self._replay)
        elif lie == "foreign":
            world.scheduler.after(REPLAY_US, self._send_for_other_networks)

    # -- the port ------------------------------------------------------------------------------------------------

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool:
        if kind is FrameKind.BLOCKS and self._is_bad_server:
            payload = self._corrupt_blocks(payload)
        if kind is FrameKind.CONSENSUS and self._uses_old_prepares:
            payload = self._claim_old_prepares(decode_message(payload).statement) or payload
        return self._peers.send(peer, kind, payload)

    def broadcast(self, kind: FrameKind, payload: bytes) -> None:
        if kind is FrameKind.CONSENSUS:
            self._speak(decode_message(payload), payload)
        else:
            self._peers.broadcast(kind, payload)

    def link(self, peer: bytes) -> Link:
        return self._peers.link(peer)

    def drop(self, peer: bytes, reason: str) -> None:
        self._peers.drop(peer, reason)

    # -- ways to lie ---------------------------------------------------------------------------------------------

    def _say(self, _message: Message, payload: bytes) -> None:
        self._peers.broadcast(FrameKind.CONSENSUS, payload)

    def _sign(self, statement: Statement, attachments: Attachments = NOTHING_ATTACHED) -> bytes:
        unsigned = Unsigned(statement, attachments)
        return encode_message(unsigned.signed(self._key.sign(unsigned.digest(self._domain))))

    def _equivocate(self, message: Message, payload: bytes) -> None:
        """Propose two blocks in one round, one to each half of the other validators, and vote for both.

        Every second time, each half first gets the votes for its own block. That forks a chain which tolerates no
        Byzantine validator.
        """
        statement = message.statement
        attached = message.attachments
        at = (statement.height, statement.round)
        if statement.kind is Step.PROPOSAL and attached.block is not None and not attached.prepares:
            other = self._another(attached.block)
            if other is not None:
                self._others[at] = other
                changed = Attachments(other, attached.round_changes)
                first = [payload]
                second = [self._sign(Statement(Step.PROPOSAL, *at, other.hash), changed)]
                if len(self._others) % 2:
                    first = first + self._votes(at, attached.block)
                    second = second + self._votes(at, other)
                self._send_to_halves(first, second)
                for vote in self._votes(at, other):
                    self._peers.broadcast(FrameKind.CONSENSUS, vote)
                return
        elif statement.kind in (Step.PREPARE, Step.COMMIT) and at in self._others:
            self._send_to_halves([payload], [self._sign(Statement(statement.kind, *at, self._others[at].hash))])
            return
        self._say(message, payload)

    def _backdate(self, message: Message, payload: bytes) -> None:
        """Give each new block its parent's time, and vote for it."""
        statement = message.statement
        attached = message.attachments
        ledger = self._process.ledger
        at = (statement.height, statement.round)
        block = attached.block
        is_new = statement.kind is Step.PROPOSAL and not attached.prepares and at[0] == ledger.head.number + 1
        if is_new and block is not None and block.header.timestamp > ledger.head.timestamp:
            built = ledger.build(block.transactions, miner=block.header.miner, timestamp=ledger.head.timestamp)
            other = self._others[at] = built.executed.block
            proposal = self._sign(Statement(Step.PROPOSAL, *at, other.hash), Attachments(other, attached.round_changes))
            lies = [proposal, *self._votes(at, other)]
            self._send_to_halves(lies, lies)
        elif statement.kind is Step.ROUND_CHANGE or at not in self._others:
            self._say(message, payload)

    def _votes(self, at: tuple[int, int], block: Block) -> list[bytes]:
        return [self._sign(Statement(kind, *at, block.hash)) for kind in (Step.PREPARE, Step.COMMIT)]

    def _another(self, block: Block) -> Block | None:
        """Another valid block for the same height, with one transaction fewer or a later timestamp."""
        ledger = self._process.ledger
        if block.number != ledger.head.number + 1:
            return None
        transactions = block.transactions[:-1]
        return ledger.build(
            transactions, miner=block.header.miner, timestamp=block.header.timestamp + (not block.transactions)
        ).executed.block

    def _send_to_halves(self, first: list[bytes], second: list[bytes]) -> None:
        peers = sorted(self._world.network.peers_of(self._process))
        self._random.shuffle(peers)
        for position, peer in enumerate(peers):
            for payload in first if position % 2 else second:
                self._process.runtime.trace.sent(decode_message(payload).signed)  # so that the diagram shows it
                self._peers.send(peer, FrameKind.CONSENSUS, payload)

    def _justify_badly(self, message: Message, payload: bytes) -> None:
        """Send validly signed statements that break the protocol. Drop half of the proposals to force round changes."""
        statement = message.statement
        if statement.kind is not Step.PROPOSAL or self._random.random() < 0.5:
            self._say(message, payload)
        ledger = self._process.ledger
        if statement.height == ledger.head.number + 1:
            for round_ in (statement.round, statement.round + 1):
                lie = self._random.choice((self._proposal_in_a_stolen_turn, self._unjustified, self._claim))
                self._peers.broadcast(FrameKind.CONSENSUS, self._sign(*lie(statement.height, round_)))

    def _send_with_old_prepares(self, message: Message, payload: bytes) -> None:
        self._say(message, self._claim_old_prepares(message.statement) or payload)

    def _claim_old_prepares(self, statement: Statement) -> bytes | None:
        """Build a ROUND-CHANGE for a block that received PREPAREs before the network lost its quorum.

        The message claims that the block is prepared. As proof, it carries the old PREPAREs of the remaining
        validators, which may form a quorum of the new validator set. Returns None if there is no such block.
        """
        if statement.kind is not Step.ROUND_CHANGE:
            return None
        for block_hash, votes in self._old_prepares.items():
            block = self._world.proposed.get(block_hash)
            prepared = min(vote.statement.round for vote in votes.values())
            if block is None or block.number != statement.height or prepared >= statement.round:
                continue
            own = Statement(Step.PREPARE, statement.height, prepared, block_hash)
            all_votes = votes | {self._key.address: SignedStatement(own, self._key.sign(own.digest(self._domain)))}
            going_on = self._process.ledger.next_validators
            prepares = [all_votes[each] for each in going_on if each in all_votes]
            prepares = [each for each in prepares if each.statement == own]
            claim = Statement(Step.ROUND_CHANGE, statement.height, statement.round, block_hash, prepared)
            return self._sign(claim, Attachments(block, (), tuple(prepares)))
        return None

    def _own_block(self, miner: bytes) -> Block:
        ledger = self._process.ledger
        return ledger.build((), miner=miner, timestamp=ledger.head.timestamp).executed.block

    def _proposal_in_a_stolen_turn(self, height: int, round_: int) -> tuple[Statement, Attachments]:
        """Propose out of turn, with genuine ROUND-CHANGEs. The block's miner is the rightful proposer or this node."""
        whose_turn = proposer(self._process.ledger.next_validators, height, round_)
        block = self._own_block(self._random.choice((whose_turn, self._key.address)))
        changes = self._world.round_changes.get((height, round_), {})
        return Statement(Step.PROPOSAL, height, round_, block.hash), Attachments(block, tuple(changes.values()))

    def _unjustified(self, height: int, round_: int) -> tuple[Statement, Attachments]:
        """Propose a new block that is justified only by this node's own ROUND-CHANGE, attached zero or more times."""
        block = self._own_block(self._key.address)
        statement = Statement(Step.ROUND_CHANGE, height, max(1, round_), None)
        change = SignedStatement(statement, self._key.sign(statement.digest(self._domain)))
        times = self._random.choice((0, 1, len(self._world.foundation.keys)))
        return Statement(Step.PROPOSAL, height, round_, block.hash), Attachments(block, (change,) * times)

    def _claim(self, height: int, round_: int) -> tuple[Statement, Attachments]:
        """Return a false statement, chosen at random.

        It is a ROUND-CHANGE with repeated or forged PREPAREs, a vote for a block that was never proposed, or a
        ROUND-CHANGE for a much later round.
        """
        block = self._own_block(self._key.address)
        statement = Statement(Step.PREPARE, height, round_, block.hash)
        prepare = SignedStatement(statement, self._key.sign(statement.digest(self._domain)))
        forged = [replace(prepare, signature=key.sign(bytes(32))) for key in self._world.foundation.keys]
        claim = Statement(Step.ROUND_CHANGE, height, round_ + 1, block.hash, round_)
        return self._random.choice(
            [
                (claim, Attachments(block, (), (prepare,) * len(forged))),
                (claim, Attachments(block, (), tuple(forged))),
                (statement, NOTHING_ATTACHED),
                (Statement(Step.COMMIT, height, round_, block.hash), NOTHING_ATTACHED),
                (Statement(Step.ROUND_CHANGE, height, round_ + 50, None), NOTHING_ATTACHED),
            ]
        )

    def _corrupt_blocks(self, payload: bytes) -> bytes:
        """Corrupt the blocks that are sent to a peer: swap in blocks that were never final, or damage certificates."""
        items: list[tuple[bytes, list[bytes], object]] = []
        for block, certificate in payloads.unpack_blocks(payload):
            seals = certificate.seals
            match self._random.randrange(4):
                case 0:
                    seals = seals[:-1]
                case 1:
                    seals = (seals[0],) * len(seals)
                case 2:
                    block = self._another(block) or block
            header, raws = pack_block(block)
            assert isinstance(header, bytes)
            assert isinstance(raws, list)
            spoilt = Certificate(certificate.height, certificate.round, certificate.block_hash, seals)
            items.append((header, raws, pack_certificate(spoilt)))
        return payloads.pack_blocks(items)

    def _replay(self) -> None:
        """Replay an old message: broadcast it if this node signed it, and otherwise send it back to its signer.

        Occasionally, broadcast the message even though another validator signed it. The peers then disconnect this
        node.
        """
        if not self._process.is_running:
            return
        self._world.scheduler.after(self._random.randint(1, 2 * REPLAY_US), self._replay)
        if self._world.overheard:
            signer, payload = self._random.choice(self._world.overheard)
            if signer == self._key.address or self._random.random() < 0.05:
                self._peers.broadcast(FrameKind.CONSENSUS, payload)
            else:
                self._peers.send(signer, FrameKind.CONSENSUS, payload)

    def _send_for_other_networks(self) -> None:
        """Send statements that the same keys signed for other networks, with another chain id or genesis."""
        if not self._process.is_running:
            return
        self._world.scheduler.after(self._random.randint(1, 2 * REPLAY_US), self._send_for_other_networks)
        domains = (
            Domain(self._domain.chain_id + 1, self._domain.genesis_hash),
            Domain(self._domain.chain_id, bytes(32)),
        )
        domain = self._random.choice(domains)
        height = self._process.runtime.engine.height
        kind = self._random.choice((Step.PREPARE, Step.COMMIT, Step.ROUND_CHANGE))
        round_ = self._random.randint(1, 9) if kind is Step.ROUND_CHANGE else 0
        block_hash = None if kind is Step.ROUND_CHANGE else self._random.randbytes(32)
        statement = Statement(kind, height, round_, block_hash)
        for key in self._world.foundation.keys:
            payload = encode_message(Message(SignedStatement(statement, key.sign(statement.digest(domain)))))
            if key is self._key:
                self._peers.broadcast(FrameKind.CONSENSUS, payload)
            elif self._random.random() < 0.1:
                self._peers.send(key.address, FrameKind.CONSENSUS, payload)


class ByzantineHistory(ByzantineValidator):
    """Lies in its STATUS, and after a restore uses the `lost` history. At each start, it chooses how at random.

    Nobody knows how far a lost history went. So above a recovery point, it has everybody's ROUND-CHANGE of any round.
    """

    def __init__(self, world: Stage, process: SimProcess, peers: Peers, lost: LostHistory) -> None:
        super().__init__(world, process, peers, LOST_HISTORY, {})
        self._lost = lost
        random = world.random
        others = [key.address for key in world.foundation.keys if key is not self._key]
        deceived = random.sample(others, min(len(others), random.choice((1, 1, 2, len(others)))))
        self._rounds = {peer: random.choice(FALSE_ROUNDS) for peer in deceived}
        self._boasts = random.random() < 0.2  # it also tells these of a higher head
        self._may_sign = random.choice((None, True, False))  # None is the truth
        self._only_changes_rounds = random.random() < 0.5  # so it keeps rounds open, and the others need each other
        world.scheduler.after(QUOTE_US, self._use_lost_history)

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool:
        if kind is FrameKind.STATUS:
            self._echo(peer)
            payload = self._false_status(peer, payload)
        elif kind is FrameKind.BLOCKS and (blocks := payloads.unpack_blocks(payload)) and self._random.random() < 0.5:
            payload = self._lost_blocks(blocks[0][0].number) or payload
        elif kind is FrameKind.CONSENSUS and self._withholds(decode_message(payload)):
            return True
        return self._peers.send(peer, kind, payload)

    def _say(self, message: Message, payload: bytes) -> None:
        if not self._withholds(message):
            super()._say(message, payload)

    def _withholds(self, message: Message) -> bool:
        return self._only_changes_rounds and message.statement.kind is not Step.ROUND_CHANGE

    def _false_status(self, peer: bytes, payload: bytes) -> bytes:
        height, block_hash, may_sign, round_, time_s, awaited = payloads.unpack_status(payload)
        if self._boasts and peer in self._rounds:
            height, block_hash = max(self._lost.hashes.items(), default=(10**6, bytes(32)))
        may_sign = may_sign if self._may_sign is None else self._may_sign
        return payloads.pack_status(height, block_hash, may_sign, self._rounds.get(peer, round_), time_s, awaited)

    def _use_lost_history(self) -> None:
        if not self._process.is_running:
            return
        self._world.scheduler.after(self._random.randint(1, 2 * QUOTE_US), self._use_lost_history)
        if peers := sorted(self._world.network.peers_of(self._process)):
            self._random.choice((self._echo, self._repeat, self._quote, self._serve))(self._random.choice(peers))

    def _echo(self, peer: bytes) -> None:
        """Send a validator one of the statements that it has forgotten."""
        if forgotten := self._lost.messages.get(peer):
            self._peers.send(peer, FrameKind.CONSENSUS, encode_message(self._random.choice(forgotten).bare))

    def _repeat(self, peer: bytes) -> None:
        """Send again what this node said at this height in the lost history, with the lost blocks in it."""
        for message in self._lost.messages.get(self._key.address, ()):
            if message.statement.height == self._process.runtime.engine.height:
                self._peers.send(peer, FrameKind.CONSENSUS, encode_message(message))

    def _serve(self, peer: bytes) -> None:
        if payload := self._lost_blocks(self._process.runtime.engine.height):
            self._peers.send(peer, FrameKind.BLOCKS, payload)

    def _lost_blocks(self, first: int) -> bytes | None:
        kept = takewhile(self._lost.blocks.__contains__, range(first, first + payloads.BLOCKS_MAX))
        items = [self._lost.blocks[height] for height in kept]
        return payloads.pack_blocks(items) if items else None

    def _quote(self, peer: bytes) -> None:
        """Propose a new block in this node's next turn or in a far one, justified by lost ROUND-CHANGEs."""
        ledger = self._process.ledger
        (height, now, _) = self._process.runtime.engine.position
        validators = ledger.next_validators
        points = ledger.domain.recoveries
        is_able = height == ledger.head.number + 1 and self._key.address in validators
        if not is_able or not ledger.domain.is_above_recovery(height):
            return
        first = self._random.choice((max(now, 1), *FALSE_ROUNDS))
        round_ = next(each for each in count(first) if proposer(validators, height, each) == self._key.address)
        change = Statement(Step.ROUND_CHANGE, height, round_, None)
        keys = [key for key in self._world.foundation.keys if key.address in validators]
        changes = tuple(SignedStatement(change, key.sign(change.digest(self._domain))) for key in keys)
        timestamp = max(ledger.head.timestamp, self._process.machine.clock.wall_s(), *(one.timestamp for one in points))
        block = ledger.build((), miner=self._key.address, timestamp=timestamp).executed.block
        proposal = self._sign(Statement(Step.PROPOSAL, height, round_, block.hash), Attachments(block, changes))
        self._peers.send(peer, FrameKind.CONSENSUS, proposal)


class ByzantineTimers(ByzantineValidator):
    """Makes honest proposers fail, in order to lengthen the timeouts and, with them, the allowance for backdating.

    As each height begins, it starts the other validators' timers while the proposer sees no reason for a block. `lie`
    is one of TIMER_LIES, and says how. It wastes its own turns, but at every fifth height it tries a backdated block.
    """

    def __init__(self, world: Stage, process: SimProcess, peers: Peers, lie: str) -> None:
        super().__init__(world, process, peers, lie, {})
        self._lie = lie
        self._speak = self._waste_turns

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool:
        if kind is FrameKind.STATUS:  # a node sends one soon after each block
            payload = self._start_timer(peer, payload)
        elif kind is FrameKind.CONSENSUS and self._withholds(decode_message(payload)):
            return True
        return self._peers.send(peer, kind, payload)

    def _withholds(self, message: Message) -> bool:
        """A ROUND-CHANGE would let the others cut this validator's turn short, so most lies withhold that, too."""
        return self._lie != "only-round-changes" or message.statement.kind is not Step.ROUND_CHANGE

    def _waste_turns(self, message: Message, payload: bytes) -> None:
        statement = message.statement
        if not self._withholds(message):
            self._say(message, payload)
        elif statement.kind is Step.PROPOSAL and statement.height % 5 == 0 and self._lie != "only-round-changes":
            self._backdate(message, payload)

    def _start_timer(self, peer: bytes, status: bytes) -> bytes:
        """Deceive a peer about the next height. Returns the STATUS to send it in place of the true `status`."""
        head, block_hash, may_sign, round_, time_s, _ = payloads.unpack_status(status)
        height = head + 1
        is_proposer = peer == proposer(self._process.ledger.next_validators, height, 0)
        invented = keccak256(block_hash)
        if self._lie == "early-prepare":
            self._peers.send(peer, FrameKind.CONSENSUS, self._sign(Statement(Step.PREPARE, height, 0, invented)))
        elif self._lie == "false-status" and not is_proposer:  # it claims that its sign guard needs this block
            return payloads.pack_status(head, block_hash, may_sign, round_, time_s, height)
        elif self._lie == "hide-transactions":
            hidden = sign_transaction(
                SigningKey(invented), chain_id=self._domain.chain_id, nonce=0, to=self._key.address, gas_limit=21_000
            )
            if is_proposer:  # it will ask this node in vain, and meanwhile ignore the others' offers
                self._peers.send(peer, FrameKind.TRANSACTION_HASHES, payloads.pack_hashes([hidden.hash]))
            else:
                self._peers.send(peer, FrameKind.TRANSACTIONS, payloads.pack_transactions([hidden.raw]))
        return status
