"""Trustees on one chain, who follow their `Planner`; each keeps its secrets in a file."""

import random
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from chain.contracts import trustees
from chain.contracts.elections import board, records, roll, storage
from chain.contracts.elections.records import pack_record
from chain.secret import group
from chain.secret.board import Count, begin
from chain.secret.packed import encrypt_and_pack
from chain.secret.trustees import TrusteeGroup
from chain.state import State
from node.trustee.duties import Duty, TrusteeSecrets
from node.trustee.planner import Plan, Planner
from node.trustee.secretsfile import read_trustee_secrets, write_trustee_secrets
from tests.support.chain.elections import one_of, question
from tests.support.chain.memory_chain import (
    ABIS,
    ELECTIONS,
    GATEWAY,
    GENESIS,
    KEYS,
    VALIDATORS,
    Chain,
    create_election,
    word,
)

TRUSTED = dict(zip(VALIDATORS, KEYS, strict=False))


RANK = question("a", "b", type="rank", method="stv")


def plan_now(
    planner: Planner, state: State, timestamp: int, kept: TrusteeSecrets, *, now_s: float, changed: Iterable[int] = ()
) -> Plan:
    """Plan, and run the jobs here and now, until a plan has no more jobs. Returns all duties."""
    plan = whole = planner.plan(state, timestamp, kept, now_s=now_s, changed=changed)
    while plan.jobs:
        for job in plan.jobs:
            job.work(state)
        plan = planner.plan(state, timestamp, plan.kept, now_s=now_s, ended=[job.id for job in plan.jobs])
        whole = Plan(plan.kept, whole.duties + plan.duties, whole.jobs + plan.jobs)
    return whole


def read_count(state: State, id_: int) -> Count:
    """Read a shuffled election's board as any verifier does."""
    election = storage.require_election(state, id_)
    key, form = trustees.read_ceremony(state, election.ceremony), storage.read_paper(state, election).form
    assert key is not None
    assert form is not None
    ballots = [records.ballot_at(state, election, index).content for index in range(storage.read_log(state, id_)[0])]
    count = begin(form, TrusteeGroup(key.threshold, key.key, trustees.share_keys(state, key)), ballots)
    for upload in board.completed(state, election):
        count = count.after(upload, board.read_content(state, election, upload))
    return count


class Trustees:
    """Three trustees on one chain. Each reads its secrets from a file before every step."""

    def __init__(self, folder: Path, rules: int = GENESIS.rules) -> None:
        self.chain = Chain(replace(GENESIS, rules=rules, trustees=VALIDATORS, trustees_threshold=2, ballots_min=2))
        self._folder = folder
        source = random.Random(1)
        self.draw: group.Draw = lambda: source.randrange(group.ORDER)

    def path(self, address: bytes) -> Path:
        return self._folder / address.hex()

    def duty(self, address: bytes, height: int = -1) -> Duty | None:
        """The next duty, after the block at `height`, of a trustee that has just started and waits for its turn."""
        state, head = self.chain.state(height), self.chain.blocks[height].header
        planner, kept, now_s = Planner(address, self.draw), read_trustee_secrets(self.path(address)), 0.0
        while not (duties := plan_now(planner, state, head.timestamp, kept, now_s=now_s).duties):
            if planner.deadline_s is None:
                return None
            now_s = planner.deadline_s
        return duties[0]

    def work(self, *present: bytes) -> list[str]:
        """Run the duties of the trustees in `present` (default: all) until none is left; return the duties' texts."""
        done = []
        while duties := [(each, duty) for each in present or VALIDATORS if (duty := self.duty(each))]:
            address, duty = duties[0]
            self.carry_out(address, duty)
            done.append(duty.description)
        return done

    def carry_out(self, address: bytes, duty: Duty) -> None:
        """Store the duty's secrets, and put its transaction into a block."""
        write_trustee_secrets(self.path(address), duty.kept)
        if duty.to:
            (receipt,) = self.chain.take([self.chain.sign(TRUSTED[address], duty.to, duty.data, gas_limit=10**8)])
            assert receipt.succeeded, duty.description

    def kept(self, address: bytes) -> TrusteeSecrets:
        return read_trustee_secrets(self.path(address))

    def vote(self, id_: int, choices: list[int], weights: Sequence[int] = (), **fields: Any) -> None:
        """Create an election, cast ballots, and wait until the election has ended."""
        self.cast(id_, choices, weights, **fields)
        self.chain.now += 16
        self.chain.take()

    def cast(self, id_: int, choices: list[int], weights: Sequence[int] = (), **fields: Any) -> None:
        """Create an election that ends after ten seconds, and cast ballots. With `weights`, it has a roll.

        With `questions=(RANK,)`, each voter ranks only the chosen option.
        """
        chain = self.chain
        assert create_election(
            chain,
            id_,
            options="ab",
            kinds="secret",
            ballots_min=2,
            closes_at=chain.now + 10,
            roll=bool(weights),
            **fields,
        ).succeeded
        form = storage.read_paper(chain.state(), storage.require_election(chain.state(), id_)).form
        assert form is not None
        made = [encrypt_and_pack(form, self.draw(), one_of(choice, 2), self.draw) for choice in choices]
        if weights:
            entries = roll.pack_entries((one[:32], weight) for one, weight in zip(made, weights, strict=True))
            assert chain.send(GATEWAY, ELECTIONS, "changeRoll", id_, True, entries).succeeded
        packed = b"".join(pack_record(one[:32], word(self.draw()), 0, 2, one) for one in made)
        data = ABIS[ELECTIONS].encode_call("castBatch", id_, packed)
        (receipt,) = chain.take([chain.sign(GATEWAY, ELECTIONS, data, gas_limit=900_000_000)])
        assert receipt.succeeded

    def counts(self, id_: int) -> tuple[int, ...] | None:
        state = self.chain.state()
        return storage.read_sums(state, storage.require_election(state, id_)).marks
