"""Runs the client's rules on a fake clock, against gateways whose responses a test writes down."""

import json
import random
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from psephos_client import calls
from psephos_client.pool import Gateway, NoResponse, Pause, Pool, Response, Send, SendAlone, Share, Steps

DEAD, LOST, PAUSED = NoResponse("refused", False), NoResponse("reset", True), NoResponse("silent", True)
VOTE = ("voter-17", 42, "Ada", "vote-of-voter-17")
ANCHOR = ("batch", "0x" + "AB" * 32, 3)
RANDOM_KEY: Any = {"election_id": 1, "voter_key": "random"}


def ok(status: str = "confirmed", **fields: object) -> Response:
    """A response with the fields that mark it as a gateway's, for any route."""
    marks = {"election_id": 42, "merkle_root": "", "product_count": 0, "algorithm": "", "progress_url": "/job"}
    return Response(200, json.dumps({"status": status, **marks, **fields}).encode())


def problem(status: int, code: str, retry_after_s: float = 0, **fields: object) -> Response:
    document = {"status": status, "code": code, "detail": "No.", **fields}
    return Response(status, json.dumps(document).encode(), retry_after_s)


class Sent(NamedTuple):
    at_s: float
    to: str
    step: Send


class World:
    """Gateways `a` and `b`. Each gives its results in turn, and repeats the last. A result may be a function."""

    def __init__(self, *, delay_s: float = 0.01, **results: list[Any]) -> None:
        self.now_s, self.results, self.delay_s = 0.0, results, delay_s
        self.sent: list[Sent] = []  # without the requests for `/ready`
        self.levels = dict.fromkeys(results, 1)  # what `/ready` says; without one, a proxy hides that route
        self.checks = 0  # of `/ready`
        self.pool = Pool(list(map(Gateway, results)), 60, lambda: self.now_s, random.Random(1).random)

    def run(self, call: Callable[..., Steps[Any]], *given: object, **named: object) -> Any:
        steps = call(self.pool, *given, **named)
        result: object = None
        while len(self.sent) < 5_000:
            try:
                step = steps.send(result)
            except StopIteration as end:
                return end.value
            if isinstance(step, Pause):
                self.now_s += step.seconds
            elif isinstance(step, Share):
                result = SendAlone(may_be_kept=False)
            else:
                result = self._send(step)
        pytest.fail("the call does not end")

    def _send(self, step: Send) -> Any:
        if step.request.path == "/ready":
            self.checks += 1
            level = self.levels.get(step.gateway.url)
            return ok(ready=True, level=level) if level else Response(404, b"")
        self.sent.append(Sent(self.now_s, step.gateway.url, step))
        results = self.results[step.gateway.url]
        result = results.pop(0) if len(results) > 1 else results[0]
        if result is PAUSED or self.delay_s > step.idle_timeout_s:
            self.now_s += step.idle_timeout_s
            return PAUSED
        self.now_s += self.delay_s
        result = result(step.request) if callable(result) else result  # a function may take time
        end_s = self.sent[-1].at_s + step.idle_timeout_s
        if self.now_s > end_s:
            self.now_s = end_s
            return PAUSED
        return result

    def vote(self, **named: object) -> Any:
        return self.run(calls.submit_choice, *VOTE, **named)

    @property
    def posts(self) -> str:
        return "".join(one.to for one in self.sent if one.step.request.method == "POST")


def batches(outcome_of: Callable[[dict[str, Any]], dict[str, Any]]) -> Callable[[Any], Response]:
    def respond(request: Any) -> Response:
        votes = json.loads(request.body)["votes"]
        assert len(votes) <= 1_000
        assert len(request.body) <= 1 << 17
        same = {"election_id": 42, "reason": ""}
        results = [{"transaction_id": one["transaction_id"], **same, **outcome_of(one)} for one in votes]
        return ok(results=results, summary={"confirmed": 0, "rejected": 0})

    return respond
