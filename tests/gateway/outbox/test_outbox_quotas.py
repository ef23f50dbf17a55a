"""Compares the outbox's running totals and quotas with a recount of its pending entries."""

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from gateway.config import BatchConfig
from gateway.elections.ballots import BallotKind
from gateway.outbox.entry import Entry
from gateway.outbox.outbox import CALLER_SHARE, GROUP_SHARE
from tests.support.gateway.records import NOTHING, idle_outbox, make_ballot

CHARGE = 1_000  # the least charge of an entry; these ballots are smaller
SENDERS = st.tuples(st.integers(1, 2), st.sampled_from(["", "ann", "bob"]))  # (election, caller)


@given(st.lists(SENDERS, max_size=30), st.integers(0, 40), st.randoms())
def test_quotas_match_a_recount_and_leave_no_totals_behind(
    senders: list[tuple[int, str]], spare: int, dice: Random
) -> None:
    room = max(len(senders) + spare, 1)
    outbox = idle_outbox()
    outbox._bytes_max, outbox._charge_min = room * CHARGE, CHARGE
    ballots = outbox.register(BallotKind(NOTHING, NOTHING, NOTHING, BatchConfig()))
    pending = {Entry(ballots, make_ballot(n, election=one[0]), n, one[1]): one for n, one in enumerate(senders)}
    for entry in pending:
        outbox._insert(entry)
    for leaving in dice.sample(list(pending), len(pending)):
        free = room - len(pending)
        for entry, (election, caller) in pending.items():
            of_election = sum(other == election for other, _ in pending.values())
            of_caller = sum(other == caller for _, other in pending.values()) if caller else 0
            assert ballots.pending_in(election) == of_election
            assert outbox._exceeds_quota(entry) == (of_election > GROUP_SHARE * free or of_caller > CALLER_SHARE * free)
        (outbox._on_lost if dice.random() < 0.5 else outbox._on_ended)([leaving])
        del pending[leaving]
    assert (outbox.charged_bytes, outbox._by_caller, ballots.charged_bytes, ballots.pending_counts) == (0, {}, {}, {})
