"""The status page that a browser gets at a node's JSON-RPC address."""

import httpx

from node.rpc.server import RpcServer
from node.rpc.statuspage import status_page
from tests.support.node.lone_node import Caller, LoneNode

BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}


async def test_status_page_is_served_only_to_browsers(server: RpcServer, server_url: str, node: LoneNode) -> None:
    async with httpx.AsyncClient(timeout=20) as client:
        response = await client.get(server_url, headers=BROWSER)
        assert response.status_code == 200
        assert response.headers["content-type"].startswith("text/html")
        assert "script" not in response.headers["content-security-policy"]
        assert "0x" + node.chain.domain.genesis_hash.hex() in response.text
        assert (await client.get(server_url)).content == b""  # only browsers get the page


async def test_status_page_escapes_node_and_peer_names(rpc: Caller) -> None:
    status, validators = await rpc("poa_status"), await rpc("poa_getValidators", "latest")
    peer = {"name": "<script>alert(1)</script>", "height": "0x5", "address": "0x" + "ab" * 20}
    page = status_page(status | {"peers": [peer], "name": "<b>"}, validators)
    assert "<script" not in page
    assert "<b>" not in page
    assert "&lt;script&gt;" in page


async def test_a_node_that_reaches_no_quorum_says_that_the_network_waits(rpc: Caller) -> None:
    status, validators = await rpc("poa_status"), await rpc("poa_getValidators", "latest")
    peers = [{"name": "one", "height": None, "address": one} for one in validators["next"]]
    assert "The network waits" in status_page(status | {"peers": []}, validators)
    assert "The network waits" not in status_page(status | {"peers": peers}, validators)
