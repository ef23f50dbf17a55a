"""Edge cases for anchors: id formats, conflicts between gateways, fees paid, and callbacks whose anchor was lost."""

import uuid
from collections.abc import Callable
from hashlib import sha1, sha256
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.contracts.addresses import ANCHORS
from gateway.anchors import service as anchors
from gateway.config import CallbacksConfig
from gateway.messages.requests import parse_batch_id
from light.checking.identifiers import anchor_id, batch_text, job_id
from light.checking.records import Anchor, anchor_call
from tests.support.gateway.network import Network, until
from tests.support.node.lone_node import ADDRESSES, GATEWAY_KEY

BATCH = uuid.UUID("2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11")


def body(root: str) -> dict[str, object]:
    return {"batch_id": str(BATCH), "merkle_root": root, "product_count": 3}


@given(st.uuids())
def test_anchor_and_job_ids_match_uuid5(batch: uuid.UUID) -> None:
    batch_id = batch.bytes + bytes(16)
    assert anchor_id(batch_id) == str(uuid.uuid5(batch, "psephos:anchor"))
    assert job_id(batch_id) == str(uuid.uuid5(batch, "psephos:job"))


@given(st.uuids(), st.sampled_from([str, lambda one: str(one).upper(), "{{{}}}".format, "urn:uuid:{}".format]))
def test_batch_id_is_parsed_in_every_uuid_spelling(batch: uuid.UUID, written: Callable[[uuid.UUID], str]) -> None:
    text = written(batch)
    assert parse_batch_id(text) == batch.bytes + bytes(16)
    assert batch_text(parse_batch_id(text)) == str(batch)


@pytest.mark.parametrize(
    "text",
    [
        *("", "0" * 31, "0" * 33, "0" * 31 + "g", "0" * 30 + " 0", " " + "0" * 32, "0" * 30 + "_0"),
        # Python's `uuid` library accepts these, although they have too few digits.
        *("  " + "1" * 30, "1" * 30 + "  ", "0x" + "1" * 30, "{0x" + "1" * 30 + "}", "urn:uuid:" + "1" * 31 + "\n"),
        *("{" + "1" * 30 + "_1}", "urn:uuid:" + "\uff11" * 32, "\uff11" * 32),
    ],
)
def test_invalid_batch_id_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="expected a UUID"):
        parse_batch_id(text)


@pytest.mark.parametrize("final", [True, False])
async def test_repeated_anchor_conflicts_unless_all_fields_match(network: Network, final: bool) -> None:
    first = {"batch_id": str(BATCH), "merkle_root": "ab" * 32, "product_count": 20, "algorithm": "rfc6962-sha256"}
    stands = {name: value for name, value in first.items() if name != "batch_id"}
    async with network.gateway() as (gateway, api):
        if not final:
            network.kill_all()
            await until(lambda: gateway.health.level() == 3, "level 3")
        assert (await api.post("/v1/anchor", first)).status_code == 202
        if final:
            await until(lambda: gateway.outbox.pending_count == 0, "it is final")
        assert (await api.post("/v1/anchor", first)).status_code == 200
        changes = [("product_count", 2), ("algorithm", "sha256-sorted-pairs"), ("merkle_root", "cd" * 32)]
        for field, value in (*changes, ("algorithm", None)):
            refused = await api.post("/v1/anchor", first | {field: value})
            assert (refused.status_code, refused.json()["code"]) == (409, "anchor-exists"), refused.text
            shown = refused.json()["standing"]
            assert shown | stands == shown, "what stands is shown"
            assert (shown["status"], "block_number" in shown) == ("completed" if final else "pending", final)
            assert str(stands[field]) in refused.json()["detail"]


async def test_anchor_is_refused_if_another_product_count_was_anchored_first(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        network.kill_all()
        await until(lambda: gateway.health.level() == 3, "level 3")
        assert (await api.post("/v1/anchor", body("ab" * 32))).status_code == 202
        other = anchor_call(Anchor(BATCH.bytes + bytes(16), bytes.fromhex("ab" * 32), 20, ""))
        nonce = network.node.chain.state().nonce(GATEWAY_KEY.address)
        network.node.include(network.node.sign(GATEWAY_KEY, ADDRESSES["Anchors"], other, nonce=nonce))
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "its end is known", 20)
        shown = (await api.get(f"/v1/anchor/{BATCH}")).json()
        assert (shown["status"], shown["product_count"]) == ("completed", 20)
        assert "another product_count (20, not 3)" in shown["refused"]["reason"]
        checked = (await api.get(f"/v1/verify/{BATCH}")).json()
        assert (checked["valid"], checked["product_count"], checked["refused"]) == (True, 20, shown["refused"])


async def test_anchor_that_becomes_final_during_a_read_is_shown_with_its_block(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway() as (gateway, api):
        network.mining = False
        assert (await api.post("/v1/anchor", body("ab" * 32))).status_code == 202

        async def deny_too_late(*_: object) -> set[bytes]:
            network.mining = True
            await until(lambda: gateway.outbox.pending_count == 0, "it is final", 30)
            return set()

        monkeypatch.setattr(anchors, "OVERTAKEN_S", 60)
        monkeypatch.setattr(gateway.anchors.reader_lookups, "find_anchored", deny_too_late)
        shown = (await api.get(f"/v1/anchor/{BATCH}")).json()
        assert (shown["status"], shown["block_number"] is None) == ("completed", False)


@pytest.mark.usefixtures("patient_anchor_lookups")
async def test_readers_do_not_keep_a_new_anchor_from_hearing_of_its_conflict(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = anchor_call(Anchor(BATCH.bytes + bytes(16), bytes.fromhex("ab" * 32), 3, ""))
    network.node.include(network.node.sign(GATEWAY_KEY, ADDRESSES["Anchors"], other))
    network.mining = False
    async with network.gateway() as (_, api):
        for _number in range(2):
            waiting = body("ab" * 32) | {"batch_id": str(uuid.uuid4())}
            assert (await api.post("/v1/anchor", waiting)).status_code == 202
        monkeypatch.setattr(anchors, "OVERTAKEN_S", 60)
        for pause in ("LOOKUP_PAUSE_S", "LOOKUP_PAUSE_S_MAX"):  # after a lookup of several batches
            monkeypatch.setattr(f"gateway.anchors.lookups.{pause}", 3_600)
        assert (await api.get("/v1/anchors/stats")).json()["total"] == 3
        assert (await api.post("/v1/anchor", body("cd" * 32))).status_code == 409


async def test_unknown_algorithm_is_refused_with_a_list_of_known_ones(network: Network) -> None:
    async with network.gateway() as (_, api):
        for name in ("sha256", "SHA256", "RFC6962-SHA256", ""):
            refused = await api.post("/v1/anchor", body("ab" * 32) | {"algorithm": name})
            assert refused.status_code == 422
            assert "algorithm: expected one of rfc6962-sha256, " in refused.json()["detail"]


async def test_the_price_that_was_paid_is_shown(network: Network) -> None:
    async with network.gateway() as (_, api):
        data = anchor_call(Anchor(BATCH.bytes + bytes(16), bytes(32), 1, ""))
        paid = network.node.sign(
            GATEWAY_KEY, ADDRESSES["Anchors"], data, max_fee_per_gas=9 * 10**9, max_priority_fee_per_gas=25 * 10**8
        )
        network.node.include(paid)
        shown = (await api.get(f"/v1/anchor/{BATCH}")).json()
        assert (shown["status"], shown["gas_price_gwei"]) == ("completed", 2.5)


async def test_callback_for_an_anchor_that_was_never_journaled_is_dropped(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The process died after it noted the callback, but before it journaled or acknowledged the anchor."""
    monkeypatch.setattr(anchors, "ASK_AGAIN_S", 0.01)
    monkeypatch.setattr(anchors, "DENIALS_MAX", 3)
    secret = tmp_path / "callback.secret"
    secret.write_text("11" * 32)
    secret.chmod(0o600)
    callbacks = CallbacksConfig(hosts=("127.0.0.1:9",), secret=secret, folder=tmp_path / "callbacks")
    async with network.gateway(callbacks=callbacks) as (gateway, _):
        await gateway.callbacks.register(Anchor(BATCH.bytes + bytes(16), bytes(32), 1, ""), "http://127.0.0.1:9/told")
    assert list(callbacks.folder.glob("*.json"))
    async with network.gateway(callbacks=callbacks) as (gateway, _):
        await until(lambda: not list(callbacks.folder.glob("*.json")), "it is forgotten", 20)
        assert gateway.callbacks.waiting() == []


async def test_an_anchor_is_found_by_its_own_id_after_a_restart_too(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        network.kill_all()
        await until(lambda: gateway.health.level() == 3, "level 3")
        anchor_id = (await api.post("/v1/anchor", body("ab" * 32))).json()["anchor_id"]
    async with network.gateway() as (_, api):
        shown = (await api.get(f"/v1/anchor/{anchor_id}")).json()
        assert shown["batch_id"] == str(BATCH)
        assert shown["status"] in ("pending", "processing")


async def test_a_batch_that_only_begins_with_a_uuid_shares_no_id_with_it(network: Network) -> None:
    twin = BATCH.bytes + bytes(15) + b"\1"
    for batch_id, root in ((BATCH.bytes + bytes(16), b"\xaa"), (twin, b"\xbb")):
        sent = network.node.sign(GATEWAY_KEY, ANCHORS, anchor_call(Anchor(batch_id, root * 32, 3, "")))
        network.node.include(sent)
    async with network.gateway() as (_, api):
        false, true = (await api.get("/v1/anchors")).json()["anchors"]
        assert (true["batch_id"], false["batch_id"]) == (str(BATCH), "0x" + twin.hex())
        assert false["id"] == false["anchor_id"] == str(uuid.UUID(bytes=sha256(twin).digest()[:16], version=5))
        assert false["job_id"] == str(uuid.UUID(bytes=sha1(twin + b"psephos:job").digest()[:16], version=5))
        assert (await api.get(f"/v1/anchor/{BATCH}")).json()["merkle_root"] == "aa" * 32
        assert (await api.get(f"/v1/anchor/{false['batch_id']}")).status_code == 422
        by_transaction = await api.get(f"/v1/verify/transaction/0x{sent.hash.hex()}")
        assert by_transaction.is_success
        assert str(BATCH) not in by_transaction.text
        assert f"/tx/0x{sent.hash.hex()}" in (await api.get("/api/search", q=false["batch_id"])).text
