"""The page that shows the network's state, while validators are killed."""

from itertools import pairwise

import pytest
from playwright.sync_api import Page, expect

from tests.support.browser import OpenPage
from tests.support.overflow import WIDTHS
from tests.support.processes import Cluster

pytestmark = pytest.mark.pages


def check_advice(page: Page) -> None:
    """Each command stands under its own sentence."""
    parts = ("validator-2 ", "On its host", "psephos start", "If it was paused", "psephos resume")
    places = """(notice, parts) => parts.map((words) => {
      const texts = document.createTreeWalker(notice.querySelector('li'), NodeFilter.SHOW_TEXT), range = new Range()
      while (!texts.nextNode().data.startsWith(words));
      range.selectNode(texts.currentNode)
      return range.getBoundingClientRect().toJSON()
    })"""
    for width in WIDTHS:
        page.set_viewport_size({"width": width, "height": 800})
        for above, below in pairwise(page.locator("#state").evaluate(places, parts)):
            assert above["bottom"] <= below["top"]
            assert abs(above["left"] - below["left"]) < 20


def test_network_page_shows_stopped_validators_and_how_to_start_them(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/network")
    state = page.get_by_role("status")
    start = {number: page.get_by_text(f"psephos start validator-{number}", exact=True) for number in (2, 3)}
    expect(state).to_contain_text("All 3 validators take part")
    expect(start[2]).to_have_count(0)
    try:
        network.verb("kill", "validator-2")
        expect(start[2]).to_be_visible()
        expect(page.get_by_text("psephos resume validator-2", exact=True)).to_be_visible()  # it may only be paused
        expect(state).to_contain_text("Nothing is lost")
        check_advice(page)
        for number in range(3):  # an idle chain makes few blocks; one of these three is validator-2's turn
            vote = {"voter_id": f"while-one-is-away-{number}", "election_id": 1, "choice": 0}
            network.http.post(f"{network.gateway_url}/api/votes/submit", json=vote, headers={"prefer": "wait=20"})
        expect(page.locator(".strip .took").first).to_be_visible()  # another validator proposed instead of validator-2
        network.verb("kill", "validator-3")
        expect(state).to_contain_text("The network waits")
        expect(start[3]).to_be_visible()
        vote = {"voter_id": "while-it-waits", "election_id": 1, "choice": 1}
        taken = network.http.post(f"{network.gateway_url}/api/votes/submit", json=vote)
        assert taken.json()["status"] == "pending"
        expect(state).to_contain_text("1 record is kept here")
    finally:
        for name in ("validator-2", "validator-3"):
            network.verb("start", name)
    expect(state).to_contain_text("All 3 validators take part")
    expect(start[2]).to_have_count(0)


def test_network_page_reports_an_unreachable_gateway(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/network")
    expect(page.get_by_role("status")).to_contain_text("All 3 validators take part")
    try:
        network.verb("kill", "gateway")
        expect(page.get_by_role("status")).to_contain_text("This gateway does not answer")
    finally:
        network.verb("start", "gateway")
    expect(page.get_by_role("status")).to_contain_text("All 3 validators take part")
