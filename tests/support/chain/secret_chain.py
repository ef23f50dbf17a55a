"""A chain with secret elections for tests: three honest trustees, and voters who encrypt their ballots."""

import random
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from chain.calls import CallMessage, call
from chain.contracts.elections import storage
from chain.contracts.elections.records import Outcome
from chain.outcome import CallResult
from chain.receipt import TransactionReceipt
from chain.secret import ceremony, group
from chain.secret.ballot import BallotForm, EncryptedBallot
from chain.secret.packed import check_and_pack
from chain.secret.trustees import decrypt, pack_decryption, prove_factors
from chain.signing import SigningKey
from chain.state import State
from tests.support.chain.ballots import encrypt_ballot
from tests.support.chain.elections import question
from tests.support.chain.memory_chain import (
    ABIS,
    ELECTIONS,
    GATEWAY,
    GENESIS,
    KEYS,
    START,
    TRUSTEES,
    Chain,
    create_election,
    pack,
    word,
)
from tests.support.node.lone_node import LoneNode

BALLOTS = ABIS[ELECTIONS]
TRUSTED = KEYS[:3]
HOUR = 3600


class SecretChain(Chain):
    """A chain, with the secret shares of its three trustees."""

    def __init__(self, rules: int = GENESIS.rules, **genesis: Any) -> None:
        super().__init__(replace(GENESIS, rules=rules, **genesis))
        source = random.Random(5)
        self.draw: group.Draw = lambda: source.randrange(group.ORDER)
        self.shares: list[int] = []

    def propose(self, keys: Sequence[SigningKey], threshold: int = 2) -> TransactionReceipt:
        members = [key.address for key in TRUSTED]
        return [self.send(key, TRUSTEES, "propose", members, threshold) for key in keys][-1]

    def say(self, name: str, parts: Sequence[tuple[object, ...]]) -> list[TransactionReceipt]:
        number = self.view(TRUSTEES, "ceremonyCount")
        return [self.send(key, TRUSTEES, name, number, *part) for key, part in zip(TRUSTED, parts, strict=False)]

    def begin_key(self) -> tuple[list[ceremony.Secrets], list[str], list[ceremony.Dealing]]:
        """The first two rounds of the key ceremony."""
        secrets = [ceremony.new_secrets(number, 3, 2, self.draw) for number in (1, 2, 3)]
        certificates = [ceremony.certificate(one, self.draw) for one in secrets]
        commitments = list(map(ceremony.commitment, secrets))
        said = self.say("commit", [(text.encode(), one) for text, one in zip(certificates, commitments, strict=True)])
        dealings = [ceremony.deal(one, certificates, self.draw) for one in secrets]
        said += self.say("deal", [(one.points.encode(), b"".join(one.shares)) for one in dealings])
        assert all(receipt.succeeded for receipt in said)
        return secrets, certificates, dealings

    def make_key(self) -> None:
        """The whole key ceremony."""
        secrets, certificates, dealings = self.begin_key()
        self.shares = [ceremony.receive(one, dealings) for one in secrets]
        confirmed = [
            ceremony.confirm(one, share, certificates, self.draw)
            for one, share in zip(secrets, self.shares, strict=True)
        ]
        assert all(receipt.succeeded for receipt in self.say("confirm", [(text.encode(),) for text in confirmed]))

    def create(self, id_: int = 1, **changes: Any) -> TransactionReceipt:
        """Create a secret election. `changes` are arguments of `create_election`, or the rule of its one question."""
        rule = {name: changes.pop(name) for name in ("min", "max", "blank") if name in changes}
        asked = question(*changes.pop("options", ("ash", "birch", "elm")), title="Which tree?", **rule)
        values: dict[str, Any] = {"title": asked.title, "questions": (asked,), "kinds": "secret", "ballots_min": 5}
        return create_election(self, id_, **values | {"closes_at": START + HOUR, "grace": HOUR} | changes)

    def stored(self, id_: int = 1) -> storage.Election:
        return storage.require_election(self.state(), id_)

    def election(self, id_: int = 1) -> BallotForm:
        found = storage.read_paper(self.state(), self.stored(id_)).form
        assert found is not None
        return found

    def ballot(self, voter: int, choices: Sequence[int], id_: int = 1) -> EncryptedBallot:
        return encrypt_ballot(self.election(id_), voter, choices, self.draw)

    def cast(self, *made: EncryptedBallot, id_: int = 1, cast_at: int = 0) -> list[Outcome]:
        """Cast all ballots in one transaction; return the outcome of each."""
        packed = [check_and_pack(self.election(id_), ballot) for ballot in made]
        records = [
            (ballot[:32], word(number), 2, ballot) for number, ballot in enumerate(packed, random.getrandbits(64))
        ]
        data = BALLOTS.encode_call("castBatch", id_, pack(*records, cast_at=cast_at))
        (receipt,) = self.take([self.sign(GATEWAY, ELECTIONS, data, gas_limit=900_000_000)])
        assert receipt.succeeded
        (event,) = (BALLOTS.decode_event(log) for log in receipt.event_logs)
        assert event is not None
        return [Outcome(outcome) for outcome in event[1][-1]]

    def close(self, id_: int = 1) -> None:
        """Close the election, and declare that no more ballots will be delivered."""
        self.send(GATEWAY, ELECTIONS, "close", id_)
        for key in (GATEWAY, KEYS[4]):
            assert self.send(key, ELECTIONS, "delivered", id_, self.stored(id_).closes_at).succeeded

    def part(self, place: int, id_: int = 1) -> bytes:
        """The partial decryption by the trustee with index `place`."""
        found, state, share = self.election(id_), self.state(), self.shares[place]
        sums, public = storage.read_encrypted(state, self.stored(id_)), group.multiply_base(share)
        opened = decrypt(found, share, public, sums, self.draw)
        proof = prove_factors(found, share, public, sums, opened.factors, self.draw)
        return pack_decryption(opened, proof)


class ServedChain(SecretChain):
    """A chain with secret elections in a real node, which gateways can read."""

    def __init__(self, node: LoneNode) -> None:
        super().__init__()
        self.node, self.domain = node, node.chain.domain

    def state(self, height: int = -1) -> State:
        return self.node.chain.state()

    def send(self, key: SigningKey, to: bytes, name: str, *arguments: object) -> TransactionReceipt:
        data = ABIS[to].encode_call(name, *arguments)
        (receipt,) = self.node.include(self.node.sign(key, to, data, gas_limit=30_000_000)).receipts
        return receipt

    def call_raw(self, to: bytes, data: bytes, *, height: int = -1, sender: bytes = bytes(20)) -> CallResult:
        message = CallMessage(sender=sender, to=to, data=data, gas=500_000_000)
        return call(self.node.chain, self.node.chain.head, message, self.domain)
