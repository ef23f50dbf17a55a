"""The page that checks receipts, online and as a saved file without a network."""

import json
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from chain.domain import Domain, RecoveryPoint
from chain.genesis import RECOVERY_TIMESTAMP_MAX
from portal.sources import checker
from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import OpenPage, choose_file
from tests.support.pages.overflow import OverflowWatch

pytestmark = pytest.mark.pages
MEBIBYTE = 1 << 20


@pytest.fixture(scope="module")
def receipt(network: Cluster) -> dict[str, Any]:
    """The receipt of a ballot for the second option."""
    vote = {"voter_id": "cem", "election_id": 1, "choice": 1, "transaction_id": "of-cem"}
    url = network.gateway_url
    network.http.post(f"{url}/api/votes/submit", json=vote, headers={"Prefer": "wait=20"}).raise_for_status()
    asked = {"election_id": "1", "transaction_id": "of-cem", "choice": "1"}
    found: dict[str, Any] = network.http.get(f"{url}/api/votes/receipt", params=asked).json()
    return found


def verdict_on(page: Page, content: bytes) -> str:
    """The page's verdict on a file with this content."""
    choose_file(
        page.locator("input[type=file]"), {"name": "receipt.json", "mimeType": "application/json", "buffer": content}
    )
    expect(page.get_by_role("heading", name="Valid").or_(page.get_by_role("heading", name="Not valid"))).to_be_visible()
    return page.locator("#verdict h2").inner_text()


def check_all(page: Page, receipt: dict[str, Any]) -> None:
    """Check that the page accepts `receipt` and describes its ballot, and that it rejects several invalid files."""
    text = json.dumps(receipt)
    assert verdict_on(page, text.encode()) == "Valid"
    question = json.loads(receipt["record"]["election"]["definition"])["questions"][0]
    expect(page.get_by_text(f"“{question['title']}”: {question['options'][1]['name']}.")).to_be_visible()
    for tracker, words in (
        (" ".join(receipt["record"]["tracker"]) + "=", "the one that you entered"),
        ("A" * 43, "another ballot"),
    ):
        page.get_by_label("tracker").fill(tracker)
        page.get_by_label("tracker").blur()
        expect(page.locator("#verdict")).to_contain_text(words)
    expect(page.get_by_role("heading", name="Not valid")).to_be_visible()
    page.get_by_label("tracker").clear()
    page.reload()
    page.get_by_label("tracker").fill(receipt["record"]["tracker"])
    expect(page.locator("#verdict")).to_contain_text("choose your receipt, too")
    page.get_by_label("tracker").clear()
    expect(page.locator("#verdict")).to_be_empty()
    root = receipt["log"]["root"]
    assert verdict_on(page, text.replace(root, root[:-1] + ("0" if root[-1] != "0" else "1")).encode()) == "Not valid"
    for content, words in (
        (text.replace(receipt["genesisHash"], "0x" + "ab" * 32).encode(), "another network"),
        (b"<html>", "not a receipt"),
        (b" " * (16 * MEBIBYTE + 1), "too large"),
    ):
        page.reload()
        assert verdict_on(page, content) == "Not valid"
        expect(page.locator("#verdict")).to_contain_text(words)


def test_checker_accepts_valid_receipts_and_rejects_invalid_ones(
    network: Cluster, open_page: OpenPage, receipt: dict[str, Any]
) -> None:
    page = open_page(f"{network.gateway_url}/check")
    expect(page.get_by_text(receipt["genesisHash"])).to_be_visible()
    check_all(page, receipt)


def test_saved_checker_works_offline(
    network: Cluster, open_page: OpenPage, receipt: dict[str, Any], tmp_path: Path
) -> None:
    saved = tmp_path / "check.html"
    saved.write_bytes(network.http.get(f"{network.gateway_url}/check.html").content)
    page = open_page(saved.as_uri(), offline=True)
    expect(page.get_by_text(receipt["genesisHash"])).to_be_visible()
    check_all(page, receipt)


def test_saved_checker_refuses_the_receipt_of_a_lost_block(
    open_page: OpenPage, receipt: dict[str, Any], tmp_path: Path
) -> None:
    points = RecoveryPoint(0, 1), RecoveryPoint(0, RECOVERY_TIMESTAMP_MAX)
    saved = tmp_path / "check.html"
    saved.write_bytes(checker(Domain(receipt["chainId"], bytes.fromhex(receipt["genesisHash"][2:]), points))[0])
    page = open_page(saved.as_uri(), offline=True)
    assert verdict_on(page, json.dumps(receipt).encode()) == "Not valid"
    expect(page.locator("#verdict")).to_contain_text("lost in a recovery; fetch the receipt again")


def test_a_tracker_that_does_not_wrap_would_be_noticed(
    network: Cluster, open_page: OpenPage, receipt: dict[str, Any], overflow: OverflowWatch
) -> None:
    page = open_page(f"{network.gateway_url}/check", bypass_csp=True)
    page.add_style_tag(content="#verdict li { white-space: nowrap }")
    assert verdict_on(page, json.dumps(receipt).encode()) == "Valid"
    assert "at 375 px" in str(overflow.found)
    assert page.viewport_size == {"width": 1280, "height": 720}
    page.reload()
    overflow.found.clear()


@pytest.mark.parametrize(
    ("status", "body", "reason"),
    [(503, '{"detail": "It is starting."}', "It is starting."), (502, "<html>", "502"), (200, "{}", "no network")],
)
def test_a_gateways_failure_is_no_verdict(
    network: Cluster, open_page: OpenPage, receipt: dict[str, Any], tmp_path: Path, status: int, body: str, reason: str
) -> None:
    page = open_page(f"{network.gateway_url}/check")
    page.route("**/api/network", lambda route: route.fulfill(status=status, body=body))
    page.reload()
    (tmp_path / "receipt.json").write_text(json.dumps(receipt))
    choose_file(page.locator("#file"), tmp_path / "receipt.json")
    expect(page.get_by_role("heading", name="could not be checked")).to_be_visible()
    expect(page.locator("#verdict")).to_contain_text(reason)
    page.unroute("**/api/network")
    page.get_by_role("button", name="Try again").click()
    expect(page.get_by_role("heading", name="Valid", exact=True)).to_be_visible()


def test_an_elections_record_is_not_called_damaged(network: Cluster, open_page: OpenPage) -> None:
    record = network.http.get(f"{network.gateway_url}/api/elections/1/record").raise_for_status().content
    page = open_page(f"{network.gateway_url}/check")
    for content in (record, record.ljust(17 * MEBIBYTE, b"\0")):
        assert verdict_on(page, content) == "Not valid"
        expect(page.locator("#verdict")).to_contain_text("looks like an election’s record")
        expect(page.locator("#verdict")).to_contain_text("psephos election verify")
        expect(page.locator("#verdict")).not_to_contain_text("damaged")
        page.reload()
    assert verdict_on(page, b"PSEPHOS, but no record") == "Not valid"
    expect(page.locator("#verdict")).to_contain_text("incomplete or damaged")
