"""Tests every page as a phone shows it: over plain HTTP, in dark mode, from a gateway that requires API keys."""

import re
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Page, Route, expect

from tests.support.cluster.processes import Cluster, until
from tests.support.pages.browser import AXE, PHONE, OpenPage, axe_findings, choose_file
from tests.support.pages.election_pages import unfold

pytestmark = pytest.mark.pages


@pytest.fixture(scope="module")
def lan(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A network started by `psephos up --lan`; the test's HTTP client has its API key."""
    cluster = Cluster(tmp_path_factory.mktemp("lan") / "data", validators=1)
    try:
        cluster.up("--lan")
        key = (cluster.data_dir / "gateway" / "admin.key").read_text().strip()
        cluster.http.headers["Authorization"] = f"Bearer {key}"
        yield cluster
    finally:
        cluster.destroy()


@pytest.fixture(scope="module")
def site(lan: Cluster) -> str:
    """The address for phones."""
    url: str = lan.http.get(f"{lan.gateway_url}/api/network").json()["pages_url"]
    assert "127.0.0.1" not in url
    return url


@pytest.fixture(scope="module")
def batch(lan: Cluster) -> str:
    """The id of an anchored batch of one product."""
    url, found = lan.gateway_url, str(uuid.uuid4())
    root = lan.http.post(f"{url}/v1/merkle/build", json={"leaves": ["SN-1"], "proofs": False}).json()["merkle_root"]
    body = {"batch_id": found, "merkle_root": root, "product_count": 1, "algorithm": "rfc6962-sha256"}
    lan.http.post(f"{url}/v1/anchor", json=body).raise_for_status()
    until(lambda: lan.http.get(f"{url}/v1/anchor/{found}").json()["status"] == "completed", 60, "the anchor is final")
    return found


@pytest.fixture(scope="module")
def vote(lan: Cluster) -> dict[str, Any]:
    """Cast a vote, wait until it is final, and return the gateway's response."""
    body = {"voter_id": "ann", "election_id": 1, "choice": 0}
    response = lan.http.post(f"{lan.gateway_url}/api/votes/submit", json=body, headers={"Prefer": "wait=20"})
    found: dict[str, Any] = response.raise_for_status().json()
    return found


def accessibility_errors(page: Page) -> list[str]:
    """The accessibility errors that axe-core finds on a page. Skips the test if axe-core is not installed."""
    if not AXE.exists():
        pytest.skip("NOT RUN: `make test-clients` installs axe-core")
    return axe_findings(page)


def check_accessible(page: Page) -> None:
    """The page has no accessibility errors, and is not wider than a phone."""
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"], page.url
    assert accessibility_errors(page) == [], page.url


def test_pages_pass_the_accessibility_check(
    site: str, lan: Cluster, batch: str, vote: dict[str, Any], open_page: OpenPage
) -> None:
    paths = ["/", "/network", "/blocks", f"/blocks/{vote['block_number']}", f"/tx/{vote['transaction_hash']}"]
    paths += ["/check", "/check.html", "/anchors", f"/anchors/{batch}", f"/p/{batch}#0..SN-1"]
    paths += ["/elections", "/elections/1", "/anchors/new", "/nowhere", "/docs"]
    for path in paths:
        page = open_page(site + path, viewport=PHONE, color_scheme="dark", bypass_csp=True)
        expect(page.get_by_text("Asking the gateway")).to_have_count(0)
        expect(page.get_by_role("heading", level=1)).not_to_have_text("Checking …")
        expect(page.locator(".notice.bad, .notice.warn")).to_have_count(0)
        check_accessible(page)


def test_election_pages_pass_the_accessibility_check_at_every_step(
    site: str, lan: Cluster, open_page: OpenPage
) -> None:
    phone: dict[str, Any] = {"viewport": PHONE, "color_scheme": "dark", "bypass_csp": True}
    organiser = open_page(f"{site}/elections/new", **phone)
    organiser.get_by_text("Texts in another language").click()
    unfold(organiser)
    check_accessible(organiser)
    for label, text in (("Question", "Which day?"), ("Option 1", "Monday"), ("Option 2", "Friday"), ("Codes", "2")):
        organiser.get_by_label(label, exact=True).fill(text)
    organiser.get_by_label("Secret", exact=True).uncheck()
    organiser.get_by_role("button", name="Review").click()
    check_accessible(organiser)
    organiser.get_by_role("button", name="Create").click()
    organiser.get_by_label("API key").fill(str(lan.http.headers["Authorization"]).removeprefix("Bearer "))
    organiser.get_by_role("button", name="Create").click()
    expect(organiser.locator(".slip")).to_have_count(2)
    check_accessible(organiser)
    code = organiser.locator(".slip .code").first.inner_text()
    id_ = organiser.locator(".slip code").first.inner_text().rpartition("/")[2]
    voter = open_page(f"{site}/v/{id_}", **phone)
    voter.get_by_label("Your code").fill("nonsense")
    voter.keyboard.press("Enter")
    expect(voter.get_by_text("has a wrong letter")).to_be_visible()
    check_accessible(voter)
    voter.get_by_label("Your code").fill(code)
    voter.keyboard.press("Enter")
    expect(voter.get_by_role("radio")).to_have_count(2)
    check_accessible(voter)
    voter.keyboard.press("Tab")  # keyboard only from here on
    voter.keyboard.press("ArrowDown")
    voter.keyboard.press("Enter")
    expect(voter.get_by_role("heading", name="It is not cast yet")).to_be_focused()
    check_accessible(voter)
    voter.keyboard.press("Tab")
    voter.keyboard.press("Enter")
    expect(voter.get_by_role("heading", name="Your ballot is counted")).to_be_focused()
    check_accessible(voter)
    organiser.goto(f"{site}/elections/{id_}/manage")
    organiser.get_by_role("button", name="Replace slip 2").wait_for()
    check_accessible(organiser)
    organiser.get_by_role("button", name="Replace slip 2").click()
    check_accessible(organiser)


def test_node_serves_its_own_status_page(lan: Cluster, open_page: OpenPage) -> None:
    page = open_page(lan.rpc_url(1), viewport=PHONE, color_scheme="dark", bypass_csp=True)
    expect(page.get_by_text("This node is running. From here, 1 of 1 validator can be reached.")).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]

    def still(route: Route) -> None:
        """Serve the page without its `refresh` header, so that it does not reload during the check."""
        response = route.fetch()
        headers = {name: value for name, value in response.headers.items() if name != "refresh"}
        route.fulfill(response=response, headers=headers)

    page.route("**/*", still)
    page.reload()
    assert accessibility_errors(page) == []


def test_viewing_an_anchor_needs_no_api_key_but_retrying_it_does(
    site: str, lan: Cluster, batch: str, open_page: OpenPage
) -> None:
    anchor = lan.http.get(f"{lan.gateway_url}/v1/anchor/{batch}").json()
    page = open_page(site, viewport=PHONE)
    page.route(f"**/v1/anchor/{batch}", lambda route: route.fulfill(json=anchor | {"status": "failed"}))
    page.goto(f"{site}/anchors/{batch}")
    page.get_by_role("button", name="Try again").click()
    expect(page.get_by_role("alert")).to_contain_text("Enter the API key")
    page.get_by_label("API key").fill(str(lan.http.headers["Authorization"]).removeprefix("Bearer "))
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("This anchor is completed")


def test_an_untrusted_client_gets_no_demonstration_and_a_factory_needs_its_key(
    lan: Cluster, site: str, open_page: OpenPage
) -> None:
    page = open_page(site, viewport=PHONE, color_scheme="dark", bypass_csp=True)
    expect(page.locator("#latest").get_by_role("link").first).to_be_visible()
    expect(page.get_by_role("button", name="demonstration")).to_be_hidden()
    expect(page.locator("#developers")).to_be_hidden()
    page.get_by_role("link", name="Register products").click()
    choose_file(page.get_by_label("List of products"), {"name": "a.txt", "mimeType": "text/plain", "buffer": b"L-1"})
    expect(page.get_by_text("1 product", exact=True)).to_be_visible()
    page.get_by_role("button", name="Anchor the batch").click()
    expect(page.get_by_role("status")).to_contain_text("needs an API key")
    page.get_by_label("API key").fill((lan.data_dir / "gateway" / "admin.key").read_text().strip())
    page.get_by_role("button", name="Anchor the batch").click()
    expect(page.get_by_role("link", name="Try the first label")).to_have_attribute("href", re.compile(f"^{site}/p/"))
    check_accessible(page)
    page.evaluate("sessionStorage.setItem('psephos-api-key', 'unfit')")  # it must not close what is public
    page.get_by_role("status").get_by_role("link", name="0x").click()
    expect(page.get_by_text("Gateway: it may anchor")).to_be_visible()
    check_accessible(page)
