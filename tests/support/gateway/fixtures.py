"""Fixtures for gateway tests: a network of validators, and a view of the fast lane."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from chain.domain import Domain
from chain.rules import NEWEST
from gateway.api.fast_records import FastRecords
from gateway.elections import registry
from gateway.votes import casting
from tests.support.gateway.network import Network
from tests.support.gateway.two_gateways import Pair, two_sites
from tests.support.node.peers import DOMAIN


@pytest.fixture
async def network(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Network]:
    """Validators with a chain, and a way to start gateways in front of them. A parameter sets the version of rules."""
    async with httpx.AsyncClient(trust_env=False, timeout=60, verify=False) as client:  # loads no certificates
        one = Network(tmp_path, client, rules=getattr(request, "param", NEWEST))
        await one.start()
        yield one
        await one.stop()


@pytest.fixture
async def pair(tmp_path: Path) -> AsyncIterator[Pair]:
    """A network, and two gateways that run in front of it."""
    async with two_sites(tmp_path) as (network, first, second):
        await first.start()
        await second.start()
        yield network, first, second


@pytest.fixture
def fast_lane(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The voters whose votes were taken in the fast lane, that is, without the router."""
    voters: list[str] = []
    take = FastRecords.take

    def noted(self: FastRecords, raw: bytes, headers: Any) -> Any:
        taken = take(self, raw, headers)
        if taken is not None:
            voters.append(str(json.loads(raw)["voter_id"]))
        return taken

    monkeypatch.setattr(FastRecords, "take", noted)
    monkeypatch.setattr(registry, "STALE_S", 60.0)  # votes skip the fast lane if the cached election is stale
    monkeypatch.setattr(casting, "CREATE_S", 30.0)  # the first vote fills the caches only if it does not time out
    return voters


@pytest.fixture
def blind_acceptance(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gateways accept votes for elections that they have never read, as before release 2.0.

    This is for tests of the ballots that the journals of those releases may still hold.
    """
    monkeypatch.setattr(casting, "_require_own_election", lambda *_: None)


@pytest.fixture
def patient_anchor_lookups(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests that expect 200 or 409 for an anchor that only the chain has.

    A gateway gives the validators 30 ms to report such an anchor, and then answers 202. A busy machine misses that.
    """
    monkeypatch.setattr("gateway.api.anchors.LOOK_UP_S", 30.0)


@pytest.fixture
def domain() -> Domain:
    return DOMAIN
