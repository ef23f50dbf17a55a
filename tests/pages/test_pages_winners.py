"""Tests what statutes ask of a winner, from the form to the minutes, in a real browser."""

import pytest
from playwright.sync_api import expect

from tests.support.browser import OpenPage
from tests.support.election_pages import SLOW_MS, api_of, cast_by_http, fill_question, links_of, page_of
from tests.support.processes import Cluster

pytestmark = pytest.mark.pages


def test_the_minutes_show_who_lacks_a_majority(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/elections/new")
    fill_question(page, "Chair", ["Ann", "Bo"])
    page.get_by_label("A winner needs").select_option("3/4")
    page.get_by_label("Title").first.fill("Meeting")
    for number in (2, 3):
        page.get_by_role("button", name="Add a motion").click()
        item = page.get_by_role("group", name=f"Item {number}")
        item.get_by_label("Question", exact=True).fill(f"Motion {number}")
    item.get_by_label("What decides").select_option("schulze")
    item.get_by_label("None of the above").select_option("1")
    item.get_by_label("Ratio that no. 1").fill("3/1")
    page.get_by_label("Codes", exact=True).fill("3")
    page.get_by_label("Secret", exact=True).uncheck()
    page.get_by_role("button", name="Review").click()
    page.get_by_role("button", name="Create the election").click()
    links = links_of(page, 3)
    for link, (chair, motion) in zip(links, [("Ann", "Yes"), ("Ann", "Yes"), ("Bo", "No")], strict=True):
        cast_by_http(link, [[chair], [motion], {motion: 1}])
    network.http.post(f"{api_of(links[0])}/close").raise_for_status()
    sheet, nobody = open_page(page_of(links[0])), "Nobody is elected. 1 seat stays unfilled."
    expect(sheet.locator(".outcome")).to_have_text([nobody, "The motion has passed.", nobody], timeout=SLOW_MS)
    bars = sheet.locator(".bars").nth(1)
    expect(bars.locator("rect").first).to_have_attribute("width", "66.67")
    expect(bars.locator(".majority")).to_have_attribute("x1", "50")
    for words in ("End as first planned", "closed by hand", "Delivered after the end", "Left out before the count"):
        expect(sheet.locator("#sheet")).to_contain_text(words)
    sheet.get_by_role("button", name="Count all ballots here").click()
    expect(sheet.get_by_text("This is the reported result")).to_be_visible()
