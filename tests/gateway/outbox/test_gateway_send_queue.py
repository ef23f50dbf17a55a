"""Compares `SendQueue`, which schedules resends to one validator, with a slow but simple model."""

from dataclasses import dataclass
from typing import Any

from hypothesis import example, given
from hypothesis import strategies as st

from gateway.outbox.sender import BUSY_GROWTH_MAX, RESEND_S_MAX, SendQueue

RESEND_S = 2.0


@dataclass(frozen=True)
class Signed:
    nonce: int
    hash: bytes
    raw: bytes


@dataclass(eq=False, frozen=True)
class Sent:
    transaction: Signed


class Oracle:
    """A simple model that stores the resend time of each in-flight transaction.

    A transaction is never due while it is being sent.
    """

    def __init__(self) -> None:
        self.at: dict[Sent, float] = {}
        self.interval: dict[Sent, float] = {}
        self.air: list[Sent] = []

    def due(self, now: float) -> set[Sent]:
        return {sent for sent, at in self.at.items() if at <= now and sent not in self.air}

    def answered(self, sent: Sent, now: float, pause: float | None) -> None:
        interval = self.interval.get(sent, RESEND_S)
        self.interval[sent] = min(2 * interval, RESEND_S_MAX)
        self.at[sent] = now + (interval if pause is None else pause * min(interval / RESEND_S, BUSY_GROWTH_MAX))


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("sign"), st.integers(0, 6)),
        st.tuples(st.just("final"), st.integers(0, 6)),
        st.tuples(st.just("post"), st.integers(1, 5)),
        st.tuples(st.just("answer"), st.sampled_from((None, None, 0.25))),
        st.tuples(st.just("fail"), st.none()),
        st.tuples(st.just("wait"), st.sampled_from((0.25, 1.0, 2.0, 9.0))),
    ),
    max_size=60,
)


ROUND = [("post", 1), ("answer", None), ("wait", 2.0)]


@given(STEPS)
@example([("sign", 0), *ROUND, *ROUND, ("post", 1)])  # the resend delay doubles each time
@example([("sign", 0), *[("post", 1), ("answer", 0.25), ("wait", 0.25)] * 3])  # so does the pause for a busy validator
@example([("sign", 0), *ROUND, *ROUND, ("fail", None), *ROUND, ("post", 1)])
def test_due_transactions_match_a_full_scan(steps: list[tuple[str, Any]]) -> None:
    queue: Any = SendQueue(RESEND_S)  # Any: `Sent` has only the fields that the queue reads
    oracle = Oracle()
    in_flight: dict[int, Sent] = {}
    now, signed = 100.0, 0
    for step, value in steps:
        if step in ("sign", "final") and (old := in_flight.pop(value, None)) is not None:
            queue.forget(old)
            oracle.at.pop(old, None)
        if step == "sign":
            signed += 1
            in_flight[value] = sent = Sent(Signed(value, signed.to_bytes(4, "big"), bytes(10)))
            queue.put(sent)
            oracle.at[sent] = now
        elif step == "post" and not oracle.air:
            expected = oracle.due(now)
            portion = queue.due(in_flight, now, count_max=value, bytes_max=30)
            assert len(portion) == min(len(expected), value, 3)
            assert set(portion) <= expected
            assert [sent.transaction.nonce for sent in portion] == sorted(sent.transaction.nonce for sent in portion)
            oracle.air = portion
        elif step == "answer":
            for sent in oracle.air:
                if in_flight.get(sent.transaction.nonce) is sent:
                    queue.schedule_resend((sent,), now, value)
                    oracle.answered(sent, now, value)
            oracle.air = []
        elif step == "fail":
            queue.restart(in_flight.values())
            oracle.at = dict.fromkeys(in_flight.values(), now)
            oracle.interval.clear()
            oracle.air = []
        elif step == "wait":
            now += value
        if not oracle.air:
            soonest = min(oracle.at.values(), default=now + 60)
            assert queue.next_s(now) <= max(soonest, now), "nothing is overslept"


def test_transaction_above_the_byte_limit_is_sent_alone() -> None:
    queue: Any = SendQueue(RESEND_S)  # Any: `Sent` has only the fields that the queue reads
    in_flight = {number: Sent(Signed(number, bytes([number]), bytes(100))) for number in (1, 2)}
    queue.restart(in_flight.values())
    assert queue.due(in_flight, 0, count_max=10, bytes_max=50) == [in_flight[1]]
    assert queue.due(in_flight, 0, count_max=10, bytes_max=50) == [in_flight[2]]
    assert queue.due(in_flight, 0, count_max=10, bytes_max=50) == []
