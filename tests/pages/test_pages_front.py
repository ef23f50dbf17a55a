"""Tests the front page, which opens at the address printed by `psephos up`."""

from contextlib import suppress

import pytest
from playwright.sync_api import TimeoutError, expect

from tests.support.browser import PHONE, OpenPage
from tests.support.processes import Cluster

pytestmark = pytest.mark.pages


def test_front_page_shows_network_status_and_new_records(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(network.gateway_url)
    expect(page.get_by_role("status").first).to_contain_text("All 3 validators take part")
    expect(page.locator("#elections").get_by_role("link").first).to_be_visible()
    network.http.post(
        f"{network.gateway_url}/api/votes/submit", json={"voter_id": "ann", "election_id": 1, "choice": 0}
    ).raise_for_status()
    expect(page.get_by_role("link", name="1 ballot in “Demo”").first).to_be_visible()


@pytest.mark.parametrize("path", ["/", "/network", "/blocks", "/blocks/1", "/check", "/docs"])
def test_pages_fit_the_width_of_a_phone(network: Cluster, open_page: OpenPage, path: str) -> None:
    page = open_page(network.gateway_url + path, viewport=PHONE, color_scheme="dark")
    expect(page.get_by_text("Asking the gateway")).to_have_count(0)
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]


def test_search_by_id_opens_the_page_of_the_record(network: Cluster, open_page: OpenPage) -> None:
    vote = {"voter_id": "bob", "election_id": 1, "choice": 0, "transaction_id": "order 4711/ö"}
    cast = network.http.post(f"{network.gateway_url}/api/votes/submit", json=vote, headers={"Prefer": "wait=20"}).json()
    page = open_page(network.gateway_url)
    for wanted, path in (
        (cast["transaction_id"], f"/tx/{cast['transaction_hash']}"),
        (cast["block_hash"], f"/blocks/{cast['block_number']}"),
    ):
        page.goto(network.gateway_url)
        page.get_by_role("searchbox").fill(wanted)
        page.get_by_role("searchbox").press("Enter")
        page.wait_for_url(network.gateway_url + path)
        expect(page.get_by_text("Final.")).to_be_visible()
        expect(page.get_by_text("1 ballot in “Demo”").first).to_be_visible()
    page.goto(network.gateway_url)
    page.get_by_role("searchbox").fill("nothing like it")
    page.get_by_role("button", name="Find").click()
    expect(page.get_by_role("alert")).to_contain_text("Nothing stands under this id")


def test_the_chain_can_be_read_back_to_its_first_block(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/blocks")
    created, older = page.get_by_text("“Demo” was created"), page.get_by_role("button", name="Older blocks")
    expect(created.or_(older).first).to_be_visible()
    while not created.is_visible():
        with suppress(TimeoutError):  # the button disappears once all blocks are shown
            older.click(timeout=1_000)
    expect(page.get_by_text("A trustee confirmed a key").first).to_be_visible()
    vote = {"voter_id": "while-somebody-reads", "election_id": 1, "choice": 0}
    cast = network.http.post(f"{network.gateway_url}/api/votes/submit", json=vote, headers={"Prefer": "wait=20"}).json()
    expect(page.get_by_role("link", name=str(cast["block_number"]), exact=True)).to_be_visible()  # without a reload
    page.get_by_role("row").filter(has_text="“Demo” was created").get_by_role("link").click()
    expect(page.get_by_text("Final.")).to_be_visible()
    page.get_by_text("Raw data").click()
    expect(page.get_by_text('"header": "0x')).to_be_visible()


def test_search_works_with_the_keyboard_alone(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(network.gateway_url)
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="To the content")).to_be_focused()
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.keyboard.type("1")
    page.keyboard.press("Enter")
    page.get_by_role("link", name="Block 1", exact=True).focus()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Block 1")).to_be_visible()
