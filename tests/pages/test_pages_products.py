"""Tests the product pages end to end, from a factory's list of products to the label that a customer reads."""

import csv
import uuid
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.support.browser import PHONE, OpenPage
from tests.support.processes import Cluster, until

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
    expect(page.get_by_label("List of products")).to_be_visible()
    page.get_by_label("List of products").set_input_files(file)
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
