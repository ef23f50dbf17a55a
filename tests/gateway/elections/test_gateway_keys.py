"""Tests elections that use a random key. Also tests that a gateway finds records by id after losing its data."""

import asyncio
import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from chain.genesis import genesis_document
from chain.signing import SigningKey
from gateway.config import ElectionsConfig, GatewayConfig
from gateway.elections import keys as election_keys
from gateway.elections import registry, upkeep
from gateway.elections.keys import ElectionKeys
from gateway.messages.problems import Problem
from gateway.messages.requests import ElectionBody
from gateway.outbox.disk import InUse
from gateway.outbox.journal import open_journal
from gateway.server import open_gateway
from light.checking.records import create_call
from light.reading.definitions import ProvenElection
from serving.disk.keyfiles import SecretError
from serving.monitoring.warnings import WriteTimer
from tests.support.gateway.network import SECRET, Caller, Network, until
from tests.support.gateway.records import DOMAIN
from tests.support.node.lone_node import ADDRESSES, GATEWAY_KEY

OTHER_KEY = SigningKey(bytes([21] * 32))
RANDOM = {"election_id": 1, "title": "Lunch", "options": ["soup", "bread"], "voter_key": "random"}


async def status(api: Caller, name: str) -> dict[str, Any]:
    response = await api.get("/api/votes/transaction-status", transaction_id=name, election_id=1)
    return {"http": response.status_code, **response.json()}


async def test_a_record_is_found_by_its_record_id_after_every_loss(network: Network) -> None:
    """The same ballot sent with a second transaction_id is the same record. Its record_id always finds it."""
    async with network.gateway() as (_, api):
        record = (await api.vote("ann", 1, transaction_id="first", wait=20)).json()
        again = await api.vote("ann", 1, transaction_id="second", wait=20)
        assert (again.status_code, again.json()["record_id"]) == (200, record["record_id"])
        assert (await status(api, "second"))["status"] == "confirmed"
        receipt = await api.get("/api/votes/receipt", transaction_id="second", election_id=1)
        assert receipt.status_code == 200, receipt.text
    shutil.rmtree(network.folder / "gateway")
    async with network.gateway() as (_, api):
        forgotten = await status(api, "second")
        assert (forgotten["status"], "send the ballot again" in forgotten["reason"]) == ("unknown", True)
        for name in ("first", record["record_id"], record["transaction_hash"]):
            found = await status(api, name)
            assert (found["status"], found["block_hash"]) == ("confirmed", record["block_hash"]), name
        again = await api.vote("ann", 1, transaction_id="second", wait=20)
        assert again.status_code == 200, again.text
        for name in ("record_id", "transaction_hash", "ballot_index", "block_hash"):
            assert (again.json()[name], (await status(api, "second"))[name]) == (record[name], record[name])
        receipt = await api.get("/api/votes/receipt", transaction_id="second", election_id=1)
        assert receipt.status_code == 200, receipt.text


@pytest.mark.slow
async def test_random_key_works_on_one_gateway_and_is_erased_when_the_tally_is_final(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upkeep, "SAVE_INTERVAL_S", 0.05)
    file = network.folder / "one" / "election-keys" / "1.key"
    async with network.gateway("one") as (gateway, api):
        made = await api.post("/api/elections", RANDOM | {"delivery_grace_s": 0}, Prefer="wait=20")
        assert (made.status_code, made.json()["voter_key"]) == (201, "random"), made.text
        assert file.stat().st_mode & 0o777 == 0o600
        same = await api.post("/api/elections", RANDOM | {"delivery_grace_s": 0}, Prefer="wait=20")
        assert same.status_code == 200, same.text
        shared = await api.post("/api/elections", RANDOM | {"delivery_grace_s": 0, "voter_key": "shared"})
        assert (shared.status_code, shared.json()["code"]) == (409, "election-exists")
        record = (await api.vote("ann", 1, transaction_id="ann's", wait=20)).json()
        assert record["status"] == "confirmed"
        derived = gateway.elections.keys.derived(1)
        assert record["record_id"] != "0x" + derived.record_id("ann's").hex()
        async with network.gateway("two") as (_, other):
            assert (await other.get("/api/elections/1")).json()["voter_key"] == "elsewhere"
            refused = await other.vote("bob", 0)
            assert (refused.status_code, refused.json()["code"]) == (409, "key-mismatch")
            assert ((await status(other, "ann's"))["http"], (await status(other, "x"))["code"]) == (409, "key-mismatch")
            assert (await status(other, record["record_id"]))["status"] == "confirmed"
            lost = await other.get("/api/votes/receipt", transaction_id="ann's", election_id=1)
            assert (lost.status_code, lost.json()["code"]) == (409, "key-mismatch")
    async with network.gateway("one") as (gateway, api):  # after a restart, the gateway finds the key again
        assert (await api.vote("ann", 1, transaction_id="ann's", wait=20)).json()["record_id"] == record["record_id"]
        assert (await api.post("/api/elections/1/close", Prefer="wait=20")).status_code == 200
        network.node.mine()
        await until(lambda: not file.exists(), "the key is erased")
        assert gateway.elections.keys.random(1) is None
        assert (await api.get("/api/elections/1")).json()["voter_key"] == "elsewhere"
        assert (await status(api, record["record_id"]))["status"] == "confirmed"
        result = (await api.get("/api/votes/results", election_id=1)).json()
        assert (result["total"], result["preliminary"], result["verified"]) == (1, False, True)
    async with network.gateway("one") as (_, api):
        assert (await status(api, "never"))["code"] == "key-mismatch"


async def test_random_key_is_erased_if_the_election_exists_with_another_key(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upkeep, "SAVE_INTERVAL_S", 0.05)
    async with network.gateway() as (gateway, api):
        made = await api.post("/api/elections", RANDOM | {"voter_key": "shared"}, Prefer="wait=20")
        assert made.json()["voter_key"] == "shared"
        other = await api.post("/api/elections", RANDOM, Prefer="wait=20")
        assert (other.status_code, other.json()["code"]) == (409, "election-exists")
        await gateway.elections.keys.make(1)  # as if it had been requested before the election was known here
        await until(lambda: not gateway.elections.keys.next_random_ids(9), "the key is erased")
        assert (await api.vote("ann", 1, wait=20)).status_code == 200


async def test_random_key_of_a_refused_election_is_erased(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    """The gateway stores only a limited number of keys. The keys of refused elections must not fill that store."""
    monkeypatch.setattr(upkeep, "SAVE_INTERVAL_S", 0.05)
    async with network.gateway(elections=ElectionsConfig()) as (gateway, api):
        over = await api.post("/api/elections", RANDOM | {"closes_at": 1})
        assert (over.status_code, gateway.elections.keys.next_random_ids(9)) == (422, [1])
        monkeypatch.setattr(registry, "UNUSED_S", 0)
        await until(lambda: not gateway.elections.keys.next_random_ids(9), "the key is erased")
        network.mining = False
        monkeypatch.setattr(registry, "UNUSED_S", 3_600)
        assert (await api.post("/api/elections", RANDOM, Prefer="wait=0")).status_code == 202
        monkeypatch.setattr(registry, "UNUSED_S", 0)
        await gateway.elections.erase_old_keys()
        assert gateway.elections.keys.next_random_ids(9) == [1], "an election with this key is on its way"
        network.mining = True
        await until(lambda: not gateway.outbox.pending_count, "the election is there")
        assert (await api.vote("ann", 1, wait=20)).status_code == 200


async def test_a_key_is_kept_if_its_election_is_created_during_the_search_for_unused_keys(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The creation has waited through a long halt. A response from before the halt's end arrives after it."""
    async with network.gateway(elections=ElectionsConfig()) as (gateway, api):
        network.mining = False
        assert (await api.post("/api/elections", RANDOM, Prefer="wait=0")).status_code == 202
        read = gateway.chain.election

        async def read_slowly(id_: int, known: ProvenElection | None) -> ProvenElection | None:
            found = await read(id_, known)
            network.mining = True
            await until(lambda: not gateway.outbox.pending_count, "the election is there")
            return found

        monkeypatch.setattr(registry, "UNUSED_S", 0)
        monkeypatch.setattr(gateway.chain, "election", read_slowly)
        await gateway.elections.erase_old_keys()
        vote = await api.vote("ann", 1, wait=20)
        assert vote.status_code == 200, vote.text


async def test_a_retry_of_a_creation_does_not_erase_the_key_of_its_first_votes(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway(elections=ElectionsConfig()) as (gateway, _):
        elections = gateway.elections

        async def create_and_vote() -> bytes:
            key = await elections.random_key(1)
            monkeypatch.setattr(elections, "pending_ballots", lambda _: 1)
            return key.check

        first, retry = await asyncio.gather(create_and_vote(), create_and_vote())
        assert first == retry == elections.key(1).check


async def test_an_unused_key_is_kept_if_it_is_requested_during_the_read(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway(elections=ElectionsConfig()) as (gateway, _):
        elections = gateway.elections
        key = await elections.random_key(1)

        async def request_again(id_: int) -> None:
            await elections.random_key(id_)

        monkeypatch.setattr(elections, "current", request_again)
        elections._asked_at[1] -= registry.UNUSED_S
        await elections.erase_old_keys()
        assert elections.keys.random(1) is key


async def test_a_key_whose_file_is_gone_is_not_used_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_: Path) -> None:
        raise OSError("no sync")

    keys = ElectionKeys(SECRET, DOMAIN, tmp_path, WriteTimer())
    await keys.make(7)
    monkeypatch.setattr("serving.disk.files.sync_folder", fail)
    with pytest.raises(OSError, match="no sync"):
        await keys.erase(7)
    assert keys.random(7) is None


async def test_a_key_that_is_being_erased_is_not_given_to_a_new_election(tmp_path: Path) -> None:
    keys = ElectionKeys(SECRET, DOMAIN, tmp_path, WriteTimer())
    old = await keys.make(7)
    _, _, new = await asyncio.gather(keys.erase(7), keys.erase(7), keys.make(7))
    assert new.check != old.check
    assert keys.random(7) is new
    assert ElectionKeys(SECRET, DOMAIN, tmp_path, WriteTimer()).matching(7, None).check == new.check


async def test_an_erasure_that_waits_for_the_disk_spares_a_newer_key(tmp_path: Path) -> None:
    keys = ElectionKeys(SECRET, DOMAIN, tmp_path, WriteTimer())
    await keys.make(7)
    _, new, _ = await asyncio.gather(keys.make(8), keys.make(7), keys.erase(7))
    assert ElectionKeys(SECRET, DOMAIN, tmp_path, WriteTimer()).matching(7, None).check == new.check


async def test_a_key_whose_file_cannot_be_deleted_is_tried_again(tmp_path: Path) -> None:
    keys = ElectionKeys(SECRET, DOMAIN, tmp_path, WriteTimer())
    await keys.make(7)
    (tmp_path / "7.key").unlink()
    (tmp_path / "7.key").mkdir()
    with pytest.raises(OSError, match=r"7\.key"):
        await keys.erase(7)
    assert keys.next_random_ids(9) == [7]


async def test_a_random_key_is_durable_before_it_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "keys"
    keys = ElectionKeys(SECRET, DOMAIN, folder, WriteTimer())
    made = await keys.make(7)
    assert (await keys.make(7)) is made
    assert made.check != keys.derived(7).check
    assert keys.matching(7, None) is keys.matching(7, made.check) is made
    assert keys.matching(7, keys.derived(7).check) is keys.matching(7, bytes(32)) is keys.derived(7)
    (folder / "8.new").write_text("torn")  # the gateway stopped while it wrote the next key
    again = ElectionKeys(SECRET, DOMAIN, folder, WriteTimer())
    assert again.next_random_ids(9) == [7]
    assert again.matching(7, None).check == made.check
    await again.make(8)
    await again.erase(7)
    assert ElectionKeys(SECRET, DOMAIN, folder, WriteTimer()).next_random_ids(9) == [8]
    monkeypatch.setattr(election_keys, "RANDOM_MAX", 1)
    with pytest.raises(Problem, match="already"):
        await again.make(9)
    (folder / "8.key").chmod(0o644)
    with pytest.raises(SecretError, match="0600"):
        ElectionKeys(SECRET, DOMAIN, folder, WriteTimer())
    blocked = tmp_path / "blocked"
    blocked.write_text("a file where the folder should be")
    with pytest.raises(Problem, match="cannot be stored"):
        await ElectionKeys(SECRET, DOMAIN, blocked / "keys", WriteTimer()).make(1)


async def test_two_gateways_cannot_share_a_key_or_a_journal(network: Network, tmp_path: Path) -> None:
    files = {name: tmp_path / name for name in ("genesis.json", "gateway.key", "master.secret")}
    files["genesis.json"].write_text(json.dumps(genesis_document(network.node.chain.genesis)))
    for name in ("gateway.key", "master.secret"):
        files[name].write_text("11" * 32)
        files[name].chmod(0o600)

    def config(name: str) -> GatewayConfig:
        paths = {"genesis": "genesis.json", "key": "gateway.key", "master_secret": "master.secret"}
        return network.config(name).model_copy(update={field: files[file] for field, file in paths.items()})

    first = open_gateway(config("one"))
    with pytest.raises(InUse, match="give this one a key of its own"):
        open_gateway(config("two"))
    await first.stop()
    second = open_gateway(config("one"))
    with pytest.raises(InUse, match=r"journal/LOCK is in use .* a folder of its own"):
        open_journal(config("one").journal, config("two").spool, second.domain)
    await second.stop()


@pytest.mark.slow
async def test_ballots_under_a_random_key_are_not_cast_under_another(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another gateway created the election first, with its own key. Using both keys could count a voter twice."""
    monkeypatch.setattr(upkeep, "SAVE_INTERVAL_S", 0.05)
    network.kill_all()
    async with network.gateway(elections=ElectionsConfig()) as (gateway, api):
        await until(lambda: gateway.health.level() == 3, "an outage")
        assert (await api.post("/api/elections", RANDOM, Prefer="wait=0")).status_code == 202
        assert (await api.vote("ann", 0, transaction_id="unseen", wait=0)).status_code == 202
        lunch = ElectionBody.read({"election_id": 1, "title": "Lunch", "options": ["soup", "bread"]})
        other = create_call(1, gateway.elections.definition_of(lunch))
        network.node.include(network.node.sign(GATEWAY_KEY, ADDRESSES["Elections"], other.data))
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "their ends are known", 20)
        item = gateway.ballots.by_alias(gateway.elections.keys.derived(1).record_id("unseen"))
        assert item is None, "it was taken under the random key"
        (refused,) = gateway.ballots.entries.values()
        assert (refused.location, refused.refusal and refused.refusal.name) == (None, "ElectionExists")
        await until(lambda: not gateway.elections.keys.next_random_ids(9), "the useless key is erased", 20)
        assert (await api.vote("ann", 1, wait=20)).status_code == 200
        result = (await api.get("/api/votes/results", election_id=1)).json()
        assert [one["count"] for one in result["results"]] == [0, 1]


@pytest.mark.usefixtures("blind_acceptance")
async def test_random_key_is_refused_while_ballots_are_pending_under_the_shared_key(network: Network) -> None:
    network.kill_all()
    async with network.gateway(elections=ElectionsConfig()) as (gateway, api):
        await until(lambda: gateway.health.level() == 3, "an outage")
        assert (await api.vote("ann", 0, wait=0)).status_code == 202
        refused = await api.post("/api/elections", RANDOM, Prefer="wait=0")
        assert (refused.status_code, refused.json()["code"]) == (409, "ballots-wait")
        assert not gateway.elections.keys.next_random_ids(9)
        assert (await api.post("/api/elections", RANDOM | {"voter_key": "shared"}, Prefer="wait=0")).status_code == 202
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "their ends are known", 20)
        assert (await api.get("/api/votes/results", election_id=1)).json()["total"] == 1
        late = await api.post("/api/elections", RANDOM, Prefer="wait=0")
        assert (late.status_code, late.json()["code"]) == (409, "election-exists")
        assert not gateway.elections.keys.next_random_ids(9), "a key that nobody needs would stop all casting here"
