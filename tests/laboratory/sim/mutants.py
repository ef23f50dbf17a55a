"""The mutation gate: the simulator must catch each of these planted bugs within a limited number of seeds."""

import argparse
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count, islice

from rich.console import Console

from laboratory.plan import Fault, Hardware, Plan
from laboratory.sim.faults import ISOLATED_PROPOSERS, LOST_HISTORY, generate_plan, generate_quiet
from laboratory.sim.run import SeedResult, run_plan
from laboratory.workers import CORES, workers
from tests.laboratory.sim.meeting import Meeting
from tests.laboratory.sim.mutation import Change
from tests.laboratory.sim.rollback import Rollback, generate_rollback
from tests.laboratory.sim.tellers import SecretElection
from tests.search.schedules import Schedule

SEEDS_MAX = 500

AGREEMENT = "node.consensus.agreement:Agreement"
BOX = "chain.contracts.elections.ballots:_BallotBox"
ENGINE = "node.consensus.engine:Engine"
GUARD = "node.consensus.guard"
INDEX = "node.storage.recordindex:RecordIndex"
JUSTIFICATION = "node.consensus.justification"
RESUMPTION = "node.consensus.resumption"
ROLL = "chain.contracts.elections.roll"
RUNTIME = "node.runtime.loop:Runtime"
_COMMIT = "await self._disk.commit(batch.prepare_writes())"
_ANY_ROUND_CHANGE = Change(
    f"{GUARD}:_carries", "if prepared is None:", "if True:\n        return True\n    if prepared is None:"
)

MUTANTS: dict[str, tuple[Change, ...]] = {
    "the guard is not synced before a signature is sent": (
        Change(f"{RUNTIME}._step", "await self._disk.append_guard(record)", "pass"),
    ),
    "a block is not synced before it is shown": (Change(f"{RUNTIME}._finalise", _COMMIT, "pass"),),
    "a block is written in two batches": (
        Change(
            f"{RUNTIME}._finalise",
            _COMMIT,
            "writes = batch.prepare_writes()\n"
            "    first = {key: value for key, value in writes.items() if key[:1] == b'm'}\n"
            "    await self._disk.commit(first)\n"
            "    await self._disk.commit(writes)",
        ),
    ),
    "the prepared lock is forgotten": (
        Change(f"{AGREEMENT}._change_round", "if self.prepared is None:", "self.prepared = None\n    if True:"),
        _ANY_ROUND_CHANGE,
    ),
    "the prepared lock is forgotten at a restart": (
        Change(f"{AGREEMENT}.__init__", "self.prepared = guard.prepared", "self.prepared = None"),
        _ANY_ROUND_CHANGE,
    ),
    "the guard forgets everything at a restart": (
        Change(f"{GUARD}:GuardState._apply_signed", "self.signed[statement.kind] = statement", "pass"),
    ),
    "a lost guard counts as a new one": (Change(f"{GUARD}:create_records", "if lost:", "if False:"),),
    "a guard that is lost signs on without a floor": (
        Change(
            f"{ENGINE}._recover_guard", "guard.note_floor(head.header.number + 2, asked)", "guard.note_floor(0, asked)"
        ),
    ),
    "a node signs before it has heard the others": (
        Change("node.consensus.guard:Signer.active", "and self.enabled_for == validators", ""),
    ),
    "a torn tail is refused": (
        Change(f"{GUARD}:replay", "if position == 0 or _record_after", "if True or _record_after"),
    ),
    "a quorum is one too low": (
        Change("chain.finality:quorum", "return -(-2 * count // 3)", "return max(1, -(-2 * count // 3) - 1)"),
    ),
    "a COMMIT comes before a quorum of PREPAREs": (
        Change(f"{AGREEMENT}._commit", "if len(prepares) < self.committee.quorum:", "if False:"),
    ),
    "a COMMIT is counted from anyone, twice": (
        Change(
            f"{AGREEMENT}._decide",
            "for round_, block_hash in self._pool.quorums(MessageKind.COMMIT, self.committee.quorum):",
            "for round_, block_hash in self._pool.quorums(MessageKind.COMMIT, self.committee.tolerance + 1):",
        ),
    ),
    "a restart resumes in round 0": (
        Change(f"{AGREEMENT}.__init__", "guard.round if", "0 if"),
        Change(f"{GUARD}:GuardState.may_sign", "statement.round < round_change.round", "False"),
    ),
    "the arming rule is left out": (
        Change(
            f"{AGREEMENT}._timer_may_start",
            "if self.round > 0:",
            "if self.round > 0:\n        return True\n    if self.round > 0:",
        ),
    ),
    "the chain id is not signed": (Change("chain.finality:Statement.digest", "rlp.encode_int(domain.chain_id),", ""),),
    "the genesis hash is not signed": (Change("chain.finality:Statement.digest", "domain.genesis_hash,", ""),),
    "a proposal is taken from the wrong proposer": (
        Change(f"{AGREEMENT}._receive_proposal", "if sender != self.committee.proposer(statement.round):", "if False:"),
        Change(
            f"{JUSTIFICATION}:_check_fresh",
            "if block.header.miner != committee.proposer(statement.round):",
            "if False:",
        ),
    ),
    "a proposal needs no quorum of ROUND-CHANGEs": (
        Change(
            f"{JUSTIFICATION}:Committee.signers",
            "if not self.quorum <= len(statements) <= len(self.validators):",
            "if False:",
        ),
    ),
    "a prepared certificate needs no signatures": (
        Change(f"{JUSTIFICATION}:check_prepares", "committee.signers(prepares)", "pass"),
    ),
    "the lowest prepared round is proposed again": (
        Change(f"{JUSTIFICATION}:highest_prepared", "highest = max(", "highest = min("),
    ),
    "a block may ignore what was prepared": (
        Change(f"{JUSTIFICATION}:check_proposal", "if not claims:", "if True:"),
        Change(f"{AGREEMENT}._start_proposing", "if not claims:", "if True:"),
    ),
    "certificates of fetched blocks are not checked": (
        Change("node.consensus.sync:Syncer.next_to_apply", "verify_certificate(", "(lambda *_: None)("),
    ),
    "a timestamp from a fast clock stalls the chain": (
        Change(
            f"{RUNTIME}._validate",
            "max(self._ledger.head.timestamp, self._time_s() + self._clock_drift_max_s)",
            "self._time_s() + self._clock_drift_max_s",
        ),
    ),
    "work is forgotten after a block": (
        Change("node.mempool.pool:Mempool.has_work", "return any(", "return False and any("),
    ),
    "a nullifier may be used twice": (Change(f"{BOX}.put", "stored = new.get(key) or record(key)", "stored = None"),),
    "a nonce may be used twice": (
        Change("chain.processing:run_transaction", "if transaction.nonce != nonce:", "if transaction.nonce > nonce:"),
        Change("node.mempool.pool:Mempool._advance", "if sender is None or nonce <= sender.nonce:", "if True:"),
        Change("node.mempool.pool:_take_turns", "if next_nonce(address) == sender.nonce", "if True"),
    ),
    "the index is not told of new ballots": (
        Change("node.storage.ledger:Ledger.advance", "self._index.add(block.number)", "pass"),
    ),
    "what is in no run of the index is forgotten at a restart": (
        Change(f"{INDEX}.__init__", "self._stored_ids(self._spans)", "()"),
    ),
    "a run of the index is not written": (Change(f"{INDEX}.pack", "writes |= self._run()", "pass"),),
    "a run whose filter is not there yet is not searched": (
        Change(f"{INDEX}.get", "key in group.filter or group.unfiltered_count", "key in group.filter"),
    ),
    "runs of the index are made anew after a restart": (
        Change(f"{INDEX}.__init__", 'int.from_bytes(database.get(_STATE) or b"", "big")', "0"),
    ),
    "the block behind a run of the index is forgotten at a restart": (
        Change(f"{INDEX}.pack", "_spans_key(self._runs + is_run_due)", "_spans_key(self._runs + 1000 * is_run_due)"),
    ),
    "runs of the index are longer on a node that was started again": (
        Change(f"{INDEX}.__init__", "self._groups = [", "self._run_keys += self._runs > 0; self._groups = ["),
    ),
    "a change of the set is ignored": (
        Change(
            "node.storage.ledger:Ledger.advance",
            "self._choose_next(executed.next_validators)",
            "self._choose_next(self.next_validators)",
        ),
    ),
    "the set in force is not noted in the state": (
        Change("chain.contracts.registry:begin_block", "members.begin_block(block.state)", "pass"),
    ),
    "half of the validators decide a change": (
        Change(
            "chain.contracts.proposals:votes_needed", "// 2 + 1", "// 2 + (len(members.next_validators(state)) == 1)"
        ),
    ),
    "the removed may still vote": (
        Change(
            "chain.contracts.validators:_require_validator",
            "if not members.is_validator(call.block.state, call.sender):",
            "if False:",
        ),
        Change("chain.contracts.proposals:is_vote_valid", "voter.member and", ""),
    ),
    "messages of heights to come are kept of validators alone": (
        Change(
            f"{ENGINE}._keep_future",
            "if height <= self.height + self._policy.future_heights_max:",
            "if sender in self._head.validators and height <= self.height + self._policy.future_heights_max:",
        ),
    ),
    "nobody begins the rounds after an override": (
        Change(
            f"{AGREEMENT}.resume",
            "if self.round > 0 and all(statement.round < self.round for statement in guard.signed.values()):",
            "if False:",
        ),
    ),
    "an override lets old claims bind": (
        Change(f"{JUSTIFICATION}:check_block", "if override is not None and", "if False and"),
    ),
    "the guard keeps what an override gave up": (
        Change(f"{ENGINE}._begin_override", "if guard is not None and override is not None:", "if False:"),
    ),
    "the guard is not synced when it is opened": (
        Change("laboratory.sim.node:SimProcess._open_guard", "    storage.sync()\n", ""),
    ),
    "acknowledged at the mempool": (
        Change(
            "laboratory.sim.client:Client._submit",
            "process.submit([sent.transaction.raw], self._answered)",
            "[self._checker.acknowledge(each.nullifier, each.content) for each in sent.ballots]",
        ),
    ),
    "a nonce that is used up counts as success": (
        Change("laboratory.sim.client:Client._look", "process.ledger.locate(sent.transaction.hash) is None", "False"),
        Change("laboratory.sim.client:Client._acknowledge", "standing.content == ballot.content", "True"),
    ),
}

SECRET: dict[str, tuple[Change, ...]] = {  # catching these bugs requires a run with a secret election
    "proofs of secret ballots are not checked": (
        Change("chain.contracts.elections.proofs:check_ballots", "election.faults(ballots)", "{}"),
    ),
    "a copied ballot counts under another nullifier": (
        Change(f"{BOX}._marks", "self.paper.signer(content) != nullifier", "False"),
    ),
    "a trustee opens sums before the end": (
        Change(
            "node.trustee.planner:Planner._ready",
            "counting.may_decrypt(state, election, timestamp)",
            "storage.read_turnout(state, election).voters >= election.ballots_min",
        ),
    ),
    "a shuffle counts without its proof": (
        Change(
            "chain.secret.board:shuffled_tally", "check_shuffle(form, row, made := next(left))", "made = next(left)"
        ),
    ),
    "one trustee shuffles twice": (
        Change("chain.secret.board:Count.needs", "all(upload.trustee != trustee for upload in same_kind)", "True"),
    ),
    "a trustee waits for ever for those before it": (
        Change(
            "node.trustee.shuffler:Shuffler._in_turn", "at_s <= now_s else Next(at_s=at_s)", "before <= 0 else Next()"
        ),
    ),
    "a trustee erases its share with what made it": (
        Change("node.trustee.duties:_forget", "if number > over or is_needed(number)", "if number > over"),
    ),
}
MEETING: dict[str, tuple[Change, ...]] = {  # catching these bugs requires a run with `tests.laboratory.sim.meeting`
    "an earlier ballot replaces a later one": (Change(f"{BOX}._replace", "cast_at <= before.cast_at", "False"),),
    "a replaced ballot stays in the sums": (
        Change(f"{BOX}._replace", "self._terms.append((before.marks, -weight))", "pass"),
    ),
    "a retry brings a replaced ballot back": (Change(f"{BOX}._replace", "if any(seen):", "if False:"),),
    "a superseded ballot is not remembered": (
        Change(f"{BOX}._replace", "voters.mark_seen(", "(before and cast_at <= before.cast_at) or voters.mark_seen("),
    ),
    "a ballot from a fast clock is not deferred": (Change(f"{BOX}._replace", "return Outcome.DEFERRED", "pass"),),
    "a deferred ballot counts as seen": (
        Change(f"{BOX}._replace", "return Outcome.DEFERRED", "return voters.mark_seen(nullifier, names) or 8"),
    ),
    "every voter has the weight 1": (
        Change(f"{ROLL}:weight_of", "else listing.weight", "else min(listing.weight, 1)"),
    ),
    "a revoked voter can vote": (Change(f"{ROLL}:weight_of", "0 if listing.revoked else ", ""),),
    "a voter who has voted can be revoked": (
        Change(f"{ROLL}:_is_change", 'raise ABI.revert("VoterHasVoted", place)', "pass"),
    ),
    "a restart indexes the voters of a log with second ballots": (
        Change("chain.contracts.flatlog:stored_ids", "get(key(log, _UNINDEXED))", "False"),
    ),
}
ROLLBACK: dict[str, tuple[Change, ...]] = {  # catching these bugs requires a run with `tests.laboratory.sim.rollback`
    "a resumed guard goes on without an absent validator": (
        Change(
            f"{RESUMPTION}:_wait_for_head",
            "if waits_for_all",
            "if waits_for_all and not any(report.may_sign for report in reports)",
        ),
    ),
    "a fork is not named": (Change(f"{RUNTIME}._receive_blocks", "self._listener.on_fork(parting.fork)", "pass"),),
    "a fork is named with a block that nobody sealed": (
        Change("node.runtime.fork_detection:PeerChains._prove", "theirs.hash,", "theirs.state_root,"),
    ),
}
RESTORED: dict[str, tuple[Change, ...]] = {  # catching these bugs requires a restore beside a Byzantine validator
    "one STATUS sets the round of a resumed guard": (
        Change(f"{RESUMPTION}:_weigh_rounds", "credible + ROUNDS_NEAR", "ROUND_MAX"),
    ),
    "quoted ROUND-CHANGEs of a lost history set the round": (
        Change(f"{AGREEMENT}._receive_proposal", "if self._trusts_quotes():", "if True:"),
    ),
}
LOCK: dict[str, tuple[Change, ...]] = {  # catching these bugs requires `tests.search.schedules`
    "PREPAREs of any round open the lock": (
        Change(f"{AGREEMENT}._is_locked_against", " or self._now.prepared_round <= self.prepared.round", ""),
    ),
    "the lock is not obeyed after a restart": (
        Change(f"{AGREEMENT}.__init__", "= guard.prepared", "= guard.prepared; self._has_locks &= not self.prepared"),
    ),
}
TIMERS: dict[str, tuple[Change, ...]] = {  # catching these bugs requires a long, quiet run
    "every failed round doubles the timeout": (
        Change(
            "node.consensus.timing:RoundTiming._are_too_many",
            "    return ",
            "    return proposers is not self._failing or ",
        ),
        Change("node.consensus.timing:RoundTiming.note_failure", "if is_proven", "if True"),
    ),
    "fast links get the allowance of slow ones": (
        Change(f"{RUNTIME}._lags", "if self.quorum_link.is_low_bandwidth:", "if True:"),
    ),
}
MUTANTS |= SECRET | MEETING | ROLLBACK | RESTORED | LOCK | TIMERS


# The fault or lie that exposes each of these mutants. Seeds without it are skipped, because they rarely catch the bug.
NEEDS = {
    "an override lets old claims bind": "quorum-lost",
    "a lost guard counts as a new one": "lose-guard",
    "a guard that is lost signs on without a floor": "lose-guard",
    "a prepared certificate needs no signatures": "bad-justification",
    "the lowest prepared round is proposed again": ISOLATED_PROPOSERS,
    "certificates of fetched blocks are not checked": "bad-blocks",
    "messages of heights to come are kept of validators alone": "set-change",
    "a node signs before it has heard the others": "stale-guard",
    **dict.fromkeys(RESTORED, LOST_HISTORY),
}
# Generated plans very rarely expose these mutants, so each has a plan of its own, which is played with many seeds.
PLANS = {
    # During a long split, one validator's timers run it far ahead. Afterwards, the quorum needs that validator.
    "the arming rule is left out": Plan(
        duration_s=600,
        rate=0.01,
        faults=[Fault("shatter")],
        liars={"validator-4": "only-round-changes"},
        machines={"validator-1": Hardware(clock_rate=2)},
    ),
    # All clocks are ahead, and are set right when the faults end.
    "a timestamp from a fast clock stalls the chain": Plan(
        duration_s=1, machines=dict.fromkeys(Plan().nodes, Hardware(skew_s=40))
    ),
}


@dataclass(frozen=True)
class HuntResult:
    """The outcome for one mutant. `caught` is the result of the first run that failed, or None if all runs passed."""

    mutant: str
    caught: SeedResult | None
    seeds: int


def hunt(mutant: str, seeds_max: int = SEEDS_MAX) -> HuntResult:
    """Plant the bug permanently in this process, and run seeds until one fails."""
    for change in MUTANTS[mutant]:
        change.apply()
    for played, result in enumerate(islice(_runs(mutant), seeds_max), 1):
        if result.invariant:
            return HuntResult(mutant, result, played)
    return HuntResult(mutant, None, seeds_max)


def _runs(mutant: str) -> Iterator[SeedResult]:
    """The results, seed by seed, of those runs that can catch this mutant."""
    if mutant in LOCK:
        return (SeedResult(seed, 4, Schedule(seed).play(), "", 0, 0, 0) for seed in count())
    if mutant in PLANS:
        return (run_plan(replace(PLANS[mutant], seed=seed)) for seed in count())
    if mutant in TIMERS:
        return (run_plan(generate_quiet(seed)) for seed in count())
    needed = NEEDS.get(mutant)
    draw: Callable[[int], Plan] = generate_rollback if mutant in ROLLBACK else generate_plan
    plans = (plan for plan in map(draw, count()) if not needed or needed in plan.kinds)
    guest = SecretElection if mutant in SECRET else Meeting if mutant in MEETING else None
    return (run_plan(plan, Rollback if mutant in ROLLBACK else guest) for plan in plans)


def _hunt_job(job: tuple[str, int]) -> HuntResult:
    return hunt(*job)


def main(names: Sequence[str] = (), seeds_max: int = SEEDS_MAX) -> int:
    """Test each mutant in a separate process, and print the results. Return 1 if any mutant survives, else 0."""
    console = Console()
    jobs = [(name, seeds_max) for name in MUTANTS if not names or any(each in name for each in names)]
    survivors = 0
    with workers(CORES, tasks_each=1) as pool:
        for verdict in pool.imap_unordered(_hunt_job, jobs, chunksize=1):
            caught = verdict.caught
            survivors += caught is None
            how = "SURVIVED" if caught is None else f"seed {caught.seed:3}  {caught.invariant}"
            console.print(f"{verdict.mutant:50} {how}", markup=False, highlight=False, soft_wrap=True)
    console.print(f"{len(jobs) - survivors} of {len(jobs)} planted bugs caught within {seeds_max} seeds each")
    return 1 if survivors else 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.laboratory.sim.mutants", description=__doc__)
    parser.add_argument("names", nargs="*", help="only mutants whose name contains one of these")
    parser.add_argument("--seeds", type=int, default=SEEDS_MAX, help=f"at most so many each (default: {SEEDS_MAX})")
    chosen = parser.parse_args()
    try:
        raise SystemExit(main(chosen.names, chosen.seeds))
    except KeyboardInterrupt:
        raise SystemExit(130) from None
