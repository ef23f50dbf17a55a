"""Callers who wait for their responses must end up in one batch, also on a slow machine."""

import time
from types import SimpleNamespace
from typing import Any

from gateway.outbox.linger import RETURN_S_MAX, Linger


def test_two_alternating_groups_of_callers_become_one() -> None:
    linger, now_ms = Linger(0.005), time.time_ns() // 1_000_000
    batch: list[Any] = [SimpleNamespace(group=1, received_at_ms=now_ms - 130)] * 128
    linger.sent(128)
    linger.answered(batch, {}, last_ms=now_ms - 30, now_s=0.0)  # the other group is in flight
    assert linger.due_s(0.001, 128, in_flight=1) == RETURN_S_MAX
    linger.answered(batch, {1: range(100)}, last_ms=now_ms + 1_000, now_s=0.06)  # the first group is still calling
    assert linger.due_s(0.001, 255, in_flight=0) == 0.06 + RETURN_S_MAX
    assert linger.due_s(0.001, 256, in_flight=0) == 0.001
