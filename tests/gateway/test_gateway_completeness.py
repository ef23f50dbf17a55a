"""An accepted vote is counted, or the result says that votes may be missing: the fourth promise of SECURITY.md.

Each seed generates a history of votes, elections and faults, and plays it with two or three real gateways on the real
contracts. Only consensus is left out: one node makes the blocks. The parts are in `tests/support/gateway/histories`:

    generator.py  the steps: who votes, what the organiser does, and what breaks
    backends.py   how votes travel: by plain HTTP, or through psephos-client and faulty proxies
    stage.py      the network, which writes down what happens
    record.py     what is written down, and so all that the oracle knows
    oracle.py     what must be true of it

Time is fake, so the machine's load does not matter, and a seed repeats its history. A failure prints that history.
For others than the usual seeds: `HISTORIES=1000:1200 pytest -m long tests/gateway/test_gateway_completeness.py`.
"""

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from chain.election.state import ElectionState
from chain.rules import rules
from gateway.elections.ballots import BallotKind
from gateway.elections.endings import read_awaited
from gateway.elections.known_loss import KnownLoss
from gateway.outbox.membership import Membership
from tests.support.cluster.processes import ROOT
from tests.support.gateway.histories import oracle
from tests.support.gateway.histories.backends import Backend, plain_http, through_client
from tests.support.gateway.histories.generator import play
from tests.support.harness.fake_time import run_on_fake_time

MANY_SEEDS = range(*map(int, os.environ.get("HISTORIES", "0:50").split(":")))


def violations(folder: Path, seed: int, backend: Backend) -> list[str]:
    history = run_on_fake_time(play(folder / str(seed), seed, backend))
    return list(oracle.violations(history))


# These take seconds, but are not marked `slow`: `make test` shall check the promise.
@pytest.mark.parametrize(("seed", "backend"), [(2, plain_http), (5, plain_http), (1, through_client)])
def test_an_accepted_vote_is_counted_or_somebody_is_told(tmp_path: Path, seed: int, backend: Backend) -> None:
    found = violations(tmp_path, seed, backend)
    assert not found, "\n".join(found)


@pytest.mark.long
@pytest.mark.parametrize("backend", [plain_http, through_client])
@pytest.mark.parametrize("seed", MANY_SEEDS)
def test_many_more_histories(tmp_path: Path, seed: int, backend: Backend) -> None:
    test_an_accepted_vote_is_counted_or_somebody_is_told(tmp_path, seed, backend)


def test_the_oracle_accepts_only_the_documented_reasons_for_a_rejection() -> None:
    section = (ROOT / "docs/reference/limits.md").read_text().partition("\n### Completeness")[2].partition("\n## ")[0]
    assert [code for code in oracle.REASONS if f"`{code}`" not in section] == []


# -- the histories find bugs by themselves. The first four were in release 1.3.0


def _every_delivery_ends(patch: pytest.MonkeyPatch, outcome: str) -> None:
    patch.setattr(
        "gateway.elections.registry.delivery_outcome",
        lambda _election, _definition, state: outcome if state is ElectionState.CLOSED else None,
    )


def a_timeout_looks_like_completion(patch: pytest.MonkeyPatch) -> str:
    _every_delivery_ends(patch, "complete")
    return "a vote is missing without a warning"


def a_gateway_overlooks_its_removal(patch: pytest.MonkeyPatch) -> str:
    patch.setattr(Membership, "_note_block", lambda *_: None)
    return "a gateway accepts a vote after it has seen its removal"


def a_removal_rejects_pending_votes(patch: pytest.MonkeyPatch) -> str:
    patch.setattr(BallotKind, "_excludes_this_gateway", lambda *_: True)
    return oracle.UNLISTED


def nobody_repeats_delivered(patch: pytest.MonkeyPatch) -> str:
    patch.setattr("gateway.elections.endings.read_awaited", lambda *given: read_awaited(*given) or [bytes(20)])
    return oracle.ENDLESS


def a_gateway_overlooks_its_loss(patch: pytest.MonkeyPatch) -> str:
    patch.setattr(KnownLoss, "affects", lambda *_: False)
    return oracle.HIDDEN


def the_grace_runs_during_a_halt(patch: pytest.MonkeyPatch) -> str:
    patch.setattr("chain.rules._VERSIONS", (rules(1), rules(2), replace(rules(3), grace_steps=0)))
    return oracle.USED_UP


def every_result_has_a_warning(patch: pytest.MonkeyPatch) -> str:
    _every_delivery_ends(patch, "timed-out")
    return "a timeout comes before the grace is over"


def votes_are_accepted_blindly(patch: pytest.MonkeyPatch) -> str:
    patch.setattr("gateway.votes.casting._require_own_election", lambda *_: None)
    return oracle.HIDDEN


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "plant",
    [
        a_timeout_looks_like_completion,
        a_gateway_overlooks_its_removal,
        a_removal_rejects_pending_votes,
        nobody_repeats_delivered,
        a_gateway_overlooks_its_loss,
        the_grace_runs_during_a_halt,
        every_result_has_a_warning,
        votes_are_accepted_blindly,
    ],
)
def test_the_histories_find_a_planted_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, plant: Callable[[pytest.MonkeyPatch], str]
) -> None:
    """`plant` returns the words with which the oracle must report its bug."""
    expected = plant(monkeypatch)
    assert any(found.startswith(expected) for seed in range(100) for found in violations(tmp_path, seed, plain_http))
