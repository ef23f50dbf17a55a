"""If voters may vote again, the last ballot counts: with retries, outages, two gateways and wrong clocks."""

import shutil
import time
from typing import Any

import pytest

from gateway.elections import ballots
from gateway.service import Gateway
from tests.support.chain.meeting import Meeting
from tests.support.gateway.meetings import answer, create, final_results, results
from tests.support.gateway.network import Caller, Network, until
from tests.support.node.lone_node import BOB, GATEWAY_KEY

BOTH = ["0x" + key.address.hex() for key in (GATEWAY_KEY, BOB)]


async def choose(api: Caller, option: int, name: str, voter: str = "ann", wait: float = 20) -> dict[str, Any]:
    return dict((await answer(api, voter, [[option], []], name, wait=wait)).json())


def marked(shown: dict[str, Any]) -> tuple[str, bool, bool]:
    return shown["status"], shown.get("repeated", False), shown.get("superseded", False)


async def board(api: Caller) -> list[int]:
    return [one["count"] for one in (await results(api))["results"]]


def shift_clock(gateway: Gateway, monkeypatch: pytest.MonkeyPatch, by_s: float) -> None:
    monkeypatch.setattr(gateway.follower, "now_s", lambda: time.time() + by_s)


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_no_retry_brings_a_replaced_ballot_back(network: Network, kinds: str) -> None:
    trustees = Meeting(network.node)
    trustees.make_key()
    async with network.gateway("one") as (_, api), network.gateway("two", key=BOB) as (_, other):
        await create(api, kinds=kinds, revote=True, registrars=BOTH)
        unnamed = await answer(api, "ann", [[0], []])
        assert (unnamed.status_code, "transaction_id" in unnamed.text) == (422, True)
        first = await choose(api, 0, "first")
        assert marked(first) == ("confirmed", False, False)
        assert marked(await choose(api, 0, "first")) == ("confirmed", True, False)
        second = await choose(other, 1, "second")
        for where in (api, other):  # one knows only the first ballot, and the other only the second
            retry = await choose(where, 0, "first")
            assert (marked(retry), retry["tracker"]) == (("confirmed", True, True), first["tracker"])
            status = await where.get("/api/votes/transaction-status", election_id=1, transaction_id="first")
            assert marked(status.json()) == ("confirmed", False, True)
        assert (await choose(api, 2, "second", "bob"))["code"] == "record-id-taken"
        for voter in "abcd":
            await choose(api, 2, voter, voter)
        shown = await final_results(api, trustees)
        assert ([one["count"] for one in shown["results"]], shown["total"]) == ([0, 1, 4], 5)
    async with network.gateway("new") as (_, api):
        assert marked(await choose(api, 0, "first")) == ("confirmed", True, True)
        late = await choose(api, 1, "second")
        assert (marked(late), late["tracker"]) == (("confirmed", True, False), second["tracker"])
        assert (await choose(api, 2, "third"))["code"] == "election-not-open"


async def test_ballots_of_one_voter_keep_their_order_in_a_batch(network: Network) -> None:
    async with network.gateway() as (_, api):
        await create(api, revote=True, kinds="sealed")
        votes = [{"election_id": 1, "voter_id": "ann", "encrypted_vote": text} for text in ("x", "y", "z", "x")]
        rows = (await api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=20")).json()["results"]
        assert list(map(marked, rows)) == [
            ("confirmed", False, True),
            ("confirmed", False, True),
            ("confirmed", False, False),
            ("repeated", True, True),
        ]
        shown = await results(api)
        assert (len({row["tracker"] for row in rows}), shown["total"]) == (3, 1)
        assert [(one["winners"], one["tied"], one["passed"]) for one in shown["questions"]] == [([], [], None)] * 2


@pytest.mark.slow
async def test_pending_ballots_survive_restarts_a_clock_set_back_and_a_replayed_journal(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = network.folder / "gateway"
    async with network.gateway() as (_, api):
        await create(api, revote=True)
        network.kill_all()
        assert [(await choose(api, n, f"t{n}", wait=0))["status"] for n in (0, 1)] == ["pending"] * 2
    shutil.copytree(folder, network.folder / "backup")
    async with network.gateway() as (gateway, api):
        shift_clock(gateway, monkeypatch, -600)
        await choose(api, 2, "t2", wait=0)
        assert marked(await choose(api, 0, "t0", wait=0)) == ("pending", True, True)
        assert gateway.elections.pending_ballots(1) == 3
        network.revive_all()
        await until(lambda: not gateway.outbox.pending_count, "all are delivered")
        assert await board(api) == [0, 0, 1]
    async with network.gateway("backup") as (gateway, api):
        await until(lambda: not gateway.outbox.pending_count, "the old journal is replayed")
        assert (await board(api), marked(await choose(api, 1, "t1"))) == ([0, 0, 1], ("confirmed", True, True))


async def test_overtaken_ballot_is_superseded_and_the_next_one_counts(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway("one") as (_, api), network.gateway("slow", key=BOB) as (slow, slow_api):
        await create(api, revote=True, registrars=BOTH)
        shift_clock(slow, monkeypatch, -600)
        await choose(api, 0, "first")
        lost = await choose(slow_api, 1, "second")
        assert (marked(lost), lost["ballot_index"]) == (("confirmed", False, True), None)
        receipt = await slow_api.get("/api/votes/receipt", election_id=1, transaction_id="second")
        assert (receipt.status_code, await board(slow_api)) == (404, [1, 0, 0])
        assert marked(await choose(slow_api, 2, "third")) == ("confirmed", False, False)
        assert await board(slow_api) == [0, 0, 1]


async def test_deferred_ballot_is_sent_again_and_holds_up_nobody(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ballots, "DEFERRED_S_MAX", 0.2)
    async with network.gateway() as (gateway, api):
        await create(api, revote=True)
        shift_clock(gateway, monkeypatch, 600)
        await choose(api, 0, "early", wait=0)
        shift_clock(gateway, monkeypatch, 0)
        assert (await choose(api, 1, "other", "bob"))["status"] == "confirmed"
        assert (await board(api), gateway.elections.pending_ballots(1)) == ([0, 1, 0], 1)
        network.node.mine(int(time.time()) + 600)
        assert (await choose(api, 0, "early"))["status"] == "confirmed"
        assert await board(api) == [1, 1, 0]
