"""If an election closes without a gateway's word, every result says so, and the operators are told in time."""

import asyncio
import json
import re
import time
from pathlib import Path
from typing import Any

import pytest

from chain.contracts import members
from gateway.messages.timestamps import format_time
from light.checking.records import election_call
from light.following.pool import NoValidator
from serving.disk.keyfiles import store_key
from tests.support.cluster.organiser import in_process
from tests.support.gateway.network import Network, until
from tests.support.gateway.two_gateways import WITHIN_S, Pair, Site, metrics
from tests.support.node.lone_node import ALICE, VALIDATOR_KEYS

pytestmark = pytest.mark.slow

GRACE_S = 3600
WARNING = "votes may be missing"


async def create(site: Site, **fields: Any) -> None:
    election = {"election_id": 1, "title": "t", "options": ["a", "b"], "delivery_grace_s": GRACE_S} | fields
    assert (await site.api.post("/api/elections", election, Prefer="wait=30")).status_code == 201


async def close(site: Site) -> None:
    """Close the election, and wait until this gateway has said `delivered`."""
    assert (await site.api.post("/api/elections/1/close", Prefer="wait=30")).status_code == 200
    async with asyncio.timeout(WITHIN_S):
        while site.address in (await results(site))["waiting_for_gateways"]:  # noqa: ASYNC110 - as a caller would
            await asyncio.sleep(0.05)


async def pass_time(network: Network, site: Site, seconds: int) -> None:
    network.node.mine(int(time.time()) + seconds)
    await site.catch_up()


async def results(site: Site) -> Any:
    return (await site.api.get("/api/votes/results", election_id=1)).json()


async def delivery(site: Site) -> tuple[str | None, list[str] | None]:
    shown = await results(site)
    return shown["delivery"], shown["undelivered_gateways"]


async def command(*arguments: str, code: int = 0) -> str:
    return await asyncio.to_thread(in_process, None, *arguments, code=code)


async def strand_votes(first: Site, second: Site) -> None:
    """One vote counts. `first` accepts 20 more without a quorum and stops, and then the election is closed."""
    await create(first)
    assert (await first.api.vote("early", wait=30)).status_code == 200
    await first.cut_off()
    for voter in range(20):
        assert (await first.api.vote(str(voter), 1, wait=0)).status_code == 202
    await first.stop()
    await close(second)


async def test_a_result_without_a_stopped_gateways_votes_says_so_everywhere(pair: Pair, tmp_path: Path) -> None:
    network, first, second = pair
    await strand_votes(first, second)
    assert await delivery(second) == (None, [])
    for step in range(1, 5):
        call = network.node.call_contract(ALICE, "Elections", "countDown", 1)
        network.node.include(call, timestamp=int(time.time()) + step * GRACE_S)
    await second.catch_up()
    first.reach(3)
    await first.start()
    await first.catch_up()
    for site in (first, second):
        shown = await results(site)
        assert (shown["total"], shown["verified"], shown["waiting_for_gateways"]) == (1, True, [])
        assert await delivery(site) == ("timed-out", [first.address])
    assert 'rejected_ballots_total{reason="election-closed"} 20.0' in await metrics(first)
    await first.stop()
    assert "election 1: 20 ballots were rejected" in await command("journal", "verify", str(tmp_path / first.name))

    recount = (await second.api.post("/api/votes/verify-blockchain?election_id=1", Prefer="wait=30")).json()
    assert (recount["valid"], recount["delivery"]) == (True, "timed-out")
    sheet = await command("election", "results", "1", "--gateway", second.api.url)
    assert first.address in sheet
    assert WARNING in sheet.partition("winner")[2]
    record = tmp_path / "record"
    record.write_bytes((await second.api.get("/api/elections/1/record")).content)
    assert WARNING in await command("election", "verify", str(record))
    assert json.loads(await command("election", "verify", str(record), "--json"))["delivery"] == "timed-out"

    network.vote_on_gateway(first.address, False)
    await second.catch_up()
    assert await delivery(second) == ("timed-out", []), "removing the gateway afterwards hides nothing"
    assert WARNING in await command("election", "results", "1", "--gateway", second.api.url)
    await second.cut_off()
    await second.kill()
    await second.start()
    assert await delivery(second) == ("timed-out", None), "the warning outlasts a crash and an outage"


async def test_a_complete_delivery_never_shows_a_warning_since_one_proof_gives_tally_and_election(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> None:
        raise NoValidator("the election cannot be read by itself")

    _, first, second = pair
    await create(first, registrars=[first.address])
    assert await delivery(second) == (None, [])
    with monkeypatch.context() as patch:
        patch.setattr(second.gateway.chain, "election", fail)
        await close(first)
        await second.catch_up()
        shown = await results(second)
        assert (shown["delivery"], shown["preliminary"], shown["stale"]) == ("complete", False, False)
    assert await delivery(first) == await delivery(second) == ("complete", [])
    assert WARNING not in await command("election", "results", "1", "--gateway", second.api.url)


@pytest.mark.parametrize(
    ("fields", "is_cancelled", "expected"),
    [
        ({"delivery_grace_s": 0}, False, "timed-out"),
        ({"registrars": ["0x" + ALICE.address.hex()]}, False, "complete"),
        ({}, True, None),
    ],
    ids=["no grace", "only a client", "cancelled"],
)
async def test_elections_that_never_wait(
    pair: Pair, fields: dict[str, Any], is_cancelled: bool, expected: str | None
) -> None:
    network, first, _ = pair
    mark = election_call("markClient", True)
    network.node.include(network.node.sign(ALICE, mark.to, mark.data))
    await create(first, closes_at=int(time.time()) + 600, **fields)
    if is_cancelled:
        assert (await first.api.post("/api/elections/1/cancel", Prefer="wait=30")).status_code == 200
    await pass_time(network, first, 2 * GRACE_S)
    outcome, undelivered = await delivery(first)
    assert (outcome, bool(undelivered)) == (expected, expected == "timed-out")


async def test_the_other_gateway_names_the_absent_one_until_it_is_back(pair: Pair) -> None:
    network, first, second = pair
    await strand_votes(first, second)
    await pass_time(network, second, 600)
    await until(lambda: second.gateway.concerns.overdue_gateways, "the wait is noticed", WITHIN_S)
    ready = await second.api.get("/ready")
    (message,) = (found["message"] for found in ready.json()["conditions"] if found["code"] == "delivery-overdue")
    (left_s,) = re.findall(rf"election 1 waits for gateway {first.address}: .* within (\d+) s", message)
    end = (await second.api.get("/api/elections/1")).json()["closes_at"]
    (gauge_s,) = re.findall(rf'delivery_left_seconds{{gateway="{first.address}"}} (\d+)', await metrics(second))
    assert ready.status_code == 200
    assert format_time(end + GRACE_S) in message
    for shown_s in (left_s, gauge_s):  # the clock goes on after the last block
        assert 0 < int(shown_s) <= end + GRACE_S - network.node.chain.head.timestamp
    first.reach(3)
    await first.start()
    await until(lambda: not second.gateway.concerns.overdue_gateways, "the wait is over", WITHIN_S)
    assert ((await results(second))["total"], await delivery(second)) == (21, ("complete", []))


async def test_a_stop_names_the_deadline_and_a_cancelled_elections_votes_miss_nothing(
    pair: Pair, caplog: pytest.LogCaptureFixture
) -> None:
    _, first, second = pair
    end = int(time.time()) + 600
    await create(first, closes_at=end)
    await first.cut_off()
    for voter in "abc":
        assert (await first.api.vote(voter, wait=0)).status_code == 202
    await first.stop()
    assert (await second.api.post("/api/elections/1/cancel", Prefer="wait=30")).status_code == 200
    await second.stop()
    (farewell,) = (message for message in caplog.messages if message.startswith("stopping with"))
    assert "3 pending records" in farewell
    assert f"3 ballots of election 1 is {format_time(end + GRACE_S)}" in farewell
    await first.start()
    await first.catch_up()
    assert +first.gateway.ballots.rejected == {"election-cancelled": 3}


async def test_removal_needs_yes_only_while_an_election_depends_on_the_gateway(pair: Pair, tmp_path: Path) -> None:
    network, first, second = pair
    options = ["--rpc", network.rpc_url, "--data-dir", str(tmp_path / "none")]
    for number, key in enumerate(VALIDATOR_KEYS):
        store_key(tmp_path / f"{number}.key", key, None)
        options += ["--key", str(tmp_path / f"{number}.key")]

    async def propose(*change: str, code: int = 0) -> str:
        return await command("gateways", "propose", *change, *options, code=code)

    await create(first, election_id=2, registrars=[first.address])
    await create(first, election_id=3)
    assert (await first.api.post("/api/elections/3/cancel", Prefer="wait=30")).status_code == 200
    await strand_votes(first, second)
    for change in (("remove", first.address), ("replace", first.address, "0x" + "ab" * 20)):
        refusal = await propose(*change, code=1)
        for words in ("elections: 1.", "as a registrar: 2.", "gives up those votes", "`complete`", "--yes"):
            assert words in refusal
    assert len(members.gateways(network.node.chain.state())) == 2
    assert "warning" not in await propose("remove", second.address), "it has delivered"
    assert "gives up those votes" in await propose("remove", first.address, "--yes")
    assert not members.gateways(network.node.chain.state())
