"""With `revote`, a ballot that is sent again never replaces a later one unless its voter says so."""

import pytest
from playwright.sync_api import Page, expect

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import PHONE, OpenPage
from tests.support.pages.election_pages import COUNTED, api_of, cast_by_http, create, unfold, vote

pytestmark = pytest.mark.pages

UNKNOWN = "cannot tell whether you have voted again"


def cast_ash_offline(network: Cluster, open_page: OpenPage, *, secret: bool) -> tuple[Page, str]:
    """A voter wants "ash" in place of her "oak", but the gateway never gets it. Returns her page and her link."""
    form = open_page(f"{network.gateway_url}/elections/new")
    unfold(form)
    form.get_by_label("Voters may vote again", exact=True).check()
    (link,) = create(form, "Which tree?", ["ash", "elm", "oak"], 1, secret=secret)
    cast_by_http(link, [["oak"]])
    phone = open_page(link, viewport=PHONE)
    expect(phone.get_by_role("radio", name="ash")).to_be_visible()
    phone.route("**/api/**", lambda route: route.abort())
    vote(phone, "ash")
    expect(phone.get_by_text(UNKNOWN)).to_be_visible()
    return phone, link


def winner(network: Cluster, link: str) -> str:
    wait = {"Prefer": "wait=30"}
    id_ = network.http.post(f"{api_of(link)}/close", headers=wait).json()["election_id"]
    url = f"{network.gateway_url}/api/votes/results?election_id={id_}&final=true"
    counts = [row["count"] for row in network.http.get(url, headers=wait, timeout=60).json()["results"]]
    return ("ash", "elm", "oak")[counts.index(1)]


@pytest.mark.parametrize(("reloads", "wanted"), [(False, "elm"), (True, "elm"), (False, "ash")])
def test_the_voter_decides_if_another_ballot_has_appeared(
    network: Cluster, open_page: OpenPage, reloads: bool, wanted: str
) -> None:
    phone, link = cast_ash_offline(network, open_page, secret=reloads)
    with phone.expect_request("**/ballot"):  # this yes does not cover a ballot that she casts afterwards
        phone.get_by_role("button", name="Send this ballot again").click()
    laptop = open_page(link)
    vote(laptop, "elm")
    expect(laptop.get_by_text(COUNTED)).to_be_visible()
    if reloads:
        phone.on("dialog", lambda dialog: dialog.accept())
        phone.goto("about:blank")
    phone.unroute("**/api/**")
    if reloads:
        phone.goto(link)
    expect(phone.get_by_text("Another ballot with your code has arrived")).to_be_visible()
    phone.get_by_role("button", name="Send this ballot" if wanted == "ash" else "Do not send").click()
    expect(phone.get_by_text(COUNTED if wanted == "ash" else "is not sent again")).to_be_visible()
    assert winner(network, link) == wanted


def test_the_page_goes_on_by_itself_if_no_other_has(network: Cluster, open_page: OpenPage) -> None:
    phone, link = cast_ash_offline(network, open_page, secret=False)
    phone.unroute("**/api/**")
    expect(phone.get_by_text(COUNTED)).to_be_visible()
    expect(phone.get_by_text(UNKNOWN)).to_be_hidden()
    assert winner(network, link) == "ash"
