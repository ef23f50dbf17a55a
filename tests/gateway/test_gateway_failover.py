"""A backend turns to a second gateway, and hears the truth. `test_gateway_agreement.py` looks for further examples."""

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from gateway.config import AnchorsConfig
from tests.support.chain.meeting import Meeting
from tests.support.gateway.network import Caller, until
from tests.support.gateway.two_gateways import WITHIN_S, Pair, two_sites

pytestmark = pytest.mark.slow

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
ROOT_A, ROOT_B = "aa" * 32, "bb" * 32


async def post_anchor(api: Caller, root: str) -> tuple[int, dict[str, Any]]:
    response = await api.post("/v1/anchor", {"batch_id": BATCH, "merkle_root": root, "product_count": 3})
    return response.status_code, response.json()


async def create(api: Caller, **fields: Any) -> None:
    election = {"election_id": 1, "title": "t", "options": ["a", "b"], "closes_at": int(time.time()) + 3600}
    assert (await api.post("/api/elections", election | fields, Prefer="wait=30")).status_code == 201


async def assert_shows_a_and_refuses_b(api: Caller) -> None:
    shown = (await api.get(f"/v1/anchor/{BATCH}")).json()
    assert (shown["status"], shown["merkle_root"], shown["error"]) == ("completed", ROOT_A, None)
    assert shown["refused"]["merkle_root"] == ROOT_B
    assert "another root" in shown["refused"]["reason"]
    for root, is_valid in ((None, True), (ROOT_A, True), (ROOT_B, False)):
        assert (await api.get(f"/v1/verify/{BATCH}", merkle_root=root)).json()["valid"] is is_valid
    assert (await api.get(f"/v1/anchor/{BATCH}/receipt")).json()["format"] == "psephos-receipt"
    assert (await api.get("/v1/anchors")).json()["anchors"] == [shown]
    assert (await api.get("/v1/anchors", status="failed")).json()["anchors"] == []
    stats = (await api.get("/v1/anchors/stats")).json()
    assert (stats["completed"], stats["failed"], stats["total"]) == (1, 0, 1)


async def test_a_refused_root_changes_nothing_that_others_read(pair: Pair) -> None:
    _, first, second = pair
    await post_anchor(first.api, ROOT_A)
    await first.catch_up()
    await second.cut_off()
    assert (await post_anchor(second.api, ROOT_B))[0] == 202
    status, conflict = await post_anchor(second.api, ROOT_A)
    assert (status, "not final" in conflict["detail"]) == (409, True), "B is not said to be anchored"
    for _start in range(2):
        await second.catch_up()
        await assert_shows_a_and_refuses_b(second.api)
        assert (await post_anchor(second.api, ROOT_B))[0] == 409
        retried = await second.api.post(f"/v1/anchor/{BATCH}/retry")
        assert (retried.status_code, retried.json()["code"]) == (409, "anchor-exists")
        assert retried.json()["standing"]["merkle_root"] == ROOT_A
        status, again = await post_anchor(second.api, ROOT_A)
        assert (status, again["status"], "background" in again["message"]) == (200, "completed", False)
        await second.cut_off()
        assert (await post_anchor(second.api, ROOT_B))[0] == 409
        assert (await second.api.get(f"/v1/anchor/{BATCH}")).json()["merkle_root"] == ROOT_A
        second.gateway.chain.facts.shrink_to(0)
        assert (await second.api.get(f"/v1/anchor/{BATCH}")).status_code == 503, "B is not shown in place of A"
        await second.stop()
        await second.start()
    assert (await first.api.get(f"/v1/anchor/{BATCH}")).json()["refused"] is None


@pytest.mark.parametrize("state", ["processing", "failed"])
async def test_the_chains_anchor_is_shown_in_place_of_one_that_waits(
    pair: Pair, state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gateway.anchors.service.OVERTAKEN_S", WITHIN_S)
    network, first, second = pair
    if state == "failed":  # validators refuse a transaction with too little gas
        await second.stop()
        await second.start(anchors=AnchorsConfig(attempts_max=1))
        pack = second.gateway.anchors.kind.pack
        monkeypatch.setattr(second.gateway.anchors.kind, "pack", lambda entries: replace(pack(entries), gas_limit=1))
    else:
        for proxy in second.proxies:
            proxy.drops_transactions = True
    await second.cut_off()
    assert (await post_anchor(second.api, ROOT_B))[0] == 202
    second.reach(3)
    await until(lambda: second.gateway.pool.reachable_count() == 3, "the probes are answered again", WITHIN_S)
    await until(lambda: state != "failed" or second.gateway.anchors.kind.failed(), "B has failed", WITHIN_S)
    assert (await second.api.get(f"/v1/anchor/{BATCH}")).json()["status"] == state
    await post_anchor(first.api, ROOT_A)
    await first.catch_up()
    assert await second.gateway.follower.wait_for(network.node.chain.head.number, WITHIN_S)
    await assert_shows_a_and_refuses_b(second.api)


async def test_a_refused_ballot_does_not_hide_the_one_that_has_its_id(pair: Pair) -> None:
    _, first, second = pair
    await create(first.api)
    counted = (await first.api.vote("ann", 0, transaction_id="t", wait=30)).json()
    await second.catch_up()
    assert (await second.api.get("/api/elections/1")).is_success
    await second.cut_off()
    assert (await second.api.vote("ann", 1, transaction_id="t", wait=0)).status_code == 202
    await second.catch_up()
    for name in ({"transaction_id": "t"}, {"record_id": counted["record_id"]}):
        shown = (await second.api.get("/api/votes/transaction-status", election_id=1, **name)).json()
        assert (shown["status"], shown["tracker"]) == ("confirmed", counted["tracker"])
        assert shown["refused"]["reason"].startswith("NULLIFIER_USED")


async def test_a_secret_vote_without_an_id_is_not_called_a_different_ballot(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, first, second):
        Meeting(network.node).make_key()
        await first.start()
        await second.start()
        await create(first.api, kinds="secret")
        assert (await first.api.vote("ann", 0, wait=30)).status_code == 200
        for site in (first, second):
            again = await site.api.vote("ann", 0, wait=30)
            assert (again.status_code, again.json()["standing"]["status"]) == (409, "confirmed")
            assert "without a transaction_id" in again.json()["detail"]
            assert "different" not in again.json()["detail"]


async def test_a_late_vote_hears_that_a_dead_gateway_may_hold_it(pair: Pair) -> None:
    _, first, second = pair

    async def results(**query: Any) -> Any:
        return (await second.api.get("/api/votes/results", election_id=1, **query)).json()

    await create(first.api)
    await first.cut_off()
    assert (await first.api.vote("ann", transaction_id="t", wait=0)).status_code == 202
    await first.stop()
    assert (await results())["waiting_for_gateways"] == []
    assert (await second.api.post("/api/elections/1/close", Prefer="wait=30")).status_code == 200
    late = await second.api.vote("ann", transaction_id="t")
    assert (late.status_code, late.json()["state"]) == (409, "delivering")
    assert "another gateway" in late.json()["detail"]
    await until(
        lambda: second.gateway.outbox.delivery.ends["callrecord", "accepted"] == 2, "it has delivered", WITHIN_S
    )
    assert (await results())["waiting_for_gateways"] == [first.address]
    await second.cut_off()
    assert (await results())["waiting_for_gateways"] is None
    await second.catch_up()
    first.reach(3)
    await first.start()
    final = await results(final="true", headers={"Prefer": "wait=30"})
    assert (final["state"], final["total"], final["waiting_for_gateways"]) == ("closed", 1, [])
    assert (await second.api.vote("ann", transaction_id="t")).json()["status"] == "confirmed"
    assert (await second.api.vote("bob")).json()["detail"] == "The election has closed."


@pytest.mark.parametrize("blank", [True, False])
async def test_a_gateway_that_has_forgotten_the_election_recognises_no_retry(pair: Pair, blank: bool) -> None:
    """With `blank`, the marks of the choice 0 are those that the choice 1 has without it."""
    _, first, second = pair
    await create(second.api, blank=blank)
    await first.catch_up()
    assert (await first.api.get("/api/elections/1")).is_success
    await first.cut_off()
    assert (await first.api.vote("ann", 0, transaction_id="t", wait=0)).status_code == 202
    await first.forget()
    await first.start()
    for choice in (0, 1):
        assert (await first.api.vote("ann", choice, transaction_id="t", wait=0)).status_code == 503


async def test_a_gateway_that_has_forgotten_its_own_election_still_refuses_a_second_vote(pair: Pair) -> None:
    _, first, _ = pair
    await create(first.api)
    assert (await first.api.vote("ann", 0, transaction_id="t", wait=30)).status_code == 200
    await first.forget()
    first.reach(0)
    await first.start()
    assert (await first.api.vote("ann", 1, transaction_id="another", wait=0)).status_code == 409
    await first.catch_up()
    assert (await first.api.vote("ann", 0, transaction_id="t")).json()["status"] == "confirmed"
