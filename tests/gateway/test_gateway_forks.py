"""When the validators lose blocks, a gateway says so, confirms nothing false, and delivers again after a rewind."""

import asyncio
import json
import shutil
import time
import uuid
from pathlib import Path
from typing import Any

import pytest

from chain.contracts.elections.storage import Flag
from chain.contracts.proposals import NOBODY, ProposalKind
from chain.genesis import genesis_document
from chain.override import Override, override_document
from gateway.outbox.disk import Disk, InUse
from gateway.outbox.format import Accepted
from gateway.outbox.marks import LossFile, LossMark
from gateway.outbox.rewinding import StoppedJournal
from gateway.service import Gateway
from light.checking.records import ELECTIONS_ABI, Ballot, election_call, placeholder_call
from light.following.pool import NoValidator
from light.reading.state import VerifiedState
from psephos.cli import main
from psephos.helpers import rewinding
from psephos.helpers.rewinding import RewindResult, rewind_gateway
from serving.monitoring.forks import Forks
from tests.support.cluster.organiser import in_process
from tests.support.gateway.network import Caller, Network, gateway_files, until
from tests.support.gateway.records import BALLOTS
from tests.support.node.lone_node import BOB, GATEWAY_KEY, VALIDATOR_KEYS

pytestmark = pytest.mark.slow

BATCH = str(uuid.UUID(int=7))
ANCHOR = {"batch_id": BATCH, "merkle_root": "ab" * 32, "product_count": 7}
WAIT = {"Prefer": "wait=20"}


@pytest.fixture(autouse=True)
def soon_ahead_and_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("light.following.verdict.AHEAD_AFTER_S", 0.2)
    monkeypatch.setattr("gateway.outbox.segments.SMALL_SEGMENTS_KEPT", 3)


async def vote(api: Caller, voter: str, election: int = 1, wait: float = 20) -> dict[str, Any]:
    return dict((await api.vote(voter, election_id=election, transaction_id=voter, wait=wait)).json())


async def create(api: Caller, id_: int, **more: object) -> None:
    made = await api.post("/api/elections", {"election_id": id_, "title": "T", "options": ["a", "b"]} | more, **WAIT)
    assert made.status_code == 201, made.text


async def becomes(gateway: Gateway, status: str) -> None:
    await until(
        lambda: (gateway.pool.verdict.status, bool(gateway.pool.verdict.doubt)) == (status, bool(status)), status, 30
    )


async def delivers(gateway: Gateway) -> None:
    await until(lambda: not gateway.outbox.pending_count, "nothing is pending", 60)


async def rewind(network: Network, name: str = "gateway", *, apply: bool = True, **settings: Any) -> RewindResult:
    files = gateway_files(network, GATEWAY_KEY if name == "gateway" else BOB)
    return await rewind_gateway(network.config(name, **files, **settings), apply=apply)


async def two_votes(network: Network) -> int:
    """Cast the ballots "kept" and "lost", and return the block of the first."""
    async with network.gateway() as (_, api):
        shared: int = (await vote(api, "kept"))["block_number"]
        assert (await vote(api, "lost"))["status"] == "confirmed"
    return shared


def calls(network: Network, after: int) -> list[str]:
    """The names of the functions that the gateway has called in the blocks after a height, but no placeholder."""
    chain, names = network.node.chain, {one.id: name for name, one in ELECTIONS_ABI.functions.items()}
    blocks = filter(None, map(chain.block, range(after + 1, chain.head.number + 1)))
    sent = (one for block in blocks for one in block.transactions if one.sender == GATEWAY_KEY.address)
    return [names.get(one.data[:4], "anchor") for one in sent if one.data not in (b"", placeholder_call(2).data)]


def files_of(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


async def test_forked_gateway_confirms_nothing_and_sends_nothing(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway() as (gateway, api):
        kept, lost = await vote(api, "kept"), await vote(api, "lost")
        await api.post("/v1/anchor", ANCHOR)
        await create(api, 2)
        job = (await api.post("/api/votes/verify-blockchain", {"election_id": 1}, **WAIT)).json()["progress_url"]
        paths = [f"/v1/anchor/{BATCH}", f"/v1/anchor/{BATCH}/receipt", f"/v1/verify/{BATCH}", "/v1/anchors", job]
        paths += [f"/v1/verify/transaction/{kept['transaction_hash']}", "/log/1/head", "/api/blocks/1", "/api/blocks"]
        paths += ["/api/votes/results?election_id=1", "/api/elections/1/record"]
        paths += [f"/api/votes/{one}?election_id=1&transaction_id=kept" for one in ("receipt", "transaction-status")]
        claims = (
            '"confirmed"',
            '"completed"',
            '"verified":true',
            '"valid":true',
            "psephos-receipt",
            "-head",
            '"sealed":[',
        )

        async def claiming() -> list[str]:
            texts = {path: (await network.client.get(api.url + path)).text for path in paths}
            return [path for path, text in texts.items() if any(one in text for one in claims)]

        assert await claiming() == paths
        await network.lose_blocks(kept["block_number"])
        network.go_on(8)
        await becomes(gateway, "forked")
        assert await claiming() == []
        ready = await api.get("/ready")
        assert (ready.status_code, ready.json()["status"], ready.json()["level"]) == (200, "forked", 3)
        for voter in ("kept", "lost", "new"):
            shown = await vote(api, voter, wait=0.3)
            assert (shown["status"], shown["block_number"]) == ("pending", None)
        assert (await api.vote("lost", 1)).json()["standing"]["status"] == "pending"
        assert (await api.post("/v1/anchor", ANCHOR)).json()["status"] == "pending"
        again = await api.post("/api/elections", {"election_id": 2, "title": "T", "options": ["a", "b"]})
        assert again.json()["status"] == "pending"
        with pytest.raises(InUse):
            await rewind(network)
    assert network.node.submissions == []
    (error,) = [one.message for one in caplog.records if one.levelname == "ERROR"]
    assert all(word in error for word in (f"fork at height {lost['block_number']}", lost["block_hash"], "rewind"))
    assert "wrong data" not in caplog.text
    network.kill_all()
    async with network.gateway() as (gateway, api):
        assert (gateway.pool.verdict.status, (await vote(api, "lost", wait=0))["status"]) == ("forked", "pending")
    before = files_of(network.folder / "gateway")
    network.proxies[0].alive = True
    with pytest.raises(NoValidator, match="no quorum"):
        await rewind(network)
    network.revive_all()
    assert (await rewind(network, apply=False)).records == [lost["record_id"], BATCH]
    assert files_of(network.folder / "gateway") == before


async def test_ahead_ends_by_itself(network: Network) -> None:
    shared, node, url = await two_votes(network), network.node, network.proxies[0].behind
    await network.lose_blocks(shared)
    async with network.gateway() as (gateway, api):
        await becomes(gateway, "ahead")
        statuses = [(await vote(api, voter, wait=0))["status"] for voter in ("kept", "lost", "new")]
        assert (statuses, gateway.loss_watch.forks.open) == (["confirmed", "pending", "pending"], ())
        network.node = node
        for proxy in network.proxies:
            proxy.behind = url
        await becomes(gateway, "")
        assert [(await vote(api, voter))["status"] for voter in ("lost", "new")] == ["confirmed"] * 2


@pytest.mark.parametrize("gone", ["verified.json", "journal"])
async def test_either_memory_is_matched_before_a_jump(network: Network, gone: str) -> None:
    await network.lose_blocks(await two_votes(network))
    network.go_on(9)
    (network.folder / "gateway" / gone).rename(network.folder / "gone")

    def without_first_block(method: str, told: Any) -> Any:
        """Leave only the jump. A poll that comes before the first probe would walk the chain from block 1."""
        return [] if method == "poa_getBlocks" and told and told[0]["certificate"]["height"] == "0x1" else told

    for proxy in network.proxies:
        proxy.tamper = without_first_block
    network.kill_all()
    async with network.gateway() as (gateway, api):
        gateway.follower.jump_heights, head = 2, gateway.follower.head
        network.revive_all()
        await becomes(gateway, "forked")
        # The election is known from verified.json, or else from its creation in the journal.
        again = [(await api.vote("lost", one, transaction_id="lost", wait=0)).status_code for one in (0, 1)]
        assert (again, gateway.follower.head) == ([202, 409], head)
        status = await api.get("/api/votes/transaction-status", election_id=1, transaction_id="lost")
        assert status.json()["status"] == "pending"
    assert ((await rewind(network)).missing is None) == (gone != "journal")
    mark = LossFile(network.config("gateway").journal, Disk()).load()
    assert mark == (LossMark("rewind", elections=(1,)) if gone == "journal" else None)


async def test_a_rewind_that_lacks_records_gives_no_word_for_an_election_that_is_created_again(
    network: Network,
) -> None:
    shared = await two_votes(network)
    async with network.gateway() as (_, api):
        await create(api, 2)
        await vote(api, "ann", 2)
    await network.lose_blocks(shared)
    shutil.rmtree(network.config("gateway").journal)
    await rewind(network)
    async with network.gateway() as (gateway, api):
        await until(lambda: not gateway.known_loss.affects(3), "the unfinished elections are listed")
        await create(api, 2)
        await until(lambda: "elections (1, 2)" in gateway.known_loss.conditions()[0].message, "it names both")
        assert gateway.known_loss.affects(2)


async def test_a_repair_before_a_rewind_gives_no_word_for_an_election_that_is_created_again(network: Network) -> None:
    shared = await two_votes(network)
    async with network.gateway() as (_, api):
        await create(api, 2)
    async with network.gateway() as (_, api):
        await vote(api, "ann", 2)
    await network.lose_blocks(shared)
    folder = network.config("gateway").journal
    max(folder.glob("*.journal")).unlink()  # with Ann's ballot
    assert main(["journal", "repair", str(folder.parent)]) == 0
    assert (await rewind(network)).missing is None
    mark = LossFile(folder, Disk()).load()
    assert mark is not None
    assert 2 in mark.elections


async def test_journal_of_two_histories_is_found_out(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    """Release 1.0.0 went on with the new history if `verified.json` was deleted."""
    await network.lose_blocks(await two_votes(network))
    network.go_on(3)
    (network.folder / "gateway" / "verified.json").unlink()
    with monkeypatch.context() as blind:
        blind.setattr("gateway.outbox.journal.Journal.confirmed_histories", lambda _: [])
        async with network.gateway() as (_, api):
            assert (await vote(api, "later"))["status"] == "confirmed"
    async with network.gateway() as (gateway, _):
        await becomes(gateway, "forked")
    assert len((await rewind(network)).records) == 1


async def test_rewind_keeps_the_order_also_in_a_second_recovery(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        shared = (await vote(api, "kept"))["block_number"]
        await create(api, 2, roll=True, voter_key="random")
        for voter in ("a", "b"):  # the same call twice: the journal's last copy lies behind a ballot that needs it
            await api.post("/api/elections/2/roll", {"add": [{"voter_id": "a"}, {"voter_id": "b"}]}, **WAIT)
            assert (await vote(api, voter, 2))["status"] == "confirmed"
        await api.post("/v1/anchor", ANCHOR)
        await delivers(gateway)
        await api.post("/api/elections/2/close", **WAIT)
        await until(lambda: gateway.elections.keys.random(2) is None, "the election is over, and its key erased", 60)
        root = (await api.get("/log/2/head")).json()["log"]["root"]
    for turn in range(2):
        await network.lose_blocks(shared)
        network.go_on(turn * 12)
        for restart in range(4 - 3 * turn):  # each begins a segment, and none may be deleted
            async with network.gateway() as (gateway, api):
                await becomes(gateway, ("ahead", "forked")[turn])
                await vote(api, f"new {turn} {restart}", wait=0)
        report = await rewind(network)
        assert turn or (report.loss.shared_height, report.elections, report.missing) == (shared, [2], None)
        assert not (await rewind(network)).loss.blocks
        if turn:  # the first record is deleted by now, so the journal cannot show that it holds all lost ones
            assert "declared intact" in in_process(
                None, "journal", "declare-intact", str(network.folder / "gateway"), "--yes"
            )
        async with network.gateway() as (gateway, api):
            await delivers(gateway)
            await until(lambda: "delivered" in calls(network, shared), "`delivered` is said anew", 30)
            await delivers(gateway)
            assert calls(network, shared)[:6] == ["create", "changeRoll", "castBatch", "anchor", "closeAt", "castBatch"]
            assert calls(network, shared).count("delivered") == 1
            assert (await api.get("/log/2/head")).json()["log"]["root"] == root
            assert (gateway.pool.verdict.status, gateway.loss_watch.forks.open) == ("", ())


@pytest.mark.parametrize(
    "step", [(StoppedJournal, "rewind"), (rewinding, "set_aside"), (VerifiedState, "save"), (Forks, "accept")]
)
async def test_interrupted_rewind_is_run_again(
    network: Network, monkeypatch: pytest.MonkeyPatch, step: tuple[object, str]
) -> None:
    await network.lose_blocks(await two_votes(network))
    network.go_on(2)
    async with network.gateway() as (gateway, _):
        await becomes(gateway, "forked")
    with monkeypatch.context() as broken:
        broken.setattr(*step, None)
        with pytest.raises(TypeError):
            await rewind(network)
    report = await rewind(network)
    assert (len(report.records), report.missing) == (1, None)
    async with network.gateway() as (gateway, _):
        await delivers(gateway)
    assert network.node.chain.ballots_count == 2


async def test_records_that_the_journal_has_deleted_are_admitted(network: Network) -> None:
    shared, confirmed_s = await two_votes(network), time.time()
    for restart in range(3):
        async with network.gateway() as (_, api):
            await vote(api, f"later {restart}")
    await network.lose_blocks(shared - 2)  # the election is lost, too, and so is the call that created it
    report = await rewind(network)
    assert report.missing is not None
    assert (len(report.records), report.missing[0] < confirmed_s < report.missing[1]) == (3, True)
    async with network.gateway() as (gateway, api):
        await delivers(gateway)
        shown = (await api.get("/api/votes/transaction-status", election_id=1, transaction_id="later 0")).json()
        assert (shown["status"], shown["reason"][:15]) == ("rejected", "UnknownElection")


@pytest.mark.parametrize("restarted", [False, True])
async def test_records_of_the_spool_are_rewound(network: Network, restarted: bool) -> None:
    await network.lose_blocks(await two_votes(network))
    folder = network.folder / "gateway"
    shutil.rmtree(folder / "spool")
    (folder / "journal").rename(folder / "spool")
    if restarted:
        async with network.gateway() as (gateway, _):
            await until(lambda: not list(folder.glob("spool/*.journal")), "the spool is emptied")
    assert len((await rewind(network)).records) == 1
    async with network.gateway() as (gateway, _):
        await delivers(gateway)
    assert network.node.chain.ballots_count == 2


async def test_one_validator_with_another_history_stops_nobody(network: Network) -> None:
    shared = await two_votes(network)
    network.go_on(9)
    await network.lose_blocks(shared, (1, 2))
    network.go_on(2)
    async with network.gateway("fresh") as (gateway, api):
        await until(lambda: gateway.loss_watch.forks.open, "the fork is named")
        assert [(await vote(api, "fresh"))[name] for name in ("status", "level")] == ["confirmed", 2]
    await rewind(network)
    async with network.gateway() as (gateway, api):
        assert (await vote(api, "lost"))["status"] == "confirmed"
        await until(lambda: gateway.pool.validators[0].is_forked, "the loser is left out")
        assert gateway.loss_watch.forks.open == (), "this one has accepted the fork"


async def test_rewind_and_receipts_obey_an_override(network: Network, tmp_path: Path) -> None:
    await network.lose_blocks(await two_votes(network))
    chain, (first, second, _) = network.node.chain, VALIDATOR_KEYS
    override = Override(chain.domain, chain.head.number, chain.head.hash, (first.address, second.address))
    (file := tmp_path / "override.json").write_text(
        json.dumps(override_document(override.signed(first).signed(second)))
    )
    chain._overrides = (override,)
    chain._choose_next(chain.next_validators)
    network.node.mine()
    network.go_on(2)
    with pytest.raises(NoValidator):
        await rewind(network)
    network.kill_all()
    async with network.gateway(overrides=(file,)) as (_, api):
        ready = (await api.get("/ready")).json()
        assert (ready["status"], (await vote(api, "lost", wait=0))["status"]) == ("forked", "pending")
        assert "psephos rewind" in ready["concerns"][0]
    network.revive_all()
    assert len((await rewind(network, overrides=(file,))).records) == 1
    async with network.gateway(overrides=(file,)) as (gateway, api):
        await delivers(gateway)
        assert (await api.get("/api/votes/receipt", election_id=1, transaction_id="lost")).status_code == 200


async def test_a_claim_without_a_certificate_is_no_fork(network: Network) -> None:
    await two_votes(network)
    for proxy in network.proxies[:2]:
        proxy.tamper = lambda _, told: told | {"blockHash": "0x" + "11" * 32} if isinstance(told, dict) else told
    async with network.gateway() as (gateway, _):
        await gateway.pool.probe_all()
        assert (gateway.loss_watch.forks.open, gateway.pool.verdict.is_forked) == ((), False)


async def test_ballots_wait_for_the_gateway_that_created_their_election(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    node, proposal = network.node, ("propose", int(ProposalKind.ADD_GATEWAY), BOB.address, NOBODY)
    node.include(*(node.call_contract(key, "Validators", *proposal) for key in VALIDATOR_KEYS[:2]))
    async with network.gateway() as (_, api), network.gateway("second", key=BOB) as (_, second):
        await create(api, 2)
        assert (await vote(second, "a", 2))["status"] == "confirmed"
    await network.lose_blocks(1)
    await rewind(network)
    await rewind(network, "second")
    async with network.gateway("second", key=BOB) as (gateway, second):
        await until(lambda: "start the other gateways" in caplog.text, "it says what it waits for")
        async with network.gateway():
            await delivers(gateway)
        shown = (await second.get("/api/votes/results", election_id=2)).json()
        assert (shown["title"], shown["total"]) == ("T", 1)


async def test_monitor_sees_a_fork_although_the_log_is_the_same_again(network: Network, tmp_path: Path) -> None:
    (tmp_path / "g.json").write_text(json.dumps(genesis_document(network.node.chain.genesis)))
    options = "--genesis", str(tmp_path / "g.json"), "--state", str(tmp_path / "monitor.json")

    async def monitor(code: int) -> str:
        async with network.gateway() as (gateway, api):
            await delivers(gateway)
            return await asyncio.to_thread(in_process, None, "monitor", f"{api.url}/log/1", *options, code=code)

    shared = await two_votes(network)
    await monitor(0)
    await network.lose_blocks(shared)
    network.go_on(2)
    await rewind(network)
    assert "a fork" in await monitor(1)


async def test_calls_whose_outcome_a_kill_has_lost_are_rewound(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    shared = await two_votes(network)
    async with network.gateway() as (gateway, api):
        monkeypatch.setattr(gateway.journal, "settle", lambda entries: None)  # no outcome reaches the disk
        await create(api, 2)
        await vote(api, "a", 2)
        await api.post("/api/elections/2/close", **WAIT)
    async with network.gateway() as (gateway, _):
        await delivers(gateway)
    await network.lose_blocks(shared + 1)
    await rewind(network)
    async with network.gateway() as (gateway, _):
        await delivers(gateway)
    assert (calls(network, shared + 1)[:3], network.node.chain.ballots_count) == (["create", "castBatch", "closeAt"], 3)


@pytest.mark.parametrize("limit", ["WHOLE_BYTES_MAX", "RECENT_MAX"])
@pytest.mark.parametrize(("options", "counted"), [(["b", "a"], 0), (["a", "b"], 1)])
async def test_ballots_go_to_no_other_election_with_their_id(
    network: Network, monkeypatch: pytest.MonkeyPatch, options: list[str], counted: int, limit: str
) -> None:
    """Between the refused `create` and the ballot, more records end than the outbox keeps whole, or keeps at all."""
    async with network.gateway() as (_, api):
        await create(api, 2)
        await create(api, 3)
        await vote(api, "a", 2)
    await network.lose_blocks(0)
    async with network.gateway("fresh") as (_, api):
        await create(api, 2, options=options, description="made again")
    await rewind(network)
    monkeypatch.setattr(f"gateway.outbox.outbox.{limit}", 1)
    async with network.gateway() as (gateway, _):
        await delivers(gateway)
    assert network.node.chain.ballots_count == counted


@pytest.mark.parametrize(("options", "status"), [(["b", "a"], "rejected"), (["a", "b"], "confirmed")])
async def test_records_that_were_pending_at_the_loss_go_to_no_other_election(
    network: Network, options: list[str], status: str
) -> None:
    async with network.gateway() as (_, api):
        await create(api, 2)
        network.kill_all()
        assert (await vote(api, "a", 2, wait=0))["status"] == "pending"
        assert (await vote(api, "b", 1, wait=0))["status"] == "pending"
        assert (await api.post("/api/elections/2/close", Prefer="wait=0")).status_code == 202
    await network.lose_blocks(0)
    network.revive_all()
    async with network.gateway("fresh") as (_, api):
        await create(api, 2, options=options, description="made again")
    await rewind(network)
    async with network.gateway() as (gateway, api):
        await delivers(gateway)
        told = await api.get("/api/votes/transaction-status", election_id=2, transaction_id="a")
        assert told.json()["status"] == status
    assert network.node.chain.ballots_count == 1 + (status == "confirmed")
    assert ("closeAt" in calls(network, 0)) == (status == "confirmed")


async def test_rewound_ballots_of_a_gateway_that_is_voted_out_block_no_newer_records(network: Network) -> None:
    address = "0x" + GATEWAY_KEY.address.hex()
    async with network.gateway() as (_, api):
        await create(api, 2, registrars=[address])
    await network.lose_blocks(await two_votes(network))
    network.vote_on_gateway(address, False)
    await rewind(network)
    async with network.gateway() as (gateway, api):
        assert (await vote(api, "new", 2))["status"] == "confirmed"
        assert gateway.outbox.pending_count == 1
        network.vote_on_gateway(address, True)
        await delivers(gateway)
    assert network.node.chain.ballots_count == 3


async def test_close_of_newer_rules_holds_under_the_older_ones(network: Network, tmp_path: Path) -> None:
    older = Network(tmp_path / "older", network.client, rules=1)
    await older.start()
    try:
        async with older.gateway() as (gateway, api):
            await create(api, 2)
            await gateway.outbox.add(election_call("closeAt", 2, int(time.time()))).final(30)
            assert Flag.CLOSED_EARLY in (await gateway.elections.require(2)).stored.flags
    finally:
        await older.stop()


async def test_byzantine_node_with_a_great_height_and_another_hash_is_not_waited_for(network: Network) -> None:
    await two_votes(network)
    lies = {"poa_status": {"height": hex(10**6)}, "poa_getCertificate": {"blockHash": "0x" + "11" * 32}}
    network.proxies[0].tamper = lambda method, told: told | lies[method] if told and method in lies else told
    async with network.gateway() as (gateway, _):
        await until(lambda: gateway.follower.caught_up, "the follower has caught up", 20)
        assert (gateway.pool.verdict.status, gateway.loss_watch.forks.open) == ("", ())


@pytest.mark.parametrize("end", [("close", 2), ("closeAt", 2, 9), ("cancel", 2)])
def test_ballots_are_rewound_between_their_election_s_create_and_its_end(end: tuple[Any, ...]) -> None:
    made = election_call("create", 2, b"{}"), election_call(*end)
    begins, ends = (Accepted(0, "callrecord", 1, b"", 0, one.to + one.data, b"") for one in made)
    cast = (Ballot(id_, bytes(32), bytes(32), 0, b"\1", at) for at, id_ in enumerate((2, 2, 3)))
    early, late, other = (Accepted(0, "ballot", 2, b"", 0, BALLOTS.encode(one), b"") for one in cast)
    assert rewinding._in_order([early, begins, ends, late, other]) == [begins, early, late, ends, other]
