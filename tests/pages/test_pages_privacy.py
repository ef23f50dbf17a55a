"""What stays in a voter's and an organiser's browser, and what the pages say if the ballots are not public."""

import pytest
from playwright.sync_api import Route, expect

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import OpenPage
from tests.support.pages.election_pages import (
    COUNTED,
    SLOW_MS,
    cast_by_http,
    confirm,
    create,
    links_of,
    page_of,
    submit,
    vote,
)

pytestmark = pytest.mark.pages


def test_a_choice_leaves_the_page_and_the_table_stays_until_it_is_deleted(
    network: Cluster, open_page: OpenPage
) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    (link,) = create(organiser, "Which tree?", ["the ash", "the elm"], 1, secret=True)
    expect(organiser.get_by_text("with all names and addresses, until you delete it")).to_be_visible()
    voter = open_page(link)
    vote(voter, "the elm")
    expect(voter.get_by_text(COUNTED)).to_be_visible(timeout=SLOW_MS)
    assert "the elm" not in voter.content()
    assert not voter.locator(":checked").count()

    organiser.goto(page_of(link, "/manage"))
    expect(organiser.locator("#kept:not(.notice)")).to_contain_text("until you delete it")
    confirm(organiser, "End voting now")
    expect(organiser.locator("#kept.notice")).to_be_visible()
    organiser.goto(page_of(link))
    organiser.get_by_role("link", name="Delete the table").click()
    expect(organiser.locator("#rows li")).to_have_count(1)
    confirm(organiser, "Delete the table")
    expect(organiser.get_by_text("This browser does not have your table")).to_be_visible()
    assert organiser.evaluate("Object.keys(localStorage)") == []


def test_the_result_sheet_says_why_a_download_is_missing(network: Cluster, open_page: OpenPage) -> None:
    def close_downloads(route: Route) -> None:
        route.fulfill(json=route.fetch().json() | {"closed_downloads": ["archive", "ballots", "record"]})

    page = open_page(f"{network.gateway_url}/elections/new")
    (link,) = create(page, "Which tree?", ["ash", "elm"], 1, secret=False)
    cast_by_http(link, [["ash"]])
    page.route("**/api/network", close_downloads)
    page.route("**/leaves?*", lambda route: route.fulfill(status=401, json={"code": "no-api-key"}))
    page.goto(page_of(link))
    expect(page.get_by_text("No record to download. This gateway gives the ballots only to")).to_be_visible()
    expect(page.get_by_role("link", name="Download")).to_have_count(0)
    page.get_by_role("button", name="Count all ballots here").click()
    expect(page.get_by_text("could not be checked: This gateway gives the ballots only to")).to_be_visible()


@pytest.mark.parametrize("secret", [True, False])
def test_ending_a_secret_election_with_too_few_ballots_gets_a_warning(
    network: Cluster, open_page: OpenPage, secret: bool
) -> None:
    page = open_page(f"{network.gateway_url}/elections/new")
    submit(page, "Which tree?", ["ash", "elm"], 2, secret=secret, ballots_min=2)
    links = links_of(page, 2)
    page.goto(page_of(links[0], "/manage"))
    for total, link in enumerate(links, 1):
        voter = open_page(link)
        vote(voter, "ash")
        expect(page.locator("#facts")).to_contain_text(f"{total} of 2 voters", timeout=SLOW_MS)
        page.get_by_role("button", name="End voting now").click()
        dialog = page.get_by_role("dialog")
        expect(dialog).to_contain_text("Nobody can vote afterwards")
        if secret and total == 1:
            expect(dialog).to_contain_text("has 1 ballot, but needs at least 2. Unless enough ballots are still on")
            expect(dialog.get_by_role("button", name="Yes, end it")).to_be_enabled()
        else:
            expect(dialog).not_to_contain_text("no result")
        dialog.get_by_role("button", name="Back").click()
