"""A researcher sees a round change on a block's page, and who waits for whom on the network's page."""

import uuid

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import PHONE, OpenPage

pytestmark = pytest.mark.pages


def vote(network: Cluster, wait_s: int) -> int | None:
    body, headers = {"voter_id": str(uuid.uuid4()), "election_id": 1, "choice": 0}, {"prefer": f"wait={wait_s}"}
    response = network.http.post(f"{network.gateway_url}/api/votes/submit", json=body, headers=headers)
    return dict[str, int](response.json()).get("block_number")


def test_the_block_after_a_dead_proposer_shows_the_round_change(network: Cluster, open_page: OpenPage) -> None:
    dead = network.call(2, "poa_status")["address"]
    try:
        network.verb("kill", "validator-2")
        last = max(vote(network, 20) or 0 for _ in range(5))
        height = next(one for one in range(last - 3, last) if network.call(1, "poa_getProposer", one) == dead)
        page = open_page(f"{network.gateway_url}/blocks/{height}", viewport=PHONE)
        diagram = page.get_by_role("img", name=f"consensus at height {height}")
        for text in ("round 0 fails", "no PROPOSAL", "0 ms", "no trace"):
            expect(diagram.get_by_text(text, exact=True)).to_be_visible()
        for text in (": timeout", ": sends ROUND-CHANGE", ": sends PROPOSAL", "final at"):
            expect(diagram).to_contain_text(text)
        expect(page.get_by_text("Round 0: no PROPOSAL of validator-2 was seen")).to_be_visible()
        is_whole = "(frame) => frame.scrollWidth <= frame.clientWidth"
        assert page.locator(".diagram").evaluate(is_whole)
        page.get_by_role("button", name="Enlarge the diagram").click()
        assert not page.locator(".diagram").evaluate(is_whole)
        assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]  # only the diagram scrolls
    finally:
        network.verb("start", "validator-2")
    expect(open_page(f"{network.gateway_url}/network").get_by_role("status")).to_contain_text("All 3 validators")


def test_the_network_page_shows_who_waits_for_whom(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/network")
    expect(page.get_by_role("status")).to_contain_text("All 3 validators take part")
    heading = page.get_by_role("heading", name="Who waits for whom")
    expect(heading).to_be_hidden()
    try:
        for name in ("validator-1", "validator-2"):
            network.verb("partition", name)
        vote(network, 0)
        expect(page.get_by_text("ROUND-CHANGEs: 1 of the 2 needed, and none from").first).to_be_visible()
        expect(page.get_by_role("img", name="Space-time diagram")).to_contain_text("1 of 2 ROUND-CHANGEs")
    finally:
        network.verb("heal")
    expect(heading).to_be_hidden()
    expect(page.get_by_role("status")).to_contain_text("All 3 validators take part")
