"""Tests publishing end to end, from a ballot to a public block. A second Psephos network acts as the public chain."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from chain.contracts.proposals import NOBODY, ProposalKind
from chain.domain import Domain
from chain.evm.settings import EvmSettings
from connectors.mirror.publications import PublicationReader
from connectors.publish.delivery import Deliveries
from connectors.publish.preflight import check_endpoints
from connectors.publish.rewind import rewind_publisher
from connectors.publish.service import last_block
from gateway.anchors.publications import Publications
from gateway.config import AnchorsConfig
from light.checking.publication import NETWORKS, Publication, check_publication, parse_publication, publication_document
from light.checking.receipt import InvalidReceipt
from light.following.pool import ValidatorNode
from light.source import Source
from psephos.cli import main
from serving.monitoring.warnings import WriteTimer
from tests.support.gateway.network import Network, until
from tests.support.harness.stalls import stalled
from tests.support.node.lone_node import ALICE, BOB, VALIDATOR_KEYS, LoneNode
from tests.support.readers.outside_checkers import PAGES, ask_pages
from tests.support.readers.publishing import DOMAIN, KEY, PublisherHarness

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"


@pytest.fixture
async def harness(
    network: Network, public: tuple[LoneNode, str], begin: Callable[..., PublisherHarness]
) -> AsyncIterator[PublisherHarness]:
    """A publisher that writes the block hashes of `network` to the public chain."""
    nodes = [ValidatorNode("one", f"http://127.0.0.1:{network.proxies[0].port}", "")]
    source = Source(network.node.chain.genesis, nodes)
    one = begin(public[1])
    async with source.running():
        one.look = lambda: last_block(source)  # type: ignore[method-assign]
        yield one


@pytest.mark.slow
async def test_ballot_receipt_verifies_against_a_public_block(
    network: Network,
    public: tuple[LoneNode, str],
    harness: PublisherHarness,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    domain = network.node.chain.domain
    async with network.gateway() as (_, call):
        assert (await call.vote("ada", transaction_id="tx-1")).status_code == 200
        asked = {"election_id": 1, "transaction_id": "tx-1", "checkpoint": "published"}
        assert (await call.get("/api/votes/receipt", **asked)).json()["code"] == "not-published"
        assert (await harness.step(0)).startswith("sent block")
        public[0].mine(network.node.chain.head.timestamp + 60)
        assert (await harness.step(1)).startswith("✓ published block")
        network.node.mine()  # an empty block is not worth a fee
        assert "no new records" in await harness.step(100)
        (file,) = harness.config.folder.glob("*.json")
        deliveries = Deliveries((call.url,), 137, None)
        for _ in range(2):
            await deliveries.deliver([file])
        await deliveries.close()
        page = (await call.get("/api/publications", network=137)).json()
        assert page == {"publications": [json.loads(file.read_bytes())], "latest_height": int(file.stem)}
        reader = PublicationReader(call.url, domain)
        assert await reader.read() == harness.published(domain)  # as a mirror reads it
        await reader.close()
        receipt = tmp_path / "receipt.json"
        receipt.write_bytes((await call.get("/api/votes/receipt", **asked)).content)
    verify = ["verify", str(receipt), "--genesis-hash", domain.genesis_hash.hex(), "--checkpoint"]
    assert await asyncio.to_thread(main, [*verify, str(file)]) == 0
    said = capsys.readouterr().out
    (published,) = harness.published(domain)
    assert f"block {published.block_number} of polygon, which must have the hash 0x{published.block_hash.hex()}" in said
    assert published.block_hash == public[0].chain.head.hash
    case = (str(receipt), "0x" + domain.genesis_hash.hex(), str(file))
    holds, on_page = ask_pages([case])[case]
    steps = [line[2:].replace("'", "’") for line in said.splitlines() if line.startswith("✓")]
    assert (holds, on_page.splitlines()[-2:]) == (True, steps[-2:])


@pytest.mark.slow
async def test_mismatched_receipt_or_publication_is_refused(
    network: Network,
    public: tuple[LoneNode, str],
    harness: PublisherHarness,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    domain = network.node.chain.domain
    async with network.gateway() as (_, call):
        await call.vote("ada", transaction_id="tx-1")
        await harness.step(0)
        public[0].mine(network.node.chain.head.timestamp + 3 * 86_400)  # 72 hours late; the limit is 48 hours
        harness.publisher.state.timestamps.clear()  # so that it writes the file, as releases up to 2.4 did
        await harness.step(1)
        (file,) = harness.config.folder.glob("*.json")
        assert (await call.post("/api/publications", json.loads(file.read_bytes()))).status_code == 201
        path, asked = "/api/votes/receipt", {"election_id": 1, "transaction_id": "tx-1"}
        late = await call.get(path, **asked, checkpoint="published")
        await call.vote("bob", transaction_id="tx-2")
        after = await call.get(path, **asked | {"transaction_id": "tx-2"})
        outsider = publication_document(replace(parse_publication(file.read_bytes()), index=1))
        assert (await call.post("/api/publications", outsider)).status_code == 422
        network.node.mine(public[0].chain.head.timestamp)
        await call.vote("cy")
        assert (await harness.step(10)).startswith("sent")
        public[0].mine()
        await harness.step(11)
        later = harness.published(domain)[-1].named
        way_out = await call.get(path, **asked, checkpoint="0x" + later.block_hash.hex())
    (tmp_path / "receipt.json").write_bytes(way_out.content)
    arguments = ["verify", str(tmp_path / "receipt.json"), "--genesis-hash", domain.genesis_hash.hex(), "--checkpoint"]
    assert await asyncio.to_thread(main, [*arguments, str(file.with_stem(f"{later.height:012}"))]) == 0
    for response, reason in ((late, "it is dated 7"), (after, "ask for a receipt made at that block")):
        receipt = tmp_path / "receipt.json"
        receipt.write_bytes(response.content)
        arguments = ["verify", str(receipt), "--genesis-hash", domain.genesis_hash.hex(), "--checkpoint", str(file)]
        assert await asyncio.to_thread(main, arguments) == 1
        assert reason in capsys.readouterr().out
        case = (str(receipt), "0x" + domain.genesis_hash.hex(), str(file))
        assert ask_pages([case])[case][0] is False


@pytest.mark.slow
async def test_gateway_refuses_a_second_publication_of_the_same_height(
    network: Network, public: tuple[LoneNode, str], harness: PublisherHarness, begin: Callable[..., PublisherHarness]
) -> None:
    second = begin(public[1])
    second.look = harness.look  # type: ignore[method-assign]
    bodies = []
    async with network.gateway() as (gateway, call):
        await call.vote("ada")
        for one in (harness, second):
            await one.step(0)
            public[0].mine(network.node.chain.head.timestamp + 60)
            await one.step(1)
            (file,) = one.config.folder.glob("*.json")
            bodies.append(json.loads(file.read_bytes()))
        with stalled("gateway.anchors.publications.write_atomically"):  # so that the others come during the write
            posts = [asyncio.create_task(call.post("/api/publications", bodies[0]))]
            await until(gateway.config.publications.exists, "the first is being stored")
            posts += [asyncio.create_task(call.post("/api/publications", body)) for body in bodies]
            await until(lambda: gateway.health.level() == 5, "the stall is noticed")
            assert (await call.post("/api/publications", bodies[0])).json()["code"] == "not-durable"
        responses = await asyncio.gather(*posts)
        assert [one.status_code for one in responses] == [201, 200, 409]
        (kept,) = harness.published(network.node.chain.domain)
        assert kept.block_hash.hex() in responses[2].json()["detail"]
        assert (await call.get("/api/publications")).json()["publications"] == bodies[:1]


async def test_gateway_checks_its_stored_publications_when_they_are_used(
    network: Network, public: tuple[LoneNode, str], harness: PublisherHarness, caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway() as (gateway, call):
        await call.vote("ada")
        await harness.step(0)
        public[0].mine(network.node.chain.head.timestamp + 60)
        await harness.step(1)
        (file,) = harness.config.folder.glob("*.json")
        body, (kept,) = json.loads(file.read_bytes()), harness.published(gateway.domain)
        await call.post("/api/publications", body)
    (stored,) = gateway.config.publications.iterdir()
    stored.rename(stored.with_name("137-000000000099.json"))
    stored.write_text("{}")
    (older := stored.with_name("137-000000000001.json")).write_text("{}")
    for status in (201, 200):
        caplog.clear()
        async with network.gateway() as (gateway, call):
            assert status == 201 or older.name not in caplog.text, "a start reads only down to the newest valid one"
            assert (await call.post("/api/publications", body)).status_code == status
            page = (await call.get("/api/publications")).json()
            assert page == {"publications": [body], "latest_height": kept.named.height}
            assert (gateway.publications.covering(1), gateway.publications.covering(50)) == (kept, None)
            assert gateway.publications.last_published_at == kept.timestamp


async def test_an_anchor_is_completed_once_it_is_published(
    network: Network, public: tuple[LoneNode, str], harness: PublisherHarness
) -> None:
    async with network.gateway(anchors=AnchorsConfig(completed="published")) as (gateway, call):
        body = {"batch_id": BATCH, "merkle_root": "ab" * 32, "product_count": 3}
        await call.post("/v1/anchor", body)
        path = f"/v1/anchor/{BATCH}"
        await until(lambda: gateway.outbox.pending_count == 0, "the anchor is final")
        waiting = (await call.get(path)).json()
        assert (waiting["status"], waiting["transaction_id"]) == ("processing", None)
        assert (await call.post("/v1/anchor", body)).json()["status"] == "processing"
        await harness.step(0)
        public[0].mine(network.node.chain.head.timestamp + 60)
        await harness.step(1)
        (file,) = harness.config.folder.glob("*.json")
        await call.post("/api/publications", json.loads(file.read_bytes()))
        shown = (await call.get(path)).json()
        (published,) = harness.published(network.node.chain.domain)
        assert (shown["status"], shown["network"]) == ("completed", "polygon")
        assert shown["transaction_id"] == "0x" + published.transaction_hash.hex()
        assert shown["block_number"] == published.block_number == public[0].chain.head.number
        verify = f"/v1/verify/transaction/{shown['transaction_id']}"
        verdict = (await call.get(verify)).json()
        assert (verdict["valid"], verdict["network"], verdict["block_number"]) == (
            True,
            "polygon",
            published.block_number,
        )
    async with network.gateway() as (_, call):  # it has read none of its publications yet
        assert (await call.get(verify)).json() | {"confirmations": 0} == verdict | {"confirmations": 0}
        assert not (await call.get(f"/v1/verify/transaction/0x{'00' * 32}")).json()["valid"]


async def test_callers_with_unknown_hashes_share_one_search_through_the_publications(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for network, height in ((1, 1), (137, 2), (1, 3), (137, 4)):
        (tmp_path / f"{network}-{height:012}.json").touch()
    publications, check = Publications(tmp_path, DOMAIN, WriteTimer()), Mock()
    publications.load()
    monkeypatch.setattr(publications, "_check", check)
    searches = (publications.by_transaction(bytes([number]) * 32, Mock()) for number in range(3))
    assert await asyncio.gather(*searches) == [None] * 3
    assert [call.args for call in check.call_args_list] == [(137, 4), (1, 3), (137, 2), (1, 1)]


@pytest.mark.slow
async def test_any_changed_part_of_a_publication_is_noticed(
    network: Network, public: tuple[LoneNode, str], harness: PublisherHarness
) -> None:
    """Tampering with the header changes the public block's hash. Tampering with anything else fails verification."""
    await harness.step(0)
    public[0].mine()
    await harness.step(1)
    (file,) = harness.config.folder.glob("*.json")
    sound, domain = parse_publication(file.read_bytes()), network.node.chain.domain
    shown = check_publication(sound, domain)

    def flipped(data: bytes, at: int) -> bytes:
        return data[:at] + bytes((data[at] ^ 1,)) + data[at + 1 :]

    def refused(publication: Publication) -> bool:
        try:
            return check_publication(publication, domain).block_hash != shown.block_hash
        except InvalidReceipt:
            return True

    assert all(refused(replace(sound, header=flipped(sound.header, at))) for at in range(len(sound.header)))
    for place, node in enumerate(sound.proof):
        for at in range(len(node)):
            proof = (*sound.proof[:place], flipped(node, at), *sound.proof[place + 1 :])
            assert refused(replace(sound, proof=proof))
    assert refused(replace(sound, network=1))
    with pytest.raises(InvalidReceipt, match="another network"):
        check_publication(sound, Domain(domain.chain_id, DOMAIN.genesis_hash))


@pytest.mark.slow
@pytest.mark.parametrize("network", [{}, {"evm": EvmSettings()}], indirect=True, ids=["plain", "evm"])
async def test_every_change_of_state_is_news_but_an_empty_block_is_not(network: Network) -> None:
    node = network.node
    source = Source(node.chain.genesis, [ValidatorNode("one", f"http://127.0.0.1:{network.proxies[0].port}", "")])

    async def fingerprint() -> str:
        assert await source.follower.wait_for(node.chain.head.number, 30)
        return (await last_block(source)).fingerprint

    vote = (int(ProposalKind.ADD_GATEWAY), BOB.address, NOBODY)
    changes = [node.call_contract(VALIDATOR_KEYS[0], "Validators", "propose", *vote), node.sign(ALICE, BOB.address)]
    async with source.running():
        seen = [await fingerprint()]
        for change in changes:
            for _ in range(2):
                node.mine()
                assert await fingerprint() == seen[-1]
            node.include(change)
            seen.append(await fingerprint())
    assert len(set(seen)) == 3


def test_web_page_lists_the_same_public_chains_as_python() -> None:
    source = (PAGES / "publication.js").read_text()
    for chain_id, (name, explorer) in NETWORKS.items():
        assert f"  {chain_id}: ['{name}', '{explorer}'],\n" in source


async def test_preflight_checks_endpoints_without_sending_a_transaction(
    public: tuple[LoneNode, str], begin: Callable[..., PublisherHarness]
) -> None:
    node, url = public
    node.include(node.sign(KEY, KEY.address))
    account = "0x" + KEY.address.hex()
    found = [one async for one in check_endpoints(begin(url).config, account)]
    assert [one.passed for one in found] == [True] * 4, found
    assert "a transaction in block 1 can be proven offline" in found[2].description
    wrong = [one async for one in check_endpoints(begin(url, chain_id=1).config, account)]
    assert not wrong[0].passed
    assert len(node.submissions) == 0


@pytest.mark.slow
async def test_publications_of_lost_blocks_hold_nothing_up(
    network: Network, public: tuple[LoneNode, str], begin: Callable[..., PublisherHarness]
) -> None:
    """One publication of the lost blocks is final, and the transaction of another is pending."""
    harness, chain = begin(public[1]), network.node.chain
    nodes = [ValidatorNode(str(one.port), f"http://127.0.0.1:{one.port}", "") for one in network.proxies]

    async def send(now_s: float) -> None:
        network.go_on(2)
        async with (source := Source(chain.genesis, nodes)).running():
            harness.look = lambda: last_block(source)  # type: ignore[method-assign]
            assert (await harness.step(now_s)).startswith(f"sent block {network.node.chain.head.number} ")

    await send(0)
    public[0].mine()
    await harness.step(1)
    await send(10)
    await network.lose_blocks(1)
    network.go_on(3)
    for lost in ([2, 4], []):
        loss = await rewind_publisher(harness.config, harness.publisher.state, Source(chain.genesis, nodes), apply=True)
        assert sorted(height for height, _ in loss.blocks) == lost
    harness.open()
    await send(11)
    public[0].mine()
    assert (await harness.step(12)).startswith("✓ published block 6")
    assert public[0].chain.state().nonce(KEY.address) == 2
    (aside,) = harness.config.folder.glob("lost/*.json")
    aside.rename(harness.config.folder / f"{2:012}.json")  # where release 1.0.0 left it
    async with network.gateway() as (gateway, call):
        deliveries = Deliveries((call.url,), 137, None)
        await deliveries.deliver(sorted(harness.config.folder.glob("*.json")))
        await deliveries.close()
        assert gateway.publications.latest_height(137) == 6
