"""The client library: a backend calls the validators directly, while a gateway uses the same master secret."""

import asyncio
import contextlib
import logging
import multiprocessing
import os
import subprocess
import sys
import threading
import time
import traceback
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from chain.signing import SigningKey
from cluster.creation import create
from cluster.network import Ports, local_network
from gateway import blockchain_client as library
from gateway.blockchain_client import (
    DEFAULT_VALIDATORS,
    BlockchainClient,
    ClientError,
    ConfigError,
    Invalid,
    NoValidator,
    Problem,
    ValidatorNode,
    ValidatorStatus,
)
from gateway.embedded.config import CONFIG_VARIABLE, _find_config
from gateway.outbox.sender import Sender
from tests.support.gateway_network import Network, client_settings, until
from tests.support.lone_node import GATEWAY_KEY, VALIDATOR_KEYS
from tests.support.secret_chain import ServedChain

CLIENT_KEY = SigningKey(bytes([22] * 32))


def write_client_toml(network: Network) -> None:
    """Write the settings of `client_settings` to client.toml, in the form that `psephos up` writes."""
    lines = ['genesis = "genesis.json"', 'key = "client.key"', 'master_secret = "secret"']
    for number, proxy in enumerate(network.proxies, 1):
        url = f"http://127.0.0.1:{proxy.port}"
        lines += ["[[validators]]", f'node_id = "validator-{number}"', f'rpc_url = "{url}"']
    (network.folder / "client.toml").write_text("\n".join([*lines, "[elections]", "auto_create = true"]))


async def test_a_vote_is_cast_read_and_recounted(network: Network) -> None:
    async with BlockchainClient(config=client_settings(network)) as client:
        receipt = await client.submit_vote("ann", 1, "§ sealed", "tx-1")
        assert (receipt["status"], receipt["ballot_index"], receipt["warning"]) == ("confirmed", 0, None)
        assert await client.submit_vote("ann", "1", b"\xc2\xa7 sealed", "tx-1") == receipt
        with pytest.raises(Problem) as conflict:
            await client.submit_vote("ann", 1, "another", "tx-2")
        assert (conflict.value.status, conflict.value.code) == (409, "already-cast")
        with pytest.raises(Invalid, match="election_id"):
            await client.submit_vote("ann", "no id", "§")
        found = await client.get_transaction_receipt("tx-1", 1)
        assert found is not None
        assert found["block_hash"] == receipt["block_hash"]
        assert await client.get_transaction_receipt("nobody's", 1) is None
        status = await client.get_vote_confirmation_status("nobody's", 1)
        assert (status["status"], status["confirmations"]) == ("unknown", 0)
        results = await client.get_election_results(1)
        assert (results["sealed_count"], results["verified"], results["stale"]) == (1, True, False)
        state = await client.get_blockchain_state(1)
        assert (state["total"], state["level"], state["election_state"]) == (1, 1, "open")
        report = await client.verify_blockchain_integrity(1)
        assert (report["valid"], report["ballots_counted"]) == (True, 1)
        with pytest.raises(ClientError):
            await client.get_election_results(77)


@pytest.mark.slow
async def test_voter_who_uses_both_http_and_the_client_counts_once(network: Network) -> None:
    both = ["0x" + key.address.hex() for key in (GATEWAY_KEY, CLIENT_KEY)]
    body = {"election_id": 1, "title": "t", "options": ["a", "b"], "registrars": both}
    async with network.gateway() as (_, api):
        assert (await api.post("/api/elections", body, Prefer="wait=20")).status_code == 201
        async with BlockchainClient(config=client_settings(network, bytes([22] * 32))) as client:
            mine = await client.submit_vote("ann", 1, "§", "tx")
            theirs = await api.vote("ann", None, encrypted_vote="§", transaction_id="tx", wait=20)
            assert theirs.json()["ballot_index"] == mine["ballot_index"]
            assert (await api.vote("ann", 0, wait=20)).status_code == 409
            assert (await api.vote("bob", 0, transaction_id="bob's", wait=20)).status_code == 200
            with pytest.raises(Problem):
                await client.submit_vote("bob", 1, "§")
            assert (await client.get_vote_confirmation_status("bob's", 1))["status"] == "confirmed"
            assert (await client.get_election_results(1))["total"] == 2


def without(answer: Any, *names: str) -> dict[str, Any]:
    return {name: value for name, value in answer.items() if name not in names}


@pytest.mark.slow
async def test_every_method_returns_what_its_route_answers(network: Network) -> None:
    trustees = ServedChain(network.node)
    assert trustees.propose(VALIDATOR_KEYS[:2]).succeeded
    trustees.make_key()
    both = ["0x" + key.address.hex() for key in (GATEWAY_KEY, CLIENT_KEY)]
    plain = {"election_id": 1, "title": "t", "options": ["a", "b"], "registrars": both}
    secret = plain | {"election_id": 2, "kinds": "secret", "closes_at": int(time.time()) + 3_600}
    settings = client_settings(network, bytes([22] * 32))
    async with network.gateway() as (gateway, api), BlockchainClient(config=settings, submit_wait_s=20) as client:
        for body in (plain, secret):
            assert (await api.post("/api/elections", body, Prefer="wait=20")).status_code == 201

        async def assert_same_vote(mine: Any, voter: str, choice: int | None, **more: object) -> None:
            theirs = (await api.vote(voter, choice, transaction_id=mine["transaction_id"], wait=20, **more)).json()
            own = ("validator", "level")  # what each of the two has seen of the validators
            assert set(mine) == {*theirs, "warning"}
            assert without(mine, *own) == without(theirs, *own) | {"warning": None}

        sealed = await client.submit_vote("ann", 1, "§", "ann's")
        await assert_same_vote(sealed, "ann", None, encrypted_vote="§")
        await assert_same_vote(await client.submit_choice("bob", 1, 1, "bob's"), "bob", 1)
        assert "repeated" not in await client.submit_choice("cyd", 2, 0, "cyd")
        again = await client.submit_choice("cyd", 2, 1, "cyd")
        assert again["repeated"]
        await api.vote("cyd", 0, election_id=2, transaction_id="cyd", wait=20)  # now the gateway knows it, too
        await assert_same_vote(again, "cyd", 1, election_id=2)

        height = again["block_number"] or 0
        await until(lambda: gateway.follower.head.header.number >= height, "the gateway knows the last block")
        for name in ("ann's", "nobody's", str(sealed["record_id"]), str(sealed["transaction_hash"])):
            status = (await api.get("/api/votes/transaction-status", election_id=1, transaction_id=name)).json()
            assert await client.get_vote_confirmation_status(name, 1) == status
            assert await client.wait_for_confirmation(name, 1, 0) == status
            assert await client.get_transaction_receipt(name, 1) == (None if name == "nobody's" else status)
        for election in (1, 2):
            results = (await api.get("/api/votes/results", election_id=election)).json()
            assert await client.get_election_results(election) == results
        assert results["results"][0]["count"] is None
        state, ready = await client.get_blockchain_state(2), (await api.get("/ready")).json()
        assert (state["height"], state["block_hash"], state["total"]) == (ready["height"], ready["block_hash"], 1)

        audit = (await api.post("/api/votes/verify-blockchain", {"election_id": 1}, Prefer="wait=20")).json()
        report, own = await client.verify_blockchain_integrity(1), ("job_id", "started_at", "validators", "whole_chain")
        assert set(report) == set(audit) - {"progress_url"}
        assert without(report, *own) == without(audit, *own, "progress_url")
        probed = (await api.post("/api/admin/validators/refresh-status")).json()["validators"]
        for one, other in zip(await client.refresh_validator_status(), probed, strict=True):
            timed = ("latency_ms", "last_seen_at", "status")  # these depend on timing
            assert (set(one), without(one, *timed)) == (set(other), without(other, *timed))


@pytest.mark.slow
async def test_client_waits_out_an_outage_and_logs_it(network: Network, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    async with BlockchainClient(config=client_settings(network), submit_wait_s=0.2) as client:
        await client.submit_vote("first", 1, "§", "first")
        await client.wait_for_confirmation("first", 1, 20)
        await client.get_election_results(1)
        network.kill_all()
        reports = await client.refresh_validator_status()
        assert {report["status"] for report in reports} == {"unreachable"}
        pending = await client.submit_vote("ann", 1, "§", "tx")
        assert pending["status"] == "pending"
        assert "only in this process's memory" in str(pending["warning"])
        assert (await client.wait_for_confirmation("tx", 1, 0.1))["status"] == "pending"
        with pytest.raises(NoValidator):
            await client.get_vote_confirmation_status("nobody's", 1)
        assert (await client.get_election_results(1))["stale"]
        network.revive_all()
        confirmed = await client.wait_for_confirmation("tx", 1, 30)
        assert (confirmed["status"], confirmed["block_number"] is not None) == ("confirmed", True)
    text = caplog.text
    for line in (
        "✓ validator-1 is healthy",
        "✗ validator-3 is unreachable: ",
        "Validator health check: 3/3 healthy",
        "Validator health check: 0/3 healthy",
        "level 1: all validators",
        "level 3: ",
    ):
        assert line in text, line
    assert "ann" not in text
    assert "§" not in text
    assert "wait in the journal" not in text, "there is none"


async def test_votes_are_logged_at_debug_with_only_a_nullifier_prefix(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    async with BlockchainClient(config=client_settings(network)) as client:
        await client.submit_vote("a-recognisable-voter", 1, "§", "tx")
        nullifier = client._runtime.gateway.elections.key(1).nullifier("a-recognisable-voter").hex()  # type: ignore[union-attr]
    lines = [record for record in caplog.records if record.name == library.__name__]
    assert [record.levelname for record in lines] == ["DEBUG"]
    assert nullifier[:8] in lines[0].getMessage()
    assert nullifier not in caplog.text
    assert "recognisable" not in caplog.text


async def test_validator_http_error_is_logged_with_its_status(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    async def busy(_: web.Request) -> web.Response:
        return web.Response(status=503)

    app = web.Application()
    app.router.add_post("/", busy)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    nodes = (ValidatorNode("validator-2", f"http://127.0.0.1:{runner.addresses[0][1]}", ""),)
    async with BlockchainClient(nodes, config=client_settings(network)) as client:
        (report,) = await client.refresh_validator_status()
        assert report["status"] == ValidatorStatus.DEGRADED.value
        await until(lambda: "⚠ validator-2 returned status 503" in caplog.text, "it is logged")
    await runner.cleanup()


async def test_client_errors_reveal_neither_voter_nor_ballot(network: Network) -> None:
    async with BlockchainClient(config=client_settings(network)) as client:
        for voter, election, ballot, transaction in (
            ("SECRET" * 50, 1, "x", "t"),
            (["SECRET"], 1, "x", "t"),
            ("SECRET", "one", "x", "t"),
            ("SECRET", 1, "", "t"),
            ("SECRET", 1, None, "t"),
            ("SECRET", 1, "SECRET" * 50_000, "t"),
            ("SECRET", 1, b"SECRET \xff", "t"),
            ("SECRET", 1, "SECRET \ud800", "t"),
            ("SECRET", 1 << 256, "SECRET", "t"),
            ("SECRET", 1, "x", "SECRET" * 50),
        ):
            fields: Any = (voter, election, ballot, transaction)
            with pytest.raises(Problem) as refused:
                await client.submit_vote(*fields)
            assert refused.value.status == 422
            assert "SECRET" not in "".join(traceback.format_exception(refused.value))
        for identity in ("", "x" * 257):
            with pytest.raises(Problem, match="transaction_id has"):
                await client.wait_for_confirmation(identity, 1, 1)
        with pytest.raises(Problem, match="election_id: expected a whole number"):
            await client.get_election_results("one")


def client_threads() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name == "psephos-client"]


async def test_closing_the_client_at_any_time_leaves_no_thread(network: Network) -> None:
    before = len(client_threads())
    for pause_s in (0, 0.01, 0.1):
        client = BlockchainClient(config=client_settings(network))
        await client.start()
        await asyncio.sleep(pause_s)
        await client.close()
        await until(lambda: len(client_threads()) == before, "its thread has ended")


async def test_one_client_serves_every_event_loop_and_thread(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    """Flask, Celery and test runners start a new event loop for each piece of work, and close it afterwards."""
    monkeypatch.setattr(library, "_client", None)
    client_settings(network)
    write_client_toml(network)
    monkeypatch.setenv(library.CONFIG_VARIABLE, str(network.folder / "client.toml"))

    async def vote(number: int) -> tuple[str, str]:
        client = await library.get_blockchain_client()
        receipt = await client.submit_vote(f"voter-{number}", 1, "§", f"tx-{number}")
        return receipt["status"], (await client.wait_for_confirmation(f"tx-{number}", 1, 20))["status"]

    one_by_one = [await asyncio.to_thread(asyncio.run, vote(number)) for number in range(4)]
    assert one_by_one == [("confirmed", "confirmed")] * 4
    at_once = await asyncio.gather(*(asyncio.to_thread(asyncio.run, vote(10 + number)) for number in range(4)))
    assert {last for _, last in at_once} == {"confirmed"}
    client = library.get_blockchain_client_sync()
    assert (await client.get_election_results(1))["total"] == 8
    await library.close_blockchain_client()


async def test_pending_vote_is_delivered_after_its_event_loop_ends(network: Network) -> None:
    client = BlockchainClient(config=client_settings(network), submit_wait_s=0.1)
    await client.submit_vote("first", 1, "§", "first")
    await client.wait_for_confirmation("first", 1, 20)
    network.mining = False
    receipt = await asyncio.to_thread(asyncio.run, client.submit_vote("ann", 1, "§", "ann's"))
    assert receipt["status"] == "pending"
    network.mining = True
    assert (await client.wait_for_confirmation("ann's", 1, 20))["status"] == "confirmed"
    await client.close()


async def test_call_in_progress_fails_when_the_client_is_closed(network: Network) -> None:
    client = BlockchainClient(config=client_settings(network), submit_wait_s=60)
    await client.submit_vote("first", 1, "§", "first")
    network.mining = False
    waits = asyncio.create_task(client.submit_vote("ann", 1, "§", "ann's"))
    await until(lambda: client._runtime.gateway.outbox.pending_count == 1, "it waits")  # type: ignore[union-attr]
    with pytest.raises(ClientError, match="ann's"):
        await client.close(0)
    with pytest.raises(ClientError, match="closed"):
        await waits


async def test_a_new_client_starts_at_the_head_and_its_close_delivers(network: Network) -> None:
    network.go_on(20)
    heights: list[int] = []

    def note(method: str, result: Any) -> Any:
        if method == "poa_getBlocks":
            heights.extend(int(block["certificate"]["height"], 16) for block in result)
        return result

    for proxy in network.proxies:
        proxy.tamper = note
    async with BlockchainClient(config=client_settings(network), submit_wait_s=0) as client:
        assert (await client.submit_vote("ann", 1, "§", "tx"))["status"] == "pending"
        await client.close(60)
        assert (await client.get_election_results(1))["total"] == 1
    assert min(heights) == 20


@pytest.mark.parametrize("end", ["close", "exception", "finally", "cancel", "replace"])
async def test_a_client_never_ends_in_silence_about_unknown_outcomes(
    network: Network, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, end: str
) -> None:
    monkeypatch.setattr(library, "CLOSE_WAIT_S", 0)
    network.kill_all()
    client, before = BlockchainClient(config=client_settings(network), submit_wait_s=0), set(client_threads())
    for name in ("tx-1", "tx-2"):
        await client.submit_vote(name, 1, "§", name)
    await client.create_election({"election_id": 7, "title": "t", "options": ["a"]})
    if end == "close":
        with pytest.raises(ClientError, match="'tx-2'") as error:
            await client.close(0.01)
        assert (error.value.transaction_ids, error.value.election_ids) == (["tx-1", "tx-2"], [7])
    elif end == "exception":
        with pytest.raises(KeyError):
            async with client:
                raise KeyError
    elif end == "finally":
        with contextlib.suppress(KeyError):
            try:
                raise KeyError
            finally:
                await client.close(0)
    elif end == "cancel":
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.close(3600), 0.01)
    else:
        monkeypatch.setattr(library, "_client", client)
        await (await library.init_blockchain_client(config=client_settings(network))).close()
    assert ("2 votes were not final" in caplog.text) == (end != "close")
    assert "tx-" not in caplog.text
    await until(lambda: set(client_threads()) <= before, "its thread has ended")


@pytest.mark.slow
async def test_two_processes_with_one_key_warn_and_a_restart_does_not(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway() as (_, api):
        await api.vote("first", wait=30)
        network.mining = False
        for count in (1, 2):  # after the restart, one other transaction has both ballots
            await api.vote(f"waits-{count}", wait=0)
            await until(partial(lambda count: len(network.node.mempool) == count, count), "it is sent", 60)
    async with network.gateway() as (gateway, api):
        await until(lambda: gateway.sender.in_flight_count, "they are signed again", 60)
        network.mining = True
        assert (await api.vote("restarted", wait=30)).status_code == 200
        assert "another process signs" not in caplog.text
        async with BlockchainClient(config=client_settings(network), submit_wait_s=30) as client:
            await client.submit_vote("ann", 1, "§")
            await api.vote("bob", wait=30)
            await client.submit_vote("cyd", 1, "§")
    assert caplog.text.count(f"another process signs with the key of 0x{GATEWAY_KEY.address.hex()}") == 2


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
async def test_a_forked_process_has_a_client_of_its_own(network: Network) -> None:
    """A process may fork after it has used its client, as in Celery, multiprocessing or `gunicorn --preload`."""
    client = BlockchainClient(config=client_settings(network))
    await client.submit_vote("parent", 1, "§", "parent's")
    forked = multiprocessing.get_context("fork").Process(target=_vote_in_a_child, args=(client,))
    forked.start()
    await asyncio.to_thread(forked.join, 60)
    assert forked.exitcode == 0
    assert (await client.submit_vote("parent again", 1, "§", "last"))["status"] == "confirmed"
    assert (await client.get_election_results(1))["total"] == 3
    await client.close()


def _vote_in_a_child(client: BlockchainClient) -> None:
    asyncio._set_running_loop(None)  # the parent's loop does not run in the child

    async def vote() -> str:
        await client.submit_vote("child", 1, "§", "child's")
        return (await client.wait_for_confirmation("child's", 1, 30))["status"]

    os._exit(0 if asyncio.run(vote()) == "confirmed" else 1)


async def test_process_shares_one_global_client(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(library, "_client", None)
    with pytest.raises(ClientError, match="init_blockchain_client"):
        library.get_blockchain_client_sync()
    client = await library.init_blockchain_client(config=client_settings(network))
    assert library.get_blockchain_client_sync() is client
    assert await library.get_blockchain_client() is client
    await library.close_blockchain_client()
    with pytest.raises(ClientError):
        library.get_blockchain_client_sync()


def test_only_a_misspelt_key_of_client_toml_gets_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    create(tmp_path, local_network(1, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    file = tmp_path / "client.toml"
    file.write_text('key_pasword_file = "s3cret"\n' + file.read_text())
    library.load_client_config(file)
    (warning,) = caplog.messages
    assert warning.endswith("the key 'key_pasword_file' is unknown. Did you mean key_password_file?")


def test_a_dev_network_writes_all_that_a_client_needs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made = create(tmp_path / "data", local_network(3, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    monkeypatch.delenv(library.CONFIG_VARIABLE, raising=False)
    (tmp_path / "deeper").mkdir()
    monkeypatch.chdir(tmp_path / "deeper")
    found = library.load_client_config()
    assert found.validators == DEFAULT_VALIDATORS
    assert [node.rpc_url for node in found.validators] == [one.url for one in made.of_kind("validator")]
    assert BlockchainClient().validators == DEFAULT_VALIDATORS
    monkeypatch.setenv(library.CONFIG_VARIABLE, str(tmp_path / "nowhere.toml"))
    with pytest.raises(ConfigError, match=r"nowhere\.toml"):
        BlockchainClient()


@pytest.mark.slow
def test_importing_the_client_loads_no_server_or_database() -> None:
    code = (
        "import sys, gateway.blockchain_client; "
        "bad = {'plyvel', 'plyvel_next', 'aiohttp.web', 'uvloop', 'gateway.server', 'node.store'} & {*sys.modules}; "
        "sys.exit(str(bad) if bad else 0)"
    )
    root = Path(__file__).resolve().parents[2]
    done = subprocess.run([sys.executable, "-c", code], cwd=root, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_the_checkouts_configuration_is_found_from_any_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    expected = Path(__file__).resolve().parents[2] / "data" / "client.toml"
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv(CONFIG_VARIABLE, raising=False)
    monkeypatch.setattr(Path, "is_file", lambda path: path == expected)
    assert _find_config() == expected


async def test_calls_fail_once_a_background_task_has_died(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    def buggy(*_: object) -> None:
        raise AttributeError("a planted bug")

    async with BlockchainClient(config=client_settings(network), submit_wait_s=3600) as client:
        with monkeypatch.context() as patch:
            patch.setattr(Sender, "submit", buggy)
            for _ in range(2):  # a call that is waiting, and a later one
                with pytest.raises(ClientError, match=r"the client has failed .*a planted bug"):
                    await asyncio.wait_for(client.submit_vote("ann", 1, "sealed"), 60)
        with contextlib.suppress(ClientError):  # whether the vote was taken before the task died depends on timing
            await client.close()
        assert (await client.submit_vote("ann", 1, "sealed"))["status"] == "confirmed"
