"""The pages in browsers that lack a feature: they work without it, or say that they have failed."""

from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from chain.secret.codes import code_in
from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import OpenPage, choose_file
from tests.support.pages.election_pages import COUNTED, SLOW_MS, confirm, create, downloaded, page_of, unfold, vote

pytestmark = pytest.mark.pages

BOTH = "for (const name of ['localStorage', 'sessionStorage']) Object.defineProperty(window, name, %s)"
STORAGES = {
    "blocked": BOTH % "{ get() { throw new DOMException('Access is denied', 'SecurityError') } }",
    "missing": BOTH % "{ value: null }",  # as in Android's WebView
    "full": "Storage.prototype.setItem = () => { throw new DOMException('Full', 'QuotaExceededError') }",
}
AS_IN_IOS_15 = """
for (const type of [Array, String, Object.getPrototypeOf(Uint8Array)])
  for (const name of ['at', 'findLast', 'findLastIndex', 'toSorted', 'toReversed', 'with']) delete type.prototype[name]
for (const name of ['hasOwn', 'groupBy']) delete Object[name]
delete window.structuredClone
delete Crypto.prototype.randomUUID
delete AbortSignal.timeout
"""
NOT_KEPT = "This browser cannot keep your table"
ASKS_BEFORE_LEAVING = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"


@pytest.mark.parametrize("storage", STORAGES)
def test_an_election_is_held_without_storage(
    network: Cluster, open_page: OpenPage, tmp_path: Path, storage: str
) -> None:
    def visit(url: str) -> Page:
        page = open_page(f"{network.gateway_url}/check")
        page.add_init_script(STORAGES[storage])
        page.goto(url)
        return page

    form = visit(f"{network.gateway_url}/elections/new")
    link, _ = create(form, "Which?", ["ash", "elm"], 2, secret=True)
    for part in ("#summary", "#done"):
        expect(form.locator(part)).to_contain_text(NOT_KEPT)
    assert form.evaluate(ASKS_BEFORE_LEAVING)
    (table := tmp_path / "table.csv").write_text(downloaded(form, "Save the table").read_text(), "utf-16")
    assert not form.evaluate(ASKS_BEFORE_LEAVING)

    voter = visit(link)
    vote(voter, "ash")
    expect(voter.get_by_text(COUNTED)).to_be_visible(timeout=SLOW_MS)
    expect(visit(page_of(link)).get_by_role("heading", name="Which?")).to_be_visible()

    manage = visit(page_of(link, "/manage"))
    expect(manage.get_by_text("does not have your table")).to_be_visible()
    choose_file(manage.get_by_label("Load a table"), table)
    expect(manage.get_by_text(NOT_KEPT)).to_be_visible()
    confirm(manage, "Replace slip 2")
    expect(manage.get_by_text("Ready to print: slip 3")).to_be_visible()


def test_an_unexpected_error_shows_a_message(network: Cluster, browser: Browser) -> None:
    with browser.new_context(base_url=network.gateway_url) as window:
        page = window.new_page()
        failure = page.locator("#failure")
        for path in ("/v/1", "/check.html"):
            for script in ("void Promise.reject(new Error('odd'))", "setTimeout(() => { throw new Error('odd') })"):
                page.goto(path)
                page.evaluate(script)
                expect(failure).to_contain_text("odd")
        page.route("**/lib/ballot.js", lambda route: route.fulfill(body="new syntax!", content_type="text/javascript"))
        page.goto("/v/1")
        expect(failure).to_contain_text("SyntaxError")
        page.route("**/lib/ballot.js", lambda route: route.abort())
        page.goto("/v/1")
        expect(failure).to_contain_text("could not be loaded")


def test_an_old_phone_votes_by_a_changed_link_and_checks(network: Cluster, open_page: OpenPage) -> None:
    (link,) = create(open_page(f"{network.gateway_url}/elections/new"), "Which?", ["ash", "elm"], 1, secret=False)
    address, code = link.split("#")
    page = open_page(f"{network.gateway_url}/check")
    page.add_init_script(AS_IN_IOS_15)
    for form in ("#{}.", "/#{}", "?a=b#{}&c=d", "?a=b%23{}", "%2523{}%3E", "%23{}/?a=b#c", "%23{}"):
        changed = address + form.format(code)
        assert code_in(changed) == code, "the commands take it, too"
        page.goto("about:blank")
        page.goto(changed)
        expect(page.get_by_text("Your code is valid")).to_be_visible()
        assert page.url == address
    vote(page, "ash")
    receipt = downloaded(page, "Keep the receipt")
    assert code not in "".join(log.read_text() for log in (network.data_dir / "logs").iterdir())

    page.goto(f"{network.gateway_url}/check")
    choose_file(page.locator("#file"), receipt)
    expect(page.get_by_role("heading", name="Valid", exact=True)).to_be_visible()

    page.goto(page_of(link, "."))
    page.route("**/log/**", lambda route: route.abort(), times=1)
    for words in ("The result could not be checked", "This is the reported result"):
        page.get_by_role("button", name="count").click()
        expect(page.get_by_text(words)).to_be_visible()


@pytest.mark.parametrize(
    ("path", "script", "words"),
    [
        ("/elections/new", "newelection.js", "Read 2 voters"),
        ("/anchors/new", "newbatch.js", "2 products"),
        ("/check", "check.js", "not a receipt"),
    ],
)
def test_a_file_that_is_chosen_before_the_script_arrives_is_read(
    network: Cluster, open_page: OpenPage, path: str, script: str, words: str
) -> None:
    page = open_page(network.gateway_url)
    page.route(f"**/pages/{script}", lambda _: None)  # holds the request
    with page.expect_request(f"**/pages/{script}"):
        page.goto(network.gateway_url + path, wait_until="commit")
    expect(page.get_by_role("contentinfo")).to_be_visible()
    unfold(page)
    choose_file(page.locator("input[type=file]"), {"name": "a.txt", "mimeType": "text/plain", "buffer": b"Ann\nBo\n"})
    page.unroute_all()  # lets the held request go on
    expect(page.get_by_role("main")).to_contain_text(words)
