"""The promise for reads (docs/concepts/promises.md): no old result is fresh, and nothing final is unknown.

All times are on a fake clock, so they do not depend on the machine.
"""

import asyncio
import itertools
import math
import time
import uuid
from pathlib import Path
from typing import Any

import pytest

from chain.contracts.proposals import ProposalKind
from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text
from light.following.barrier import WAIT_S_MAX
from tests.support.gateway.network import until
from tests.support.gateway.replicas import KEYS, Host, Lie, Replicas, replicas
from tests.support.harness.fake_time import on_fake_time

QUESTION = "poa_getCommitHeight"
IDS = itertools.count(100)
# Each route that can say "unknown", by the kind of item that it looks for.
LOOKUPS = {
    "ballot": (
        "/api/votes/transaction-status?election_id=1&transaction_id={transaction_id}",
        "/api/votes/transaction-status?election_id=1&record_id={record_id}",
        "/api/votes/receipt?election_id=1&transaction_id={transaction_id}",
        "/api/votes/receipt?election_id=1&transaction_hash={transaction_hash}&ballot_index={ballot_index}",
        "/log/1/proof/inclusion?index={ballot_index}",
        "/log/1/block?height={block_number}",
        "/v1/verify/transaction/{transaction_hash}",
        "/api/transactions/{transaction_hash}",
        "/api/blocks/{block_hash}",
        "/api/blocks/{block_number}",
    ),
    "anchor": ("/v1/anchor/{id}", "/v1/anchor/{id}/receipt", "/v1/verify/{id}"),
    "election": (
        "/api/elections/{id}",
        "/api/votes/results?election_id={id}",
        "/log/{id}/head",
        "/log/{id}/leaves?from=0",
    ),
}
INVENTED = {"transaction_id": "nobody", "ballot_index": 9_999, "block_number": 9_999} | dict.fromkeys(
    ("record_id", "transaction_hash", "block_hash"), "0x" + "77" * 32
)


def says(result: object) -> Lie:
    return lambda _: {"result": result}


def refuses(code: int) -> Lie:
    return lambda _: {"error": {"code": code, "message": "no"}}


def denies_all_but_definitions(response: dict[str, Any]) -> dict[str, Any]:
    """If the only host with a new election withheld its definition, the reader would rightly answer 503."""
    return response if b"Lunch".hex() in response.get("result", "") else refuses(3)(response)


async def look(world: Replicas, kind: str, fields: dict[str, Any]) -> set[str]:
    """Ask the reader for an item on all routes at once. Each says `found`, `unknown` or `no-validator`."""

    async def ask(form: str) -> str:
        path, _, query = form.format(**fields).partition("?")
        response = await world.reader.get(path, **dict(pair.split("=") for pair in query.split("&") if pair))
        if response.status_code in (404, 422) or response.json().get("status") == "unknown":
            return "unknown"
        return "found" if response.status_code == 200 else str(response.json()["code"])

    return set(await asyncio.gather(*map(ask, LOOKUPS[kind])))


async def look_for_new(world: Replicas) -> set[str]:
    """What the reader says of each kind of item, just after the writer has confirmed it."""
    said = await look(world, "ballot", await world.vote(f"voter-{next(IDS)}"))
    said |= await look(world, "anchor", {"id": await world.anchor()})
    await world.create(id_ := next(IDS))
    return said | await look(world, "election", {"id": id_})


async def look_for_invented(world: Replicas) -> set[str]:
    said = await look(world, "ballot", INVENTED) | await look(world, "anchor", {"id": uuid.uuid4()})
    return said | await look(world, "election", {"id": 99})


async def check_promise(world: Replicas) -> None:
    """Both halves of the promise hold, and the reader does not evade them by `stale` or 503."""
    for _ in range(3):
        cast = await world.vote(f"voter-{next(IDS)}")
        assert await world.results() == (cast["ballot_index"] + 1, False)
    assert await look_for_new(world) == {"found"}
    assert await look_for_invented(world) == {"unknown"}


@on_fake_time
async def test_the_promise_holds_if_all_validators_within_reach_store_late(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        world.hosts[0].is_dead = True
        world.hosts[1].stores_after_s = 0.7
        world.hosts[2].stores_after_s = 1.5  # it has not even signed
        await check_promise(world)


@pytest.mark.slow
@pytest.mark.parametrize("conduct", ["boasts", "denies", "withholds", "is silent", "ignores", "is an impostor"])
@on_fake_time
async def test_the_promise_holds_with_one_bad_validator_of_four(tmp_path: Path, conduct: str) -> None:
    async with replicas(tmp_path, 4) as world:
        bad, *others = world.hosts
        for host, late_s in zip(others, (0.4, 0.8, 1.2), strict=True):
            host.stores_after_s = late_s
        bad.lies[QUESTION] = says(hex(10**12) if conduct == "boasts" else "0x0")
        bad.is_silent = conduct == "is silent"
        if conduct == "ignores":
            bad.ignores = {QUESTION, "eth_call"}
        if conduct in ("denies", "is an impostor"):
            # It still serves the block, so the barrier passes before the others have stored that block.
            bad.lies |= {
                "eth_call": denies_all_but_definitions,
                "eth_getTransactionReceipt": says(None),
                "eth_getBlockByHash": says(None),
            }
        if conduct == "withholds":
            bad.stores_after_s = math.inf
            bad.lies["eth_blockNumber"] = says(hex(10**12))
        if conduct == "is an impostor":
            bad.address = others[1].address
        await check_promise(world)


@pytest.mark.slow
@pytest.mark.parametrize("conduct", ["boasts", "is dead", "is frozen"])
@on_fake_time
async def test_one_bad_validator_of_four_delays_nobody_at_the_barrier(tmp_path: Path, conduct: str) -> None:
    async with replicas(tmp_path, 4) as world:
        world.hosts[0].lies[QUESTION] = says(hex(10**12))
        world.hosts[0].is_dead = conduct == "is dead"
        world.hosts[0].is_silent = conduct == "is frozen"
        for _ in range(10):
            async with asyncio.timeout(0.05):
                assert await world.results() == (0, False)
            await asyncio.sleep(0.3)


@pytest.mark.slow
@on_fake_time
async def test_the_promise_holds_across_changes_of_members(tmp_path: Path) -> None:
    async with replicas(tmp_path, 3, hosts=5) as world:
        final = world.final
        for host in world.hosts:
            host.stores_after_s = 0.5
        for kind, number in (
            (ProposalKind.ADD_VALIDATOR, 3),
            (ProposalKind.ADD_VALIDATOR, 4),
            (ProposalKind.REMOVE_VALIDATOR, 0),
        ):
            before = final.chain.next_validators
            call = "Validators", "propose", int(kind), KEYS[number].address, bytes(20)
            final.include(*(final.call_contract(key, *call) for key in KEYS if key.address in before))
            for _ in range(3):
                cast = await world.vote(f"voter-{next(IDS)}")
                results, said = await asyncio.gather(world.results(), look(world, "ballot", cast))
                assert (results, said) == ((cast["ballot_index"] + 1, False), {"found"})
            assert final.chain.next_validators != before
        assert await look_for_invented(world) == {"unknown"}
        world.hosts[3].is_dead = world.hosts[4].is_dead = True
        assert (await world.results())[1], "three hosts respond, but one of them is no member any more"
        assert await look_for_invented(world) == {"no-validator"}


@pytest.mark.slow
@on_fake_time
async def test_a_lost_site_says_stale_and_503_and_still_takes_votes(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        early = await world.vote("ann")
        await world.lose_site()
        async with asyncio.timeout(1.7):
            assert await world.results() == (1, True)
        assert await look_for_new(world) == {"no-validator"}
        await world.create(2)
        await until(lambda: world.gateway.pool.reachable_count() == 1, "the probes notice the cut")
        async with asyncio.timeout(0.2):
            assert await world.results() == (1, True)
            assert await look_for_invented(world) == {"no-validator"}
            assert (await world.reader.vote("bob", election_id=2)).status_code == 503
        assert (await world.reader.get("/v1/anchors/stats")).json()["stale"]
        assert (await world.reader.get("/api/search", q="nobody")).status_code == 503
        assert (await world.reader.get("/api/votes/receipt", election_id=1, record_id=early["record_id"])).is_success
        assert (await world.reader.vote("cy", wait=0)).status_code == 202
        for host in world.hosts:
            host.is_cut_off = host.is_silent = False
        await until(
            lambda: world.gateway.health.level() == 1 and not world.gateway.outbox.pending_count, "it heals", 60
        )
        await check_promise(world)


@pytest.mark.slow
@on_fake_time
async def test_a_gateway_that_hears_nobody_says_so_at_once(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        for host in world.hosts:
            host.is_silent = True
        await until(lambda: all(host.stays_silent for host in world.gateway.pool.validators), "the probes fail")
        async with asyncio.timeout(0.2):
            assert await world.results() == (0, True)
            assert await look_for_invented(world) == {"no-validator"}


@pytest.mark.slow
@on_fake_time
async def test_auto_create_and_final_results_need_no_barrier(tmp_path: Path) -> None:
    async with replicas(tmp_path, auto_create=True) as world:
        await world.vote("ann")
        await world.change("/1/close")
        closed = await world.reader.get("/api/votes/results", election_id=1, final=True, headers={"Prefer": "wait=30"})
        assert closed.json()["state"] == "closed"
        for host in world.hosts:
            host.lies[QUESTION] = refuses(-32000)
        asked = world.calls(QUESTION)
        assert await world.results() == (1, False)
        assert (await world.reader.vote("ann", election_id=2)).status_code == 200
        assert world.calls(QUESTION) == asked
        mistyped = await world.reader.post("/api/elections/3/ballot", {"code": write_code(1), "choice": 0})
        assert mistyped.status_code == 503
        assert list(world.gateway.elections.auto_created) == [2]


async def cast(world: Replicas, way: str, election: int, *voters: str) -> list[str]:
    """Vote at the reader, and return the code of each refusal, or `taken`."""
    votes = [
        {"voter_id": voter, "election_id": election, "choice": 0, "transaction_id": str(next(IDS))} for voter in voters
    ]
    if way == "batch":
        response = (await world.reader.post("/api/votes/batch", {"votes": votes}, Prefer="wait=0")).json()
        rows = response.get("results", [response])
    else:
        rows = [(await world.reader.post("/api/votes/submit", vote, Prefer="wait=0")).json() for vote in votes]
    return [row.get("code", "taken") for row in rows]


@pytest.mark.slow
@pytest.mark.parametrize("way", ["single", "batch"])
@on_fake_time
async def test_a_vote_is_refused_only_behind_the_barrier(tmp_path: Path, way: str) -> None:
    async with replicas(tmp_path) as world:
        for host in world.hosts:
            host.stores_after_s = 1
        await world.create(2)
        assert await cast(world, way, 2, "ann") == ["taken"]
        assert await cast(world, way, 99, "ann") == ["unknown-election"]
        for id_ in (3, 4, 5):
            await world.create(id_, roll=True, revote=True)
        await world.change("/3/roll", {"add": [{"voter_id": "ann"}, {"voter_id": "rex"}]})
        await world.change("/3/roll", {"revoke": [{"voter_id": "rex"}]})
        await world.change("/4/roll", {"add": [{"voter_id": "ann"}], "freeze": True})
        await world.settle()
        assert [await cast(world, way, id_, "bob") for id_ in (3, 4, 5)] == [["not-on-roll"]] * 3
        await world.change("/3/roll", {"add": [{"voter_id": "bob"}]})
        assert await cast(world, way, 3, "bob", "ann", "cy") == ["taken", "taken", "not-on-roll"]

        await world.lose_site()
        await world.change("/3/roll", {"add": [{"voter_id": "cy"}]})
        await until(lambda: world.gateway.pool.level() == 3, "the probes notice the cut")
        assert await cast(world, way, 3, "cy", "ann", "rex") == ["no-validator", "taken", "not-on-roll"]
        assert await cast(world, way, 4, "cy") == ["not-on-roll"], "the roll is frozen"
        assert await cast(world, way, 5, "cy") == ["taken"], "the roll is empty"
        assert await cast(world, way, 99, "ann") == ["no-validator"]


@pytest.mark.slow
@on_fake_time
async def test_a_code_is_unlisted_only_behind_the_barrier(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        name = (await world.create(2, credentials="codes", kinds="open"))["uuid"]
        credentials = [point_text(public_credential(name, write_code(number))) for number in range(4)]

        async def ask(number: int) -> list[object]:
            voter, ballot = await asyncio.gather(
                world.reader.get(f"/api/elections/2/voters/{credentials[number]}"),
                world.reader.post("/api/elections/2/ballot", {"code": write_code(number), "choice": 0}),
            )
            return [voter.json().get("weight", voter.status_code), ballot.status_code]

        for host in world.hosts:
            host.stores_after_s = 1
        for number in (0, 1):
            await world.change("/2/roll", {"add": [{"credential": credentials[number]}]})
            assert await ask(number) == [1, 200]
        assert await ask(2) == [0, 422]
        await world.lose_site()
        assert await ask(3) == [503, 503]


@pytest.mark.slow
@on_fake_time
async def test_a_fresh_result_shows_the_election_as_it_is_in_its_block(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        await world.create(2, roll=True)
        await world.results(2)
        await world.change("/2/roll", {"add": [{"voter_id": "ann"}], "freeze": True})
        shown = (await world.reader.get("/api/votes/results", election_id=2)).json()
        assert (shown["stale"], shown["roll"]) == (False, {"voters": 1, "weight": 1, "frozen": True})


@pytest.mark.slow
@on_fake_time
async def test_a_gateway_that_doubts_its_chain_promises_nothing(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        ballot = await world.vote("ann")
        anchor = {"id": await world.anchor()}
        assert await look(world, "ballot", ballot) | await look(world, "anchor", anchor) == {"found"}
        assert await world.results() == (1, False)
        world.hosts = [Host(number, 3) for number in range(3)]  # they have lost all blocks, and so vouch for any head
        for host in world.hosts:
            host.stores_after_s = math.inf
        await until(lambda: not world.gateway.pool.verdict.may_confirm(), "the gateway doubts its chain")
        assert await world.results() == (1, True)
        assert await look(world, "ballot", ballot) | await look(world, "anchor", anchor) == {"no-validator"}
        assert await look_for_invented(world) == {"no-validator"}


@pytest.mark.slow
@on_fake_time
async def test_readers_share_only_later_questions_and_hold_no_slot(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        for host in world.hosts:
            host.one_way_s = 0.3
        asked = world.calls(QUESTION)
        first = asyncio.create_task(world.results())
        await until(lambda: world.calls(QUESTION) == asked + 3, "the responses are on their way back")
        await world.vote("ann")
        later = asyncio.gather(*(world.results() for _ in range(40)))
        await until(lambda: len(world.gateway.chain.barrier._readers) == 41, "all wait, though there are fewer slots")
        assert not world.gateway.overload.lookups.is_full
        assert set(await later) == {(1, False)}
        await first
        assert world.calls(QUESTION) == asked + 6


@pytest.mark.slow
@on_fake_time
async def test_slow_links_and_a_growing_chain_make_nothing_stale(tmp_path: Path) -> None:
    async with replicas(tmp_path, 4) as world:
        for host in world.hosts:
            host.one_way_s = 1
            host.stores_after_s = 4
        await until(lambda: world.gateway.pool.own_round_trip_s > 1, "the probes measure the links", 60)
        await world.vote("ann")
        assert await world.results() == (1, False)
        assert await look(world, "anchor", {"id": await world.anchor()}) == {"found"}
        reading = asyncio.create_task(world.results())
        while not reading.done():
            await world.vote(f"voter-{next(IDS)}")
            await asyncio.sleep(0.3)
        assert not reading.result()[1]


@pytest.mark.slow
@on_fake_time
async def test_the_wait_for_a_block_ends(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        for host in world.hosts:
            host.lies[QUESTION] = says(hex(10**12))
        async with asyncio.timeout(4):
            assert await world.results() == (0, True)
        began_s = time.monotonic()
        reading = asyncio.create_task(world.results())
        while not reading.done():
            assert time.monotonic() < began_s + WAIT_S_MAX + 2
            world.final.mine()
            await asyncio.sleep(1)
        assert reading.result() == (0, True)


@pytest.mark.slow
@pytest.mark.parametrize(("code", "is_stale"), [(-32601, False), (-32000, True)])
@on_fake_time
async def test_only_a_validator_without_the_method_is_asked_for_its_stored_height(
    tmp_path: Path, code: int, is_stale: bool
) -> None:
    async with replicas(tmp_path) as world:
        for host in world.hosts[1:]:
            host.lies[QUESTION] = refuses(code)
        assert await world.results() == (0, is_stale)


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [2, 3])
@on_fake_time
async def test_a_gateway_that_lists_no_quorum_says_stale_and_why(tmp_path: Path, hosts: int) -> None:
    async with replicas(tmp_path, 4, hosts=hosts) as world:
        world.hosts[-1].address = KEYS[1].address  # of three hosts, two are the same validator
        await world.gateway.pool.probe_all()
        assert await world.results() == (0, True)
        assert "It lists fewer than a quorum (3)" in (await world.reader.get("/ready")).text


@pytest.mark.slow
@on_fake_time
async def test_neither_a_busy_moment_nor_a_block_without_proofs_makes_a_result_stale(tmp_path: Path) -> None:
    async with replicas(tmp_path, 4) as world:
        for host in world.hosts[1:]:
            host.stores_after_s = 2
        world.hosts[0].lies["eth_getProof"] = refuses(-32000)
        await world.vote("ann")
        assert await world.results() == (1, False)
        for host in world.hosts:
            host.one_way_s = 0.6
        assert await world.results() == (1, False)


@pytest.mark.slow
@pytest.mark.parametrize("revote", [False, True])
@on_fake_time
async def test_the_retry_of_a_counted_vote_is_not_refused_after_the_end(tmp_path: Path, revote: bool) -> None:
    async with replicas(tmp_path, 4) as world:
        await world.create(2, revote=revote, closes_at=(end := int(time.time()) + 10), delivery_grace_s=0)
        await world.settle()
        await world.results(2)
        bad, *others = world.hosts
        bad.lies["eth_call"] = denies_all_but_definitions
        for host in others:
            host.stores_after_s = 2.5
        await asyncio.sleep(end - 0.5 - time.time())
        await world.vote("ada", election_id=2)
        await asyncio.sleep(0.5)
        await world.vote("a block that shows the end")
        retry = await world.reader.vote("ada", election_id=2, transaction_id="ada")
        assert retry.status_code == 200, retry.text
        assert (await world.reader.vote("bob", election_id=2, transaction_id="bob")).json()["final"]


@pytest.mark.slow
@pytest.mark.parametrize("revote", [False, True])
@on_fake_time
async def test_a_late_copy_of_a_counted_vote_is_not_rejected(tmp_path: Path, revote: bool) -> None:
    async with replicas(tmp_path, 4) as world:
        await world.create(2, revote=revote, closes_at=(end := int(time.time()) + 10), delivery_grace_s=0)
        await world.settle()
        await world.results(2)
        bad, *others = world.hosts
        bad.lies["eth_call"] = denies_all_but_definitions
        for host in others:
            host.stores_after_s = 20
        await asyncio.sleep(end - 0.9 - time.time())
        await world.vote("ada", election_id=2)
        for host in world.hosts:
            host.one_way_s = 0.4
        await asyncio.sleep(end - 0.7 - time.time())
        assert (await world.reader.vote("ada", election_id=2, transaction_id="ada", wait=0)).status_code == 202
        (copy,) = world.gateway.ballots.pending()
        await copy.final(60)
        assert (copy.refusal, copy.outcome) == (None, "repeated")


@pytest.mark.slow
@pytest.mark.parametrize("conduct", ["boasts", "is frozen"])
@on_fake_time
async def test_one_missed_probe_beside_a_bad_validator_makes_no_result_stale(tmp_path: Path, conduct: str) -> None:
    async with replicas(tmp_path, 4) as world:
        bad, *_, busy = world.hosts
        bad.lies[QUESTION] = says(hex(10**12))
        bad.is_silent = conduct == "is frozen"
        busy.ignores = {"poa_status"}
        await until(lambda: world.gateway.pool.validators[-1].is_silent, "a probe times out")
        busy.ignores = set()
        assert await world.results() == (0, False)
