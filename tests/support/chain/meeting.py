"""Whole elections on a lone node, and their records: for tests that play a dishonest voter, gateway or trustee."""

import argparse
import io
import json
import random
import tarfile
from collections.abc import Iterable, Sequence
from contextlib import redirect_stdout
from itertools import count
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from chain.contracts.elections import storage
from chain.contracts.elections.records import Outcome, Record, pack_record, read_cast_event
from chain.contracts.elections.roll import pack_entries
from chain.election.content import KIND_OPEN, Paper, kinds_taken, tracker
from chain.election.definition import Definition, uuid_of, write_definition
from chain.election.question import Answer, Option, Question, marks_of
from chain.election.signed import sign_ballot
from chain.genesis import genesis_document
from chain.receipt import TransactionReceipt
from chain.secret import ceremony, group, trustees
from chain.secret.archive import write_entry
from chain.secret.ballot import Ciphertext, derive_credential
from chain.secret.codes import write_code
from chain.secret.packed import encrypt_and_pack
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from light.checking.record_format import END
from light.following.pool import ValidatorNode
from light.reading.record_writer import RecordWriter
from light.source import Source
from node.rpc.server import RpcServer
from psephos.commands.election import verify as verification
from tests.support.node.lone_node import ABIS, ADDRESSES, GATEWAY_KEY, VALIDATOR_KEYS, LoneNode

BOARD = Question("Board", tuple(map(Option, ("Ada", "Bo", "Cy"))), min=0, max=2, seats=2)
MOTION = Question("Change the statutes?", (Option("Yes"), Option("No")), blank=True, majority="2/3")
Answers = Sequence[Answer]
YES: Answers = [[0, 1], [0]]
NO: Answers = [[2], [1]]
BLANK: Answers = [[], []]


class Meeting:
    """Election 1 on a node whose validators are its trustees: two of three decrypt. Voters are numbers."""

    def __init__(self, node: LoneNode | None = None, seed: int = 5) -> None:
        self.node, self.id = node or LoneNode(), 1
        source = random.Random(seed)
        self.draw: group.Draw = lambda: source.randrange(group.ORDER)
        self.shares: list[int] = []
        self._serial = count(1)

    def send(
        self, name: str, *arguments: object, key: SigningKey = GATEWAY_KEY, to: str = "Elections"
    ) -> TransactionReceipt:
        """Make a block with one call. Raises InvalidTransaction if validators refuse to put it into a block."""
        data = ABIS[to].encode_call(name, *arguments)
        nonce = self.node.chain.state().nonce(key.address)
        fields: dict[str, Any] = {"chain_id": self.node.chain.domain.chain_id, "nonce": nonce, "gas_limit": 990_000_000}
        call = sign_transaction(key, to=ADDRESSES[to], data=data, **fields)
        for _, refusal in self.node.chain.build([call], miner=self.node.address, timestamp=0).dropped:
            raise refusal
        (receipt,) = self.node.include(call).receipts
        return receipt

    def do(self, name: str, *arguments: object, key: SigningKey = GATEWAY_KEY) -> None:
        """Call a function of this election, which must succeed."""
        assert self.send(name, self.id, *arguments, key=key).succeeded, name

    def make_key(self) -> None:
        """Elect the validators as trustees, and hold their ceremony."""
        for key in VALIDATOR_KEYS[:2]:
            self.send("propose", [one.address for one in VALIDATOR_KEYS], 2, key=key, to="Trustees")
        secrets = [ceremony.new_secrets(number, 3, 2, self.draw) for number in (1, 2, 3)]
        certificates = [ceremony.certificate(one, self.draw) for one in secrets]
        dealings = [ceremony.deal(one, certificates, self.draw) for one in secrets]
        self.shares = [ceremony.receive(one, dealings) for one in secrets]
        for name in ("commit", "deal", "confirm"):
            for key, one, text, dealt, share in zip(
                VALIDATOR_KEYS, secrets, certificates, dealings, self.shares, strict=True
            ):
                said = {
                    "commit": (text.encode(), ceremony.commitment(one)),
                    "deal": (dealt.points.encode(), b"".join(dealt.shares)),
                    "confirm": (ceremony.confirm(one, share, certificates, self.draw).encode(),),
                }
                assert self.send(name, 1, *said[name], key=key, to="Trustees").succeeded

    def create(
        self, kinds: str = "secret", weights: Sequence[int] = (), *, keyed: bool = True, **fields: Any
    ) -> "Meeting":
        """Create the election. With `weights` it has a roll of voters 0, 1, …, by default with codes."""
        if kinds == "secret" and keyed and not self.shares:
            self.make_key()
        values: dict[str, Any] = {"questions": (BOARD, MOTION), "roll": bool(weights)}
        if "closes_at" not in fields:
            values["closes_at"] = self.node.distant_end_s()
        values |= {"credentials": "codes" if weights else "derived", "ballots_min": 5 * (kinds == "secret")}
        uuid = uuid_of(self.node.chain.domain, self.id)
        self.do("create", write_definition(Definition(uuid, "General meeting", kinds=kinds, **values | fields)))
        if weights:
            assert self.change_roll(enumerate(weights)).succeeded
        return self

    @property
    def stored(self) -> storage.Election:
        return storage.require_election(self.node.chain.state(), self.id)

    @property
    def paper(self) -> Paper:
        return storage.read_paper(self.node.chain.state(), self.stored)

    @property
    def sums(self) -> list[Ciphertext]:
        return storage.read_encrypted(self.node.chain.state(), self.stored)

    def secret_of(self, voter: int) -> int:
        """The secret credential of a voter, whose code is `write_code(voter)`."""
        return derive_credential(uuid_of(self.node.chain.domain, self.id), write_code(voter))

    def key_of(self, voter: int) -> bytes:
        return group.multiply_base(self.secret_of(voter))

    def change_roll(
        self, entries: Iterable[tuple[int, int]], *, freeze: bool = False, key: SigningKey = GATEWAY_KEY
    ) -> TransactionReceipt:
        packed = pack_entries((self.key_of(voter), weight) for voter, weight in entries)
        return self.send("changeRoll", self.id, freeze, packed, key=key)

    def ballot(self, voter: int, answers: Answers = YES) -> Record:
        """A ballot in the form that the election takes."""
        paper = self.paper
        marks, kind = marks_of(paper.definition.questions, answers), kinds_taken(paper.definition)[0]
        if paper.form is not None:
            marks = encrypt_and_pack(paper.form, self.secret_of(voter), marks, self.draw)
        elif kind != KIND_OPEN and paper.definition.has_codes:
            marks = sign_ballot(paper.hash, self.secret_of(voter), marks, self.draw)
        return self.anew(Record(self.key_of(voter), b"", 0, kind, marks))

    def anew(self, ballot: Record) -> Record:
        """The same content, with a new record id and a time that is later than all before."""
        serial = next(self._serial)
        return ballot._replace(record_id=serial.to_bytes(32, "big"), cast_at=1_700_000_000_000 + serial)

    def tracker(self, ballot: Record) -> str:
        return tracker(self.paper.form, ballot.nullifier, ballot.record_id, ballot.kind, ballot.content)

    def cast(self, *ballots: Record, key: SigningKey = GATEWAY_KEY) -> list[Outcome]:
        """Cast ballots in one call. Returns their outcomes; none if the call fails."""
        event = read_cast_event(
            self.send("castBatch", self.id, b"".join(pack_record(*one) for one in ballots), key=key)
        )
        return [] if event is None else list(map(Outcome, event.outcomes))

    def vote(self, *answers: Answers) -> list[Record]:
        """Let voters 0, 1, … give these answers."""
        ballots = [self.ballot(voter, one) for voter, one in enumerate(answers)]
        assert self.cast(*ballots) == [Outcome.ACCEPTED] * len(ballots)
        return ballots

    def close(self) -> None:
        self.do("close")
        self.do("delivered", self.stored.closes_at)

    def decryption(self, place: int) -> tuple[trustees.Decryption, group.Proof]:
        """The honest decryption of the trustee at `place` (from 0), and its second proof."""
        form, share, sums = self.paper.form, self.shares[place], self.sums
        assert form is not None
        part = trustees.decrypt(form, share, group.multiply_base(share), sums, self.draw)
        return part, trustees.prove_factors(form, share, group.multiply_base(share), sums, part.factors, self.draw)

    def decrypt(self, place: int, part: tuple[trustees.Decryption, group.Proof] | None = None) -> bool:
        packed = trustees.pack_decryption(*part or self.decryption(place))
        return self.send("decrypt", self.id, packed, key=VALIDATOR_KEYS[place]).succeeded

    def true_counts(self) -> list[int]:
        """The counts that two trustees find out together."""
        sums, weight = self.sums, storage.read_turnout(self.node.chain.state(), self.stored).weight
        everybody = trustees.TrusteeGroup(2, b"", tuple(map(group.multiply_base, self.shares)))
        opened = trustees.decrypt_sums([everybody], {n + 1: self.decryption(n)[0] for n in (0, 1)}, sums)
        counts = trustees.counts_of(opened, weight, weight * len(sums))
        assert counts is not None
        return counts

    def finish(self, counts: Sequence[int] = ()) -> None:
        """Close the election, and count it if it is secret. Giving the `counts` saves the search for large ones."""
        self.close()
        if self.stored.is_secret:
            assert self.decrypt(2)
            assert self.decrypt(0)
            self.do("count", counts or self.true_counts())

    async def record(self) -> bytes:
        """The record as it is now, as an honest gateway writes it."""
        server = RpcServer(self.node, ("127.0.0.1", 0))
        host, port = await server.start()
        try:
            source = Source(self.node.chain.genesis, [ValidatorNode("validator", f"http://{host}:{port}", "")])
            async with source.newest() as chain:
                writer = RecordWriter(source.pool, source.follower, chain)
                with TemporaryFile() as file:
                    await writer.write(await writer.snapshot(self.id), file)
                    file.seek(0)
                    return file.read()
        finally:
            await server.stop()

    def genesis_option(self, folder: Path) -> list[str]:
        (folder / "genesis.json").write_text(json.dumps(genesis_document(self.node.chain.genesis)))
        return ["--genesis", str(folder / "genesis.json")]


def forged_decryption(meeting: Meeting, place: int) -> tuple[trustees.Decryption, group.Proof]:
    """A decryption with a false first factor, for which Belenios' proof holds. The second proof is the best attempt."""
    form, share, sums = meeting.paper.form, meeting.shares[place], meeting.sums
    assert form is not None
    public, (honest, _) = group.multiply_base(share), meeting.decryption(place)
    commitments = [group.multiply_base(7), group.multiply_base(1234)]
    prefix = f"decrypt|{form.fingerprint}|{group.point_text(public)}|"
    challenge = group.hash_to_scalar(prefix + ",".join(map(group.point_text, commitments)))
    proof = group.Proof(challenge, (7 - share * challenge) % group.ORDER)
    rest = group.subtract(commitments[1], group.multiply(proof.response, sums[0].alpha))
    false = group.multiply(pow(challenge, -1, group.ORDER), rest)
    forged = trustees.Decryption((false, *honest.factors[1:]), (proof, *honest.proofs[1:]))
    trustees.check_decryption(form, public, sums, forged)
    return forged, trustees.prove_factors(form, share, public, sums, forged.factors, meeting.draw)


def entries_of(record: bytes) -> dict[str, bytes]:
    """A record's entries, as Python's own tar reader finds them."""
    with tarfile.open(fileobj=io.BytesIO(record)) as tar:
        return {one.name: record[one.offset_data : one.offset_data + one.size] for one in tar}


def with_entry(record: bytes, ending: str, changed: bytes) -> bytes:
    """A well-formed record in which one entry is changed: the one whose name ends with `ending`."""
    entries = entries_of(record)
    (name,) = (name for name in entries if name.endswith(ending))
    assert changed != entries[name]
    return b"".join(write_entry(*one, int(record[136:147], 8)) for one in (entries | {name: changed}).items()) + END


def run_helper(module: Any, *arguments: object) -> tuple[int, str]:
    """Run an action of `psephos election`. Returns its exit code and its output."""
    parser, output = argparse.ArgumentParser(), io.StringIO()
    module.add_options(parser)
    with redirect_stdout(output):
        return module.run(parser.parse_args(list(map(str, arguments)))), output.getvalue()


def verify(folder: Path, content: bytes, *options: str) -> dict[str, Any]:
    """The verdict of `psephos election verify --json` on a file, with its exit code as `exit`."""
    (folder / "checked").write_bytes(content)
    code, output = run_helper(verification, folder / "checked", "--json", *options)
    verdict: dict[str, Any] = json.loads(output)
    return verdict | {"exit": code}


def counts_in(verdict: dict[str, Any]) -> list[list[int]]:
    """The weight of each option of each question."""
    return [[option["count"] for option in question["results"]] for question in verdict["questions"]]
