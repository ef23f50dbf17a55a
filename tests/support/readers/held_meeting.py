"""A meeting on a real node, for the tests of readers: two questions, a roll with weights, and voting again."""

import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import storage
from chain.contracts.elections.records import Outcome, read_cast_event
from chain.election.content import KIND_OPEN, KIND_SECRET, KIND_SIGNED, Paper
from chain.election.question import marks_of
from chain.election.result import Sums
from chain.election.signed import sign_ballot
from chain.rules import NEWEST, rules
from chain.secret.group import multiply_base
from chain.secret.packed import encrypt_and_pack
from light.checking.records import (
    Ballot,
    CallRecord,
    call_gas,
    cast_batch,
    cast_batch_gas,
    create_call,
    election_call,
    roll_call,
)
from light.following.pool import ValidatorNode
from light.source import Source
from node.rpc.server import RpcServer
from tests.support.chain.elections import definition, question
from tests.support.chain.memory_chain import word
from tests.support.chain.secret_chain import TRUSTED, ServedChain
from tests.support.node.lone_node import GATEWAY_KEY, VALIDATOR_KEYS, LoneNode

KINDS = ("open", "signed", "secret")
QUESTIONS = (
    question("Ada", "Bo", "Çy", title="Board", min=0, max=2, seats=2),
    question("Yes", "No", title="Statutes “new”?\n", blank=True, majority="2/3"),
)
# After `Meeting.hold`: voter 1 (weight 3) chose Ada and Yes, voter 2 (5) Ada, Bo and blank, voter 5 (5) Ada, Çy and No.
SUMS = Sums((13, 5, 5, 5, 3, 5), 3, 13)
ROLL_WEIGHT = 20


class Meeting:
    """An election of one of KINDS. Voters are numbers from 1. Every call is sent with the gas that `light` asks for."""

    def __init__(self, node: LoneNode, kind: str, id_: int = 1) -> None:
        self.node, self.kind, self.id = node, kind, id_
        self._trustees, self._serial = ServedChain(node), itertools.count(1)
        fields: dict[str, Any] = {"questions": QUESTIONS, "roll": True, "revote": True, "quorum": "1/2"}
        fields |= {"kinds": "secret", "ballots_min": 5} if kind == "secret" else {"kinds": "open"}
        fields |= {"credentials": "derived" if kind == "open" else "codes", "closes_at": node.distant_end_s()}
        self.send(create_call(id_, definition(node.chain.domain, id_, title="Meeting", **fields)))

    def make_key(self) -> None:
        """Let the trustees make the network's first key, if the election needs one."""
        if self.kind == "secret":
            self._trustees.propose(VALIDATOR_KEYS[:2])
            self._trustees.make_key()

    def send(self, call: CallRecord) -> None:
        transaction = self.node.sign(GATEWAY_KEY, call.to, call.data, gas_limit=call_gas(call.data))
        assert self.node.include(transaction).receipts[0].succeeded

    @property
    def stored(self) -> storage.Election:
        return storage.require_election(self.node.chain.state(), self.id)

    @property
    def paper(self) -> Paper:
        return storage.read_paper(self.node.chain.state(), self.stored)

    def key(self, voter: int) -> bytes:
        return word(voter) if self.kind == "open" else multiply_base(voter)

    def change_roll(self, weights: dict[int, int], *, freeze: bool = False) -> None:
        self.send(roll_call(self.id, [(self.key(voter), weight) for voter, weight in weights.items()], freeze=freeze))

    def ballot(self, voter: int, *answers: list[int]) -> Ballot:
        """A ballot that is later than all that were made before."""
        paper, serial, draw = self.paper, next(self._serial), self._trustees.draw
        kind, content = KIND_OPEN, marks_of(QUESTIONS, answers)
        if paper.form is not None:
            kind, content = KIND_SECRET, encrypt_and_pack(paper.form, voter, content, draw)
        elif self.kind == "signed":
            kind, content = KIND_SIGNED, sign_ballot(paper.hash, voter, content, draw)
        return Ballot(self.id, self.key(voter), word(serial), kind, content, 1_700_000_000_000 + serial)

    def cast(self, *ballots: Ballot) -> list[Outcome]:
        """Cast ballots in one transaction."""
        data = cast_batch(self.id, [ballot.packed() for ballot in ballots])
        gas = cast_batch_gas(data, len(ballots), self.stored, rules(NEWEST))
        event = read_cast_event(
            self.node.include(self.node.sign(GATEWAY_KEY, ELECTIONS, data, gas_limit=gas)).receipts[0]
        )
        assert event is not None
        return list(map(Outcome, event.outcomes))

    def hold(self) -> list[Ballot]:
        """List voters and let them vote, which gives SUMS. Returns the log; its ballots 0 and 2 are replaced."""
        self.make_key()
        self.change_roll({1: 3, 2: 5, 3: 7, 4: 9})
        log = [self.ballot(1, [1], [1]), self.ballot(2, [0, 1], [])]
        stale = self.ballot(1, [], [0])
        assert self.cast(*log) == [Outcome.ACCEPTED] * 2
        self.change_roll({2: 5, 4: 0, 5: 5})
        log += [self.ballot(1, [2], [1]), self.ballot(1, [0], [0]), self.ballot(5, [0, 2], [1])]
        outcomes = self.cast(*log[2:], stale, self.ballot(4, [1], [0]))
        assert outcomes == [Outcome.ACCEPTED] * 3 + [Outcome.SUPERSEDED, Outcome.NOT_ON_ROLL]
        return log

    def decrypt(self) -> tuple[int, ...]:
        """After `hold`: add two voters, as a secret election needs five, close it and decrypt. Returns the counts."""
        self.change_roll({6: 1, 7: 1}, freeze=True)
        self.cast(self.ballot(6, [], [0]), self.ballot(7, [], [0]))
        self.send(election_call("close", self.id))
        self.send(election_call("delivered", self.id, self.stored.closes_at))
        for place in range(2):
            part = self._trustees.part(place, self.id)
            assert self._trustees.send(TRUSTED[place], ELECTIONS, "decrypt", self.id, part).succeeded
        return 13, 5, 5, 5, 5, 5

    def count(self, counts: tuple[int, ...]) -> None:
        assert self._trustees.send(GATEWAY_KEY, ELECTIONS, "count", self.id, counts).succeeded


@asynccontextmanager
async def served(node: LoneNode) -> AsyncIterator[Source]:
    """Serve a node's JSON-RPC, and yield a source that does not run yet."""
    server = RpcServer(node, ("127.0.0.1", 0))
    host, port = await server.start()
    try:
        yield Source(node.chain.genesis, [ValidatorNode("one", f"http://{host}:{port}", "")])
    finally:
        await server.stop()
