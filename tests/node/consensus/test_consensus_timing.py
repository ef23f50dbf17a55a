"""The learned and the measured timeout follow real slowness, and nothing that an attacker can forge."""

from hypothesis import given
from hypothesis import strategies as st

from chain.finality import tolerance
from node.consensus.events import LinksMeasured, Policy
from node.consensus.link_quality import Link
from node.consensus.timing import RoundTiming, backoff_ms

POLICY = Policy()
VALIDATORS = (b"A", b"B", b"C", b"D")


def fail(timing: RoundTiming, rounds: range, present: tuple[bytes, ...] = VALIDATORS) -> None:
    for round_ in rounds:
        timeout_ms = max(backoff_ms(POLICY, round_), timing.needed_ms())
        timing.note_failure(VALIDATORS[round_ % 4], round_, timeout_ms, set(present), now_ms=0)


def new_timing() -> RoundTiming:
    timing = RoundTiming(POLICY)
    timing.begin_height(VALIDATORS)
    return timing


@given(st.integers(4, 10), st.lists(st.tuples(st.integers(0, 9), st.integers(0, 3))))
def test_any_failures_of_round_0_and_of_byzantine_proposers_teach_at_most_2_s(
    count: int, turns: list[tuple[int, int]]
) -> None:
    validators = [bytes([number]) for number in range(count)]
    timing = RoundTiming(POLICY)
    timing.begin_height(validators)
    for number, round_ in turns:
        proposer = validators[number % (tolerance(count) if round_ else count)]
        timing.note_failure(proposer, round_, 8_000, set(validators), now_ms=0)
        assert timing.needed_ms() <= 2_000


def test_the_example_in_the_docstring() -> None:
    timing = RoundTiming(POLICY)
    seen = []
    for height, took_ms in ((8, 3_000), (9, 3_000), (10, 3_000), (11, 20)):
        timing.begin_height(VALIDATORS)
        round_ = 0
        while (timeout_ms := max(backoff_ms(POLICY, round_), timing.needed_ms())) < took_ms:
            timing.note_failure(VALIDATORS[(height + round_) % 4], round_, timeout_ms, set(VALIDATORS), now_ms=0)
            round_ += 1
        timing.note_success(VALIDATORS[(height + round_) % 4], took_ms, took_ms, now_ms=0)
        seen.append((round_, timing.needed_ms()))
    assert seen == [(2, 2_000), (2, 4_000), (0, 4_000), (0, 2_000)]


def test_a_quick_round_halves_the_timeout_and_after_a_minute_restores_the_base() -> None:
    timing = new_timing()
    fail(timing, range(8))
    for now_ms, timeout_ms in ((59_000, 128_000), (60_000, 1_000)):
        timing.note_success(b"A", 20, 20, now_ms=now_ms)
        assert timing.needed_ms() == timeout_ms


def test_a_returning_validator_cuts_the_timeout_back_once_per_height() -> None:
    timing = new_timing()
    for _ in range(2):
        fail(timing, range(8), VALIDATORS[:3])
        timing.note_message(b"A")
        assert timing.needed_ms() > 8_000, "this one was never away"
        timing.note_message(b"D")
        assert timing.needed_ms() == 8_000
        fail(timing, range(8, 12), VALIDATORS[:3])
        timing.note_message(b"D")
        assert timing.needed_ms() > 8_000
        timing.begin_height(VALIDATORS)


def test_one_slow_transfer_justifies_at_most_2_s() -> None:
    timing = new_timing()
    for saturated_ms, timeout_ms in ((300, 2_000), (3_000, 40_000)):
        timing.measured = LinksMeasured(Link(0, 50_000, saturated_ms), pending_bytes=1_000_000)
        assert timing.needed_ms() == timeout_ms


def test_a_returning_validator_also_ends_the_assumption_of_slow_links() -> None:
    """While D is down, a Byzantine validator lets the largest block be prepared, and fails two rounds."""
    timing = new_timing()
    fail(timing, range(2), VALIDATORS[:3])
    assert timing.needed_ms(8 << 20) > 260_000
    timing.note_message(b"D")
    assert timing.needed_ms(8 << 20) == 2_000
