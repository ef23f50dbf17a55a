"""With `revote`, the page sends a ballot again by itself, and the voter's newer ballot counts all the same."""

import json
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from gateway.messages.texts import ENGLISH
from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import PHONE, OpenPage
from tests.support.pages.election_pages import COUNTED, SLOW_MS, api_of, cast_by_http, create, unfold, vote

pytestmark = pytest.mark.pages

TREES = ["ash", "elm", "oak"]
BALLOT = "**/ballot"


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three validators and two gateways. A test that stops processes starts them again."""
    cluster = Cluster(tmp_path_factory.mktemp("resending") / "data")
    try:
        cluster.up("--gateways", "2")
        yield cluster
    finally:
        cluster.destroy()


def new_link(network: Cluster, open_page: OpenPage, *, secret: bool = False) -> str:
    form = open_page(f"{network.gateway_url}/elections/new")
    unfold(form)
    form.get_by_label("Voters may vote again", exact=True).check()
    (link,) = create(form, "Which tree?", TREES, 1, secret=secret)
    form.close()
    return link


def open_ballot(open_page: OpenPage, link: str) -> Page:
    page = open_page(link, viewport=PHONE)
    expect(page.get_by_role("radio", name="ash")).to_be_visible(timeout=SLOW_MS)
    return page


def cast_offline(page: Page, tree: str) -> None:
    """Cast a ballot that no gateway gets, until the test calls `page.unroute`."""
    page.route(BALLOT, lambda route: route.abort())
    with page.expect_request(BALLOT) as first:
        vote(page, tree)
    assert "ballot-age" not in first.value.headers
    shows(page, ENGLISH["not_sent"])


def reopen(page: Page, link: str, script: str = "") -> None:
    """Leave the page, and open the link in the same tab, with the connection back. `script` runs first."""
    page.on("dialog", lambda dialog: dialog.accept())
    page.goto(link.partition("/v/")[0] + "/check")
    page.evaluate(script)
    page.unroute(BALLOT)
    page.goto(link)


def shows(page: Page, text: str) -> None:
    expect(page.get_by_text(text)).to_be_visible(timeout=SLOW_MS)


def winner(network: Cluster, link: str) -> str:
    wait = {"Prefer": "wait=30"}
    id_ = network.http.post(f"{api_of(link)}/close", headers=wait, timeout=60).json()["election_id"]
    url = f"{network.gateway_url}/api/votes/results?election_id={id_}&final=true"
    counts = [row["count"] for row in network.http.get(url, headers=wait, timeout=60).json()["results"]]
    return TREES[counts.index(1)]


def both_devices(network: Cluster, open_page: OpenPage, link: str) -> tuple[Page, Page]:
    """A phone at the first gateway, whose "ash" has not arrived; and a laptop at the second, ready to vote."""
    phone = open_ballot(open_page, link)
    laptop = open_ballot(open_page, link.replace(network.gateway_url, network.gateway_urls[1]))
    cast_offline(phone, "ash")
    return phone, laptop


@pytest.mark.parametrize("reloads", [False, True])
def test_a_newer_ballot_that_is_final_wins(network: Cluster, open_page: OpenPage, reloads: bool) -> None:
    link = new_link(network, open_page, secret=reloads)
    phone, laptop = both_devices(network, open_page, link)
    assert phone.evaluate("sessionStorage.length") == reloads  # an open ballot is never stored
    vote(laptop, "elm")
    shows(laptop, COUNTED)
    if reloads:
        reopen(phone, link)
    else:
        phone.unroute(BALLOT)
    shows(phone, ENGLISH["replaced"])
    assert winner(network, link) == "elm"


@pytest.mark.parametrize("where", ["outage", "dead gateway", "nowhere"])
def test_retries_go_on_without_a_quorum_and_lose_to_a_newer_ballot_that_is_pending(
    network: Cluster, open_page: OpenPage, where: str
) -> None:
    link = new_link(network, open_page)
    phone, laptop = both_devices(network, open_page, link)
    validators = ["validator-2", "validator-3"]
    if where == "dead gateway":
        validators.append("validator-1")  # else its mempool would deliver the ballot
    for name in validators:
        network.kill(name)
    try:
        if where != "nowhere":
            vote(laptop, "elm")
            shows(laptop, ENGLISH["kept"])
        laptop.close()  # only the gateway has the newer ballot now
        if where == "dead gateway":
            network.kill("gateway-2")
        phone.unroute(BALLOT)
        shows(phone, ENGLISH["kept"])
    finally:
        for name in validators:
            network.start(name)
    if where == "dead gateway":
        try:
            shows(phone, COUNTED)  # until the newer ballot arrives
        finally:
            network.start("gateway-2")
    assert winner(network, link) == ("ash" if where == "nowhere" else "elm")


@pytest.mark.parametrize("jump_ms", [-3_600_000, 3_600_000])
def test_a_voter_whose_clock_jumps_can_vote_again(network: Cluster, open_page: OpenPage, jump_ms: int) -> None:
    link = new_link(network, open_page)
    cast_by_http(link, [["oak"]])
    phone = open_ballot(open_page, link)
    cast_offline(phone, "ash")
    phone.evaluate("(jump) => { const now = Date.now; Date.now = () => now() + jump }", jump_ms)
    phone.unroute(BALLOT)
    shows(phone, "Another ballot with your code counts")
    shows(phone, ENGLISH["replaces"])
    vote(phone, "elm")
    shows(phone, COUNTED)
    assert winner(network, link) == "elm"


def test_a_ballot_that_release_2_2_has_kept_sends_no_age(network: Cluster, open_page: OpenPage) -> None:
    link = new_link(network, open_page, secret=True)
    phone = open_ballot(open_page, link)
    cast_offline(phone, "ash")
    name, kept = phone.evaluate("Object.entries(sessionStorage)[0]")
    old = {part: json.loads(kept)[part] for part in ("body", "tracker")} | {"replaces": None}
    with phone.expect_response(BALLOT) as sent:
        reopen(phone, link, f"sessionStorage.setItem({json.dumps(name)}, {json.dumps(json.dumps(old))})")
    assert "ballot-age" not in sent.value.request.headers
    shows(phone, COUNTED)
