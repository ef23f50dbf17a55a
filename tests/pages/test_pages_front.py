"""Tests the front page, which opens at the address printed by `psephos up`."""

import json
import re
import shlex
import subprocess
import time
from contextlib import suppress

import pytest
from playwright.sync_api import TimeoutError, expect

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import PHONE, OpenPage

pytestmark = pytest.mark.pages


def test_front_page_shows_network_status_and_new_records(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(network.gateway_url)
    expect(page.get_by_role("status").first).to_contain_text("All 3 validators take part")
    expect(page.locator("#elections").get_by_role("link").first).to_be_visible()
    network.http.post(
        f"{network.gateway_url}/api/votes/submit", json={"voter_id": "ann", "election_id": 1, "choice": 0}
    ).raise_for_status()
    expect(page.get_by_role("link", name="1 ballot in “Demo”").first).to_be_visible()


def test_health_and_the_demonstration_are_on_the_first_screen(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(network.gateway_url, viewport=PHONE)
    expect(page.locator("#commands")).to_be_visible()
    expect(page.get_by_text("All 3 validators take part")).to_be_in_viewport(ratio=1)
    expect(page.get_by_role("button", name="Vote in a demonstration")).to_be_in_viewport(ratio=1)
    expect(page.locator("#commands")).not_to_be_in_viewport()


def test_developers_get_commands_that_work_and_no_ceremony(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(network.gateway_url)
    commands = page.locator("#commands code")
    expect(commands).to_have_count(3)
    rpc_url, vote, kill = commands.all_inner_texts()
    assert network.http.post(rpc_url, json={"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}).json()["result"]
    cast = subprocess.run(["sh", "-c", vote + " -H 'prefer: wait=30'"], capture_output=True, check=True)
    assert json.loads(cast.stdout)["status"] == "confirmed"
    assert shlex.split(kill)[1:] == ["kill", "validator-2", "--data-dir", str(network.data_dir)]
    expect(page.locator("#latest")).to_contain_text("1 ballot in “Demo”")
    expect(page.locator("#latest")).not_to_contain_text(re.compile("a key|key was confirmed"))


@pytest.mark.parametrize(
    "path", ["/", "/network", "/blocks", "/blocks/1", "/check", "/docs", "/anchors/new", "/nowhere"]
)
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
    ):  # the second search begins on the page that the first one has found
        page.get_by_role("searchbox").fill(wanted)
        page.get_by_role("searchbox").press("Enter")
        page.wait_for_url(network.gateway_url + path)
        expect(page.get_by_text("Final.")).to_be_visible()
        expect(page.get_by_text("1 ballot in “Demo”").first).to_be_visible()
    page.goto(network.gateway_url)
    page.get_by_role("searchbox").fill("nothing like it")
    page.get_by_role("button", name="Find").click()
    expect(page.get_by_role("alert")).to_contain_text("Nothing stands under this id")
    page.get_by_role("searchbox").fill("ab" * 32)
    page.get_by_role("button", name="Find").click()
    expect(page.get_by_text("Merkle roots are not searched")).to_be_visible()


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
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.keyboard.type("1")
    page.keyboard.press("Enter")
    page.get_by_role("link", name="Block 1", exact=True).focus()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Block 1")).to_be_visible()


def test_a_first_visitor_votes_in_a_demonstration_and_finds_the_other_offers(
    network: Cluster, open_page: OpenPage
) -> None:
    taken = {"election_id": 1001, "title": "Somebody's own", "options": ["a", "b"], "credentials": "codes"}
    network.http.post(f"{network.gateway_url}/api/elections", json=taken).raise_for_status()
    page = open_page(network.gateway_url, viewport=PHONE)
    for _ in range(2):  # each time with a new code
        page.get_by_role("button", name="Vote in a demonstration").click()
        page.get_by_role("radio", name="At the harbour").check()
        page.get_by_role("button", name="Review").click()
        page.get_by_role("button", name="Cast my ballot").click()
        expect(page.get_by_text("Your ballot is counted")).to_be_visible()
        page.goto(network.gateway_url)
    assert network.http.get(f"{network.gateway_url}/api/votes/results?election_id=1002").json()["total"] == 2
    assert network.http.get(f"{network.gateway_url}/api/elections/1001/voters").json()["total"] == 0
    for offer, field in (("Hold an election", "Title"), ("Register products", "List of products")):
        page.goto(network.gateway_url)
        page.get_by_role("link", name=offer).click()
        expect(page.get_by_label(field, exact=True)).to_be_visible()


def test_an_unknown_path_gets_a_page_that_leads_on(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/electoins/1")
    expect(page.get_by_role("heading", name="There is no such page")).to_be_visible()
    page.get_by_role("searchbox").fill("1")
    page.get_by_role("searchbox").press("Enter")
    expect(page.get_by_role("link", name="Election “Demo”")).to_be_visible()


def test_an_election_opens_by_time_on_the_front_page(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(network.gateway_url)
    election = {"election_id": 8_101, "title": "Soon", "options": ["x"], "opens_at": int(time.time()) + 15}
    network.http.post(f"{network.gateway_url}/api/elections", json=election).raise_for_status()
    expect(page.locator("#elections li", has_text="Soon").locator(".tag")).to_have_text("open", timeout=60_000)
