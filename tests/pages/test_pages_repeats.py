"""The form tells its own election from an equal one, whatever is lost or waits on the way."""

import time

import pytest
from playwright.sync_api import Page, Route, expect

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import OpenPage
from tests.support.pages.election_pages import api_of, links_of, submit

pytestmark = pytest.mark.pages

END = time.strftime("%Y-%m-%dT12:00", time.localtime(time.time() + 7 * 86_400))


def count_of(network: Cluster) -> int:
    total: int = network.http.get(f"{network.gateway_url}/api/elections?limit=1").json()["total"]
    return total


def form_of(network: Cluster, open_page: OpenPage) -> Page:
    """A form whose election does not depend on the minute in which it is opened."""
    form = open_page(f"{network.gateway_url}/elections/new")
    form.get_by_label("Voting ends", exact=True).fill(END)
    return form


def rolls_of(network: Cluster, forms: list[Page]) -> dict[str, int]:
    """The number of voters of each form's election, by its address."""
    addresses = [api_of(links_of(form, 1)[0]) for form in forms]
    return {address: network.http.get(address).json()["roll"]["voters"] for address in addresses}


def test_the_same_election_twice_makes_two_where_an_id_is_above_the_count(
    network: Cluster, open_page: OpenPage
) -> None:
    ahead = {"election_id": count_of(network) + 2, "title": "Ahead", "options": ["x"]}
    network.http.post(f"{network.gateway_url}/api/elections", json=ahead, headers={"Prefer": "wait=20"})
    rolls: dict[str, int] = {}
    for _ in range(2):
        form = form_of(network, open_page)
        submit(form, "Twice?", ["yes", "no"], 1, secret=False)
        rolls |= rolls_of(network, [form])
    assert list(rolls.values()) == [1, 1]


def test_a_lost_response_makes_no_second_election(network: Cluster, open_page: OpenPage) -> None:
    def lose_the_response(route: Route) -> None:
        route.fetch()
        route.abort()

    before, form = count_of(network), form_of(network, open_page)
    form.route("**/api/elections", lose_the_response, times=2)
    submit(form, "Lost?", ["yes", "no"], 1, secret=False)
    assert list(rolls_of(network, [form]).values()) == [1]
    assert count_of(network) == before + 1


def test_equal_elections_that_wait_together_stay_apart_and_a_reload_adds_none(
    network: Cluster, open_page: OpenPage
) -> None:
    before, forms = count_of(network), [form_of(network, open_page) for _ in range(2)]
    try:
        for name in ("validator-2", "validator-3"):
            network.verb("kill", name)
        for form in forms:
            with form.expect_request(lambda request: request.headers.get("prefer") == "wait=6"):
                submit(form, "Together?", ["yes", "no"], 1, secret=False)
        forms[0].reload()
        expect(forms[0].get_by_text("Your draft is back")).to_be_visible()
        for step in ("Review", "Create the election"):
            forms[0].get_by_role("button", name=step).click()
    finally:
        for name in ("validator-2", "validator-3"):
            network.verb("start", name)
    assert list(rolls_of(network, forms).values()) == [1, 1]
    assert count_of(network) == before + 2
