"""Tests the product pages end to end, from a factory's list of products to the label that a customer reads."""

import csv
import json
import uuid
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import Route, expect

from tests.support.cluster.processes import Cluster, until
from tests.support.pages.browser import PHONE, OpenPage, choose_file

pytestmark = pytest.mark.pages


@pytest.mark.parametrize("count", [1, 250, 10_000])
def test_a_label_shows_whether_its_product_is_genuine(
    network: Cluster, open_page: OpenPage, tmp_path: Path, count: int
) -> None:
    products = [f"SN-{number:05}" for number in range(count)]
    file = tmp_path / "products.csv"
    file.write_text("colour,serial\n" + "".join(f"blue,{one}\n" for one in products))
    url, batch = network.gateway_url, str(uuid.uuid4())
    built = network.http.post(f"{url}/v1/merkle/build", json={"leaves": products, "proofs": False}).json()
    body = {"batch_id": batch, "merkle_root": built["merkle_root"], "product_count": count}
    network.http.post(f"{url}/v1/anchor", json=body | {"algorithm": "rfc6962-sha256"}).raise_for_status()
    until(
        lambda: network.http.get(f"{url}/v1/anchor/{batch}").json()["status"] == "completed", 60, "the anchor is final"
    )

    page = open_page(f"{url}/anchors")
    page.get_by_role("link", name=batch).click()
    choose_file(page.get_by_label("List of products"), file)
    expect(page.get_by_text("The list is that of this batch")).to_be_visible(timeout=60_000)
    page.emulate_media(media="print")
    expect(page.locator(".label").first).to_be_visible()
    expect(page.get_by_role("navigation")).to_be_hidden()  # only the labels are printed
    page.emulate_media(media="screen")
    with page.expect_download() as saved:
        page.get_by_role("link", name="Save all links").click()
    links = [row["link"] for row in csv.DictReader(Path(saved.value.path()).read_text().splitlines())]
    assert len(links) == count

    phone = open_page(links[-1], viewport=PHONE)
    expect(phone.get_by_role("heading", name="GENUINE", exact=True)).to_be_visible()
    expect(phone.get_by_text(products[-1])).to_be_visible()
    wrong = open_page(links[-1].replace(products[-1], "SN-99999"), viewport=PHONE)
    expect(wrong.get_by_role("heading", name="NOT GENUINE")).to_be_visible()


def test_product_page_gives_no_verdict_while_the_gateway_is_unreachable(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(network.gateway_url, viewport=PHONE)
    page.route("**/v1/anchor/**", lambda route: route.abort())
    page.goto(f"{network.gateway_url}/p/{uuid.uuid4()}#0..SN-1")
    expect(page.get_by_role("heading", name="Cannot be checked now")).to_be_visible()
    page.unroute("**/v1/anchor/**")
    page.get_by_role("button", name="Try again").click()
    expect(page.get_by_role("heading", name="NOT GENUINE")).to_be_visible()


def test_a_factory_registers_products_and_a_customer_checks_one(
    network: Cluster, open_page: OpenPage, tmp_path: Path
) -> None:
    file, name = tmp_path / "kettles.csv", "Kettles <b>März</b>"
    rows = ["Farbe;Seriennummer", 'blau;"K;1"', "", "grün;K-2", '"rot\r\n""matt""";Kö 3 (名).', "blau;K-2", ";", ""]
    file.write_bytes("\r\n".join(rows).encode("utf-8-sig"))
    page = open_page(f"{network.gateway_url}/anchors/new")
    sent: list[str] = []
    page.on("request", lambda request: sent.append(request.url + (request.post_data or "")))
    choose_file(page.get_by_label("List of products"), file)
    page.get_by_label("The first line is").select_option("a heading")
    expect(page.get_by_text("Line 3 is empty")).to_be_visible()
    file = tmp_path / "fixed.csv"
    file.write_bytes("\r\n".join(rows[:2] + rows[3:]).encode("utf-8-sig"))
    choose_file(page.get_by_label("List of products"), file)
    expect(page.get_by_text("a heading, or the first product?")).to_be_visible()
    page.get_by_role("button", name="Anchor the batch").click()
    page.get_by_label("The first line is").select_option("a heading")
    expect(page.get_by_text("Line 6: 'K-2' is the same as an earlier product")).to_be_visible()
    expect(page.get_by_text("Left out as the heading")).to_be_visible()
    page.get_by_label("Name of the batch").fill(name)
    page.get_by_role("button", name="Anchor the batch").click()
    expect(page.get_by_label("anchor it anyway")).to_be_focused()
    assert not [one for one in sent if "/v1/anchor" in one]
    page.get_by_label("anchor it anyway").check()
    page.get_by_role("button", name="Anchor the batch").click()
    expect(page.get_by_text("Anchored, and final: 4 products")).to_be_visible()
    assert not [one for one in sent if "Kettles" in one or "K-2" in one]
    with page.expect_download() as saved:
        page.get_by_role("link", name="Save all links").click()
    page.emulate_media(media="print")
    expect(page.locator(".label").filter(has_text=name)).to_have_count(4)
    expect(page.get_by_role("heading")).to_have_count(0)

    options = ("--delimiter", ";", "--column", "Seriennummer", "--name", name, "--json", "--yes")
    anchor = json.loads(network.verb("anchor", str(file), *options))
    table = Path(anchor["links"]).read_text()
    assert table == Path(saved.value.path()).read_text("utf-8-sig").replace('"K;1"', "K;1")
    link = list(csv.DictReader(table.splitlines()))[2]["link"]

    phone = open_page(link, viewport=PHONE)
    expect(phone.get_by_role("heading", name="GENUINE", exact=True)).to_be_visible()
    verdict = phone.get_by_role("status")
    for words in ("Kö 3 (名).", anchor["anchored_at"][:4], anchor["anchored_by"], "does not prove who made"):
        expect(verdict).to_contain_text(words)
    expect(verdict).not_to_contain_text("Kettles")
    path, _, fragment = link.partition("#")
    index, proof, product = fragment.split(".", 2)
    cut = [link[:-1], link[:-4], f"{path}#{index}.{proof[:43]}", f"{path}#{index}.{proof[:43]}.{product}", path]
    for incomplete in (*cut, path[:-3], f"{path[:-3]}#{fragment}", path[:-36], f"{link}Thanks"):
        phone.goto("about:blank")
        phone.goto(incomplete)
        expect(phone.get_by_role("heading", name="Cannot be checked", exact=True)).to_be_visible()

    for tail, heading in ((fragment, "GENUINE"), (fragment.replace("%203", "%204"), "NOT GENUINE")):
        for changed in (f"#{tail}.", f"#{tail})%E2%80%9D", f"#{tail}?utm_id=1", f"%23{tail}", quote(f"#{tail}")):
            phone.goto("about:blank")
            phone.goto(path + changed)
            expect(phone.get_by_role("heading", name=heading, exact=True)).to_be_visible()

    def forge(route: Route) -> None:
        receipt = route.fetch().json()
        route.fulfill(json=receipt | {"record": receipt["record"] | {"leafCount": "5"}})

    phone.route("**/receipt", forge)  # a gateway's fault is not the product's
    phone.goto(link)
    expect(phone.get_by_role("heading", name="Cannot be checked now")).to_be_visible()


def test_page_of_a_batch_shows_the_chains_anchor_in_place_of_one_that_waited(
    network: Cluster, open_page: OpenPage
) -> None:
    batch = "55555555-0b7f-4b0a-9d0c-6c2f5f5d9a11"
    anchor = {"batch_id": batch, "merkle_root": "aa" * 32, "product_count": 3}
    network.http.post(f"{network.gateway_url}/v1/anchor", json=anchor).raise_for_status()
    page = open_page(f"{network.gateway_url}/anchors/{batch}")
    expect(page.get_by_text("Final.", exact=True)).to_be_visible()
    final = network.http.get(f"{network.gateway_url}/v1/anchor/{batch}").json()
    refused = {"merkle_root": "bb" * 32, "reason": "AnchorExists"}
    responses = [
        final | {"status": "processing", "merkle_root": "bb" * 32, "anchored_at": None},
        final | {"refused": refused, "network": "polygon", "block_number": 77},
    ]
    page.route(f"**/v1/anchor/{batch}", lambda route: route.fulfill(json=responses.pop(0)))
    page.reload()
    expect(page.get_by_text("was sent here and refused")).to_contain_text("bbbb")
    expect(page.locator("#facts")).to_contain_text("aaaa")
    expect(page.get_by_text("77 of polygon")).to_be_visible()


def test_the_list_shows_a_batch_whose_id_is_no_uuid_without_a_link(network: Cluster, open_page: OpenPage) -> None:
    batch = "0x" + "ab" * 32
    anchor = {"batch_id": batch, "status": "completed", "product_count": 3, "anchored_at": "2020-01-01T00:00:00Z"}
    page = open_page(network.gateway_url, viewport=PHONE)
    page.route("**/v1/anchors?*", lambda route: route.fulfill(json={"anchors": [anchor], "next_cursor": None}))
    page.goto(f"{network.gateway_url}/anchors")
    expect(page.get_by_text(batch)).to_be_visible()
    expect(page.get_by_role("link", name=batch)).to_have_count(0)
