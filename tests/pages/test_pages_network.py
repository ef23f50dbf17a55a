"""The page that shows the network's state while validators are killed, and live pages that get no news."""

import re
import uuid
from itertools import pairwise

import pytest
from playwright.sync_api import Page, expect

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import AXE, OpenPage, axe_findings
from tests.support.pages.overflow import WIDTHS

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


def cast(network: Cluster, count: int) -> None:
    """Make `count` blocks, each with one ballot."""
    for _ in range(count):
        vote = {"voter_id": str(uuid.uuid4()), "election_id": 1, "choice": 0}
        network.http.post(f"{network.gateway_url}/api/votes/submit", json=vote, headers={"prefer": "wait=20"})


def check_accessible(page: Page) -> None:
    """Check both colour schemes, if `make test-clients` has installed axe-core."""
    if AXE.exists():
        for scheme in ("dark", "light"):
            page.emulate_media(color_scheme=scheme)
            assert axe_findings(page) == []


def test_dashboard_shows_a_killed_validator_and_its_return(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/network", bypass_csp=True)
    cells = page.get_by_role("row", name="validator-2").get_by_role("cell")
    newest_move = page.get_by_role("list", name="left or returned").get_by_role("listitem").first
    final = page.get_by_role("img", name="Records made final each second")
    expect(cells).to_have_text([re.compile("takes part"), re.compile(r"^[\d,]+$"), "2", re.compile(r"\d:\d\d")])
    shades_before = final.locator(".round-change").count()
    try:
        network.verb("kill", "validator-2")
        expect(newest_move).to_contain_text("validator-2 left")
        expect(cells).to_have_text([re.compile("away"), re.compile(r"^[\d,]+$"), "\N{EN DASH}", re.compile(r"\d:\d\d")])
        expect(page.get_by_role("row", name="validator-1").get_by_role("cell").nth(2)).to_have_text("1")
        expect(page.get_by_role("img", name="validator-2 was away")).to_be_visible()
        cast(network, 4)
        expect(final.locator(".round-change").nth(shades_before)).to_be_visible()
        expect(final.locator(".left").last).to_be_attached()
        for title in ("Records made final each second", "Time until a record is final"):
            expect(page.get_by_role("img", name=re.compile(f"{title}: from .* to (?!0$)"))).to_be_visible()
        expect(page.get_by_role("link", name="latest round change")).to_be_visible()
        check_accessible(page)
    finally:
        network.verb("start", "validator-2")
    expect(newest_move).to_contain_text("validator-2 returned")
    page.reload()  # the gateway keeps the history, not the page
    expect(newest_move).to_contain_text("validator-2 returned")
    expect(final.locator(".returned").last).to_be_attached()
    cast(network, 130)  # validators keep traces only of their last heights
    expect(page.get_by_role("link", name="latest round change")).to_have_count(0)


def test_live_pages_say_that_a_frozen_gateway_sends_no_news(network: Cluster, open_page: OpenPage) -> None:
    paths = ("/network", "/", "/elections/1")
    pages = [open_page(network.gateway_url + path, bypass_csp=True) for path in paths]
    notices = [page.get_by_role("alert").filter(has_text=re.compile(r"No news since \d")) for page in pages]
    good_news = [page.get_by_text("All 3 validators take part") for page in pages[:2]]
    for locator in good_news:
        expect(locator).to_be_visible()
    try:
        network.verb("pause", "gateway")
        for notice in notices:
            expect(notice).to_be_in_viewport()
        for locator in (*good_news, pages[0].get_by_text("takes part")):
            expect(locator).to_have_count(0)
        check_accessible(pages[0])
    finally:
        network.verb("resume", "gateway")
    for notice in notices:
        expect(notice).to_have_count(0)
    for locator in good_news:
        expect(locator).to_be_visible()


def test_a_result_says_that_its_gateway_has_lost_the_validators(network: Cluster, open_page: OpenPage) -> None:
    cast(network, 1)
    page = open_page(f"{network.gateway_url}/elections/1")
    warning = page.get_by_text("from before this gateway lost the network")
    expect(page.get_by_text("Result so far.")).to_be_visible()
    names = [f"validator-{number}" for number in (1, 2, 3)]
    try:
        for name in names:
            network.verb("kill", name)
        expect(warning).to_be_visible()
    finally:
        for name in names:
            network.verb("start", name)
    expect(page.get_by_text("Result so far.")).to_be_visible()


def test_a_page_that_polls_says_that_it_has_no_news(network: Cluster, open_page: OpenPage) -> None:
    batch = str(uuid.uuid4())
    stopped = ("validator-2", "validator-3")
    try:
        for name in stopped:
            network.verb("kill", name)
        anchor = {"batch_id": batch, "merkle_root": "ab" * 32, "product_count": 3}
        network.http.post(f"{network.gateway_url}/v1/anchor", json=anchor).raise_for_status()
        page = open_page(f"{network.gateway_url}/anchors/{batch}")
        expect(page.locator("#facts")).to_be_visible()
        network.verb("pause", "gateway")
        try:
            expect(page.get_by_text("No news since")).to_be_visible()
        finally:
            network.verb("resume", "gateway")
        expect(page.get_by_text("No news since")).to_have_count(0)
    finally:
        for name in stopped:
            network.verb("start", name)
    expect(open_page(f"{network.gateway_url}/network").get_by_role("status")).to_contain_text("All 3 validators")


def test_a_gateway_that_freezes_between_two_posts_is_told_within_15_s(network: Cluster, open_page: OpenPage) -> None:
    """The worst case, on the page's own clock: the last response is `pending`, and the longest pause follows it."""
    page = open_page(f"{network.gateway_url}/check")
    page.clock.install(time=0)
    page.clock.pause_at(3_600)
    page.evaluate("""async () => {
      const { settle } = await import('/web/lib/live.js')
      const responses = [Response.json({ status: 'pending' })]
      window.fetch = async () => responses.pop() ?? new Promise(() => {})
      Math.random = () => 1
      await new Promise((waits) => settle('/api/elections/1/ballot', {}, waits))
    }""")
    page.clock.run_for(10_000)
    expect(page.get_by_text("No news since")).to_have_count(0)
    page.clock.run_for(5_000)
    expect(page.get_by_text("No news since")).to_be_visible()


def test_a_quiet_chain_is_news_and_a_killed_gateway_is_not(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/check")  # a page without a WebSocket
    frames: list[object] = []
    page.on("websocket", lambda socket: socket.on("framereceived", lambda frame: frames.append(frame)))
    with page.expect_websocket() as opened:
        page.goto(f"{network.gateway_url}/blocks")
    while frames.count("{}") < 12:  # for longer than the page bears silence
        opened.value.wait_for_event("framereceived")  # raises if the page has given the connection up
    expect(page.get_by_text("No news since")).to_have_count(0)
    try:
        network.verb("kill", "gateway")
        expect(page.get_by_text("No news since")).to_be_visible()
    finally:
        network.verb("start", "gateway")
    expect(page.get_by_text("No news since")).to_have_count(0)
