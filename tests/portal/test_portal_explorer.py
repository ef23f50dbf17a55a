"""The explorer describes blocks and transactions in words, and finds any kind of id. The tests use real HTTP."""

import uuid
from collections import Counter
from typing import Any

import orjson
import pytest

from chain.block import decode_header
from gateway.api.operations import adapter_of
from gateway.config import ApiKeyConfig, ElectionsConfig
from portal.explorer import lookups
from portal.explorer.responses import BlockPage
from tests.support.gateway.network import OPERATIONS, Caller, Network, key_for, until


async def anchored(api: Caller) -> str:
    """Anchor a batch, wait until the anchor is final, and return the batch's id."""
    batch = str(uuid.uuid4())
    body = {"batch_id": batch, "merkle_root": "ab" * 32, "product_count": 12}
    assert (await api.post("/v1/anchor", body, Prefer="wait=10")).status_code in (200, 202)
    for _ in range(100):
        if (await api.get(f"/v1/anchor/{batch}")).json()["status"] == "completed":
            return batch
    raise AssertionError("the anchor did not become final")


async def cast(api: Caller, voter: str, **more: Any) -> dict[str, Any]:
    """Cast a vote, and return the response when it is final."""
    vote: dict[str, Any] = (await api.vote(voter, wait=30, **more)).json()
    assert vote["status"] == "confirmed"
    return vote


async def hits(api: Caller, text: object) -> list[tuple[str, str]]:
    found = await api.get("/api/search", q=text)
    assert found.status_code == 200, found.text
    return [(one["kind"], one["path"]) for one in found.json()["found"]]


async def test_a_search_for_a_merkle_root_names_the_mirrors_query(network: Network) -> None:
    async with network.gateway() as (_, api):
        for root in ("AB" * 32, "0x" + "ab" * 32):
            assert f"merkle_root = '{'ab' * 32}'" in (await api.get("/api/search", q=root)).json()["note"]


async def test_block_pages_list_each_block_once_with_its_contents(network: Network) -> None:
    async with network.gateway() as (_, api):
        for number in range(12):
            await cast(api, f"voter-{number}")
        seen: list[dict[str, Any]] = []
        before: int | None = None
        while not seen or before:
            page = (await api.get("/api/blocks", before=before, limit=5)).json()
            seen += page["blocks"]
            before = page["next_before"]
        assert [one["height"] for one in seen] == list(range(seen[0]["height"], 0, -1))
        ballots = [says for one in seen for says in one["says"] if "ballot" in says]
        assert sum(int(says.split()[0]) for says in ballots) == 12
        assert all("election 1" in says or "“" in says for says in ballots)


async def test_block_and_its_proof_are_found_by_height_and_hash(network: Network) -> None:
    async with network.gateway() as (_, api):
        vote = await cast(api, "ann")
        by_height = (await api.get(f"/api/blocks/{vote['block_number']}")).json()
        for name in (vote["block_hash"], hex(vote["block_number"])):  # in the form that JSON-RPC uses
            assert by_height == (await api.get(f"/api/blocks/{name}")).json()
        assert "0x" + decode_header(bytes.fromhex(by_height["header"][2:])).hash.hex() == vote["block_hash"]
        (shown,) = [one for one in by_height["contents"] if one["hash"] == vote["transaction_hash"]]
        assert (shown["contract"], shown["succeeded"]) == ("Elections", True)
        assert shown["says"].startswith("1 ballot in ")
        (event,) = shown["events"]
        assert (event["event"], event["arguments"]["count"]) == ("BallotsCast", "1")
        alone = (await api.get(f"/api/transactions/{vote['transaction_hash']}")).json()
        assert {name: alone[name] for name in shown} == shown
        assert alone["block"]["height"] == vote["block_number"]


async def test_the_largest_documented_numbers_in_paths_are_taken(network: Network) -> None:
    largest = {
        operation.path: form.get("maximum")
        for operation in OPERATIONS
        for parameter in operation.parameters
        for form in parameter.schema.get("anyOf", [parameter.schema])
        if parameter.where == "path" and form.get("type") == "integer"
    }
    assert {most for path, most in largest.items() if path.startswith("/log/")} == {None}, "ids of elections stay large"
    heights = {path.partition("{")[0]: most for path, most in largest.items() if not path.startswith("/log/")}
    assert heights == {"/api/blocks/": 999_999_999, "/api/traces/": 999_999_999}
    async with network.gateway() as (_, api):
        for path, most in heights.items():
            assert (await api.get(f"{path}{most}")).json()["code"] == "unknown-block"


async def test_unknown_ids_get_404_or_no_search_hits(network: Network) -> None:
    async with network.gateway() as (_, api):
        await cast(api, "ann")
        for path in (
            "/api/blocks/0",
            "/api/blocks/999999",
            f"/api/blocks/{'ab' * 32}",
            f"/api/transactions/{'ab' * 32}",
        ):
            assert (await api.get(path)).status_code == 404, path
        named = await api.get("/api/blocks/latest")
        assert (named.status_code, "height (decimal or 0x hex)" in named.json()["detail"]) == (422, True)
        assert await hits(api, "ab" * 32) == []
        assert await hits(api, "no such thing") == []


async def test_any_kind_of_id_leads_to_its_page(network: Network) -> None:
    async with network.gateway() as (_, api):
        vote = await cast(api, "ann", transaction_id="order-77 ✓")
        batch = await anchored(api)
        height = vote["block_number"]
        for text in (height, hex(height)):
            assert ("block", f"/blocks/{height}") in await hits(api, text)
        assert await hits(api, vote["block_hash"]) == [("block", f"/blocks/{height}")]
        transaction = f"/tx/{vote['transaction_hash']}"
        assert await hits(api, vote["transaction_hash"].upper().replace("0X", "")) == [("transaction", transaction)]
        assert await hits(api, "order-77 ✓") == [("ballot", transaction)]
        assert await hits(api, vote["record_id"]) == [("ballot", transaction)]
        assert await hits(api, batch) == [("batch", f"/anchors/{batch}")]
        assert ("election", "/elections/1") in await hits(api, 1)
        assert await hits(api, "ann") == []  # a search for a voter finds nothing


async def test_a_validator_that_lies_about_blocks_is_not_believed(network: Network) -> None:
    async with network.gateway() as (_, api):
        await cast(api, "ann")
        await cast(api, "bob")

        def tamper(method: str, result: Any) -> Any:
            if method == "poa_getBlocks" and result:
                result[0]["transactions"] = result[0]["transactions"] + ["0x01"]
            return result

        for proxy in network.proxies:
            proxy.tamper = tamper
        assert (await api.get("/api/blocks")).status_code == 503
        network.proxies[2].tamper = None
        page = await api.get("/api/blocks")
        adapter_of(BlockPage).validate_json(page.content)
        assert page.status_code == 200


async def test_searches_are_rate_limited(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lookups, "PRICE_BURST", 2 * lookups.SEARCH_PRICE)
    monkeypatch.setattr(lookups, "PRICE_PER_S", 0.001)
    async with network.gateway() as (_, api):
        await cast(api, "ann")
        assert [(await api.get("/api/search", q="x")).status_code for _ in range(3)] == [200, 200, 429]
        assert (await api.get("/api/network")).status_code == 200
        assert orjson.loads((await api.get("/api/search", q="x")).content)["retry_after_s"] > 1


async def test_block_page_is_complete_when_it_evicts_its_own_blocks_from_the_cache(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lookups, "CACHED_BLOCKS_MAX", 2)
    async with network.gateway() as (_, api):
        for number in range(4):
            await cast(api, f"voter-{number}")
        for before in (2, 5):  # afterwards, the cache is full, and block 1 is its oldest entry
            assert (await api.get("/api/blocks", before=before, limit=1)).status_code == 200
        page = await api.get("/api/blocks", before=3, limit=2)
        assert [one["height"] for one in page.json()["blocks"]] == [2, 1]


@pytest.mark.slow
async def test_the_latest_records_cost_the_same_behind_any_number_of_empty_blocks(network: Network) -> None:
    calls: Counter[str] = Counter()

    def count(method: str, result: Any) -> Any:
        calls[method] += len(result) if method == "poa_getBlocks" else 1
        return result

    async with network.gateway() as (running, api):
        heights = []
        for voter in ("ann", "bob", "cy"):
            heights.append((await cast(api, voter))["block_number"])
            for _ in range(70):
                network.node.mine()
        await until(lambda: running.follower.head.header.number == network.node.chain.head.number, "caught up", 60)
        for proxy in network.proxies:
            proxy.tamper = count
        page = (await api.get("/api/blocks", empty="skip", limit=2)).json()
        assert [one["height"] for one in page["blocks"]] == [heights[2], heights[1]]
        assert calls["poa_getFilledHeights"] == 3
        assert calls["poa_getBlocks"] <= 2
        rest = (await api.get("/api/blocks", empty="skip", before=page["next_before"])).json()
        assert (rest["blocks"][0]["height"], rest["next_before"]) == (heights[0], None)
        assert (await api.get("/api/blocks", empty="no")).status_code == 422

        invented = [hex(heights[2] + 1), hex(1 << 60)]
        network.proxies[0].tamper = lambda method, result: [] if method == "poa_getFilledHeights" else result
        network.proxies[1].tamper = lambda method, result: invented if method == "poa_getFilledHeights" else result
        assert (await api.get("/api/blocks", empty="skip", limit=2)).json() == page


async def test_only_a_browser_gets_a_page_for_an_unknown_path_outside_the_api(network: Network) -> None:
    browser = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}
    async with network.gateway() as (_, api):
        for path in ("/nowhere", "/apiary", "/elections/1/nothing", "/web/lib/none.js"):
            page = await api.get(path, headers=browser)
            assert (page.status_code, "There is no such page" in page.text) == (404, True), path
            assert "default-src 'none'" in page.headers["Content-Security-Policy"]
            assert (await api.get(path)).json()["code"] == "not-found"
        for path in ("/api", "/api/nowhere", "/v1/", "/v1/anchor/x/y", "/log/1/none"):
            assert (await api.get(path, headers=browser)).json()["code"] == "not-found", path
        assert (await api.post("/nowhere", **browser)).json()["code"] == "not-found"


async def test_a_demonstration_is_offered_only_in_development_to_who_may_write_anyway(network: Network) -> None:
    (admin, entry), (reader, other) = key_for("admin"), key_for("read")
    async with network.gateway() as (_, api):
        assert (await api.get("/api/network")).json()["demo"] is True
    async with network.gateway(elections=ElectionsConfig()) as (_, api):
        assert (await api.get("/api/network")).json()["demo"] is False
    async with network.gateway(api_keys=(ApiKeyConfig(**entry), ApiKeyConfig(**other))) as (_, api):
        for headers, is_offered in (({}, False), ({"X-API-Key": reader}, False), ({"X-API-Key": admin}, True)):
            shown = (await api.get("/api/network", headers=headers)).json()
            assert shown["demo"] is is_offered
            assert ("developers" in shown) is is_offered


async def test_only_a_development_gateway_answers_as_the_host_of_containers(network: Network) -> None:
    for elections, status in ((ElectionsConfig(auto_create=True), 200), (ElectionsConfig(), 403)):
        async with network.gateway(elections=elections) as (_, api):
            assert (await api.get("/health", headers={"Host": "host.docker.internal:8000"})).status_code == status
