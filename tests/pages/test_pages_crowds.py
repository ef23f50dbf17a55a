"""Pages that a crowd has open: what they read of a large election, and how they stay up to date by polling."""

import asyncio
import itertools
import re
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page, Request, Route, expect

from bench.limits.hall import Hall, Phone, ballot_of
from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text
from portal.site import API_PATH, PAGES
from tests.support.cluster.processes import Cluster, until
from tests.support.pages.browser import OpenPage, choose_file
from tests.support.pages.election_pages import COUNTED, SLOW_MS, downloaded, fill_question, rows_of, unfold, vote

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]

DIFFERENCE_BYTES_MAX = 10_000
IDS = itertools.count(115_000)
OPENING_S = 20  # long enough to list voters before, on a busy machine


class Election:
    """An election with codes, which is run by HTTP. Voter n has the code `write_code(n)`."""

    def __init__(self, network: Cluster, kinds: str = "open", **more: object) -> None:
        self._network = network
        self.id = next(IDS)
        self.api = f"/api/elections/{self.id}"
        self.page = f"{network.gateway_url}/elections/{self.id}"
        body = {"election_id": self.id, "title": f"Hall {self.id}", "options": ["ash", "elm"], "kinds": kinds}
        body |= {"credentials": "codes", "closes_at": int(time.time()) + 200_000, **more}
        self.uuid = self._post("/api/elections", body)["uuid"]
        until(lambda: self.shown().get("takes_ballots", True), 120, "the trustees have a key")

    def _post(self, path: str, body: object) -> Any:
        response = self._network.http.post(self._network.gateway_url + path, json=body, headers={"Prefer": "wait=25"})
        assert response.status_code in (200, 201), response.text
        return response.json()

    def shown(self) -> Any:
        return self._network.http.get(self._network.gateway_url + self.api).json()

    def credential(self, voter: int) -> str:
        return point_text(public_credential(self.uuid, write_code(voter)))

    def change_roll(self, add: range, revoke: range = range(0)) -> None:
        added, revoked = ([{"credential": self.credential(voter)} for voter in part] for part in (add, revoke))
        self._post(f"{self.api}/roll", {"add": added, "revoke": revoked})

    def cast(self, voter: int) -> Any:
        return self._post(f"{self.api}/ballot", {"code": write_code(voter), "choice": 0})

    def end(self, how: str = "close") -> None:
        self._post(f"{self.api}/{how}", {})

    def link(self, voter: int) -> str:
        return f"{self._network.gateway_url}/v/{self.id}#{write_code(voter)}"

    def load_table(self, page: Page, voters: range) -> None:
        """Give the organiser's page a table of these voters."""
        lines = ["number,name,credential", *(f"{n + 1},Member {n + 1},{self.credential(n)}" for n in voters)]
        file: Any = {"name": "table.csv", "mimeType": "text/csv", "buffer": "\n".join(lines).encode()}
        choose_file(page.get_by_label("Load a table"), file)


def blank_page(network: Cluster, open_page: OpenPage) -> Page:
    """A page on which a test can listen, route and set the clock before it opens the page that matters."""
    page = open_page(f"{network.gateway_url}/nothing")
    page.wait_for_load_state("networkidle")
    return page


def requests_of(page: Page, part: str = "") -> list[str]:
    """The paths and queries with this part that the page asks for from now on."""
    asked: list[str] = []

    def note(request: Request) -> None:
        if part in request.url:
            asked.append("/" + request.url.split("/", 3)[3].partition("#")[0])

    page.on("request", note)
    return asked


def api_bytes(network: Cluster, open_page: OpenPage, election: Election, cast: Any) -> dict[str, int]:
    """The bytes that each page gets from the API. A refresh counts once, since their number depends on the time."""
    paths = {name: path for path, name in PAGES.items()} | {
        "block": f"/blocks/{cast['block_number']}",
        "tx": f"/tx/{cast['transaction_hash']}",
        "address": f"/address/{election.shown()['creator']}",
        "election": f"/elections/{election.id}",
        "manage": f"/elections/{election.id}/manage",
        "vote": f"/v/{election.id}#{write_code(0)}",
    }
    for name in ("anchor", "product"):  # these show one batch of products
        del paths[name]
    page = blank_page(network, open_page)
    finished: list[Request] = []
    page.on("requestfinished", lambda request: finished.append(request))
    sizes = {}
    for name, path in paths.items():
        assert "{" not in path, f"the page {name} needs an address here"
        page.goto(network.gateway_url + path)
        if name == "vote":
            vote(page, "elm")
            expect(page.get_by_text(COUNTED)).to_be_visible(timeout=SLOW_MS)
        if name == "election":
            expect(page.locator("#facts")).to_contain_text("struck off")
        page.wait_for_load_state("networkidle")
        from_api = [one for one in finished if API_PATH.match(urlsplit(one.url).path)]
        sizes[name] = sum({one.url: one.sizes()["responseBodySize"] for one in from_api}.values())
        finished.clear()
    return sizes


def test_no_page_reads_more_of_a_large_election_than_of_a_small_one(network: Cluster, open_page: OpenPage) -> None:
    for _ in range(20):  # so that the pages that list elections and blocks are full both times
        Election(network)
    small = Election(network, "secret")
    small.change_roll(range(2))
    of_small = api_bytes(network, open_page, small, small.cast(1))

    large = Election(network, "secret", opens_at=int(time.time()) + OPENING_S)
    large.change_roll(range(500))
    large.change_roll(range(0), revoke=range(497, 500))
    until(lambda: large.shown()["state"] == "open", 2 * OPENING_S, "the opening")
    large.change_roll(range(500, 1_000), revoke=range(495, 497))
    for voter in range(2, 20):
        large.cast(voter)
    of_large = api_bytes(network, open_page, large, large.cast(1))
    assert min(of_small[name] for name in ("election", "manage", "vote")) > 2_000
    differences = {name: abs(of_large[name] - size) for name, size in of_small.items()}
    assert max(differences.values()) <= DIFFERENCE_BYTES_MAX, differences

    sheet = blank_page(network, open_page)
    sheet.route("**/voters?*", lambda route: route.fulfill(status=429, json={}))
    sheet.goto(large.page)
    expect(sheet.locator("#answer")).to_contain_text("20 of 995 voters")
    expect(sheet.locator("#facts")).to_contain_text("502 since voting began.")
    sheet.unroute("**/voters?*")
    expect(sheet.locator("#facts")).to_contain_text("502 since voting began: 500 voters listed, 2 struck off.")


def test_the_organisers_page_reads_only_what_is_new_and_ballots_on_request(
    network: Cluster, open_page: OpenPage
) -> None:
    election = Election(network)
    election.change_roll(range(9))
    for voter in range(5):
        election.cast(voter)
    page = open_page(f"{election.page}/manage")
    served: dict[str, list[Any]] = {"entries": [], "leaves": []}
    refused: set[str] = set()

    def serve_two_and_refuse_once(route: Route) -> None:
        name = "entries" if "/voters" in route.request.url else "leaves"
        if served[name] and name not in refused:
            refused.add(name)
            return route.fulfill(status=429, json={"detail": "Too many."})
        document = route.fetch().json()
        served[name] += document[name][:2]
        return route.fulfill(json=document | {name: document[name][:2]})

    page.route(re.compile(r"/(voters|leaves)\?"), serve_two_and_refuse_once)
    election.load_table(page, range(9))
    expect(page.get_by_text("Too many.")).to_be_visible()
    election.load_table(page, range(9))
    expect(page.get_by_text("The roll agrees with your table. Not voted: 4.")).to_be_visible()
    election.change_roll(range(9, 10))
    expect(page.get_by_text("Somebody else has added")).to_be_visible()
    assert (len(served["entries"]), served["leaves"]) == (10, [])
    expect(page.locator("#rows .tag")).to_have_count(0)

    page.get_by_role("button", name="Show who has voted").click()
    expect(page.get_by_text("Reading who has voted: 2 of 5 ballots")).to_be_visible()
    expect(page.locator("#rows .tag.good")).to_have_count(5)
    election.cast(5)
    expect(page.locator("#rows .tag.good")).to_have_count(6)
    assert [row["number"] for row in rows_of(downloaded(page, "Save who has not voted"))] == ["7", "8", "9"]
    assert len(served["leaves"]) == 6


@pytest.mark.parametrize("size", [2, 3, 4])
def test_a_page_notices_that_roll_and_ballots_are_no_longer_those_that_it_has_read(
    network: Cluster, open_page: OpenPage, size: int
) -> None:
    """After a recovery, both may be shorter, as long, or longer. Another election stands in for the new history."""
    before = Election(network)
    before.change_roll(range(3))
    after = Election(network)
    after.change_roll(range(size))
    for election, voters in ((before, 3), (after, size)):
        for voter in range(voters):
            election.cast(voter)
    page = blank_page(network, open_page)
    found = page.evaluate(
        """async ([before, after]) => {
          const { entriesOf } = await import('/web/lib/roll.js')
          const readBallots = (await import('/web/lib/recount.js')).ballotReader(before)
          const read = async () => [
            (await entriesOf(before)).map((entry) => entry.credential).sort(),
            (await readBallots(() => {})).map((ballot) => ballot.voter).sort(),
          ]
          await read()
          const real = fetch
          window.fetch = (path, options) => real(path.replace(before, after), options)
          return read()
        }""",
        [before.id, after.id],
    )
    assert found == 2 * [sorted(map(after.credential, range(size)))]


def test_every_live_page_polls_without_a_connection_and_shows_no_alarm(network: Cluster, open_page: OpenPage) -> None:
    election = Election(network)
    election.change_roll(range(2))
    paths = ("/", "/network", "/blocks", "/anchors", f"/elections/{election.id}", f"/elections/{election.id}/manage")
    pages = front, dashboard, blocks, anchors, sheet, manage = [blank_page(network, open_page) for _ in paths]
    for page, path in zip(pages, paths, strict=True):
        page.add_init_script(
            """const Real = WebSocket
            WebSocket = function (url) { return new Real(url.replace('live', 'refused')) }
            new MutationObserver(() => (window.hadAlarm ||= Boolean(document.getElementById('no-news'))))
              .observe(document, { childList: true, subtree: true })"""
        )
        page.goto(network.gateway_url + path)
    expect(sheet.locator("#answer")).to_contain_text("0 of 2 voters")
    expect(dashboard.get_by_text("has no live connection")).to_be_visible()
    height = election.cast(0)["block_number"]
    batch = f"00000000-0000-4000-8000-{election.id:012}"
    anchor = {"batch_id": batch, "merkle_root": "ab" * 32, "product_count": 3}
    network.http.post(f"{network.gateway_url}/v1/anchor", json=anchor).raise_for_status()
    election.end()
    expect(sheet.get_by_text("Final result.")).to_be_visible(timeout=SLOW_MS)
    expect(manage.locator("#facts")).to_contain_text(re.compile("closed *Have voted1 of 2 voters"), timeout=SLOW_MS)
    expect(front.locator("#elections li").filter(has_text=str(election.id))).to_contain_text("closed")
    expect(blocks.get_by_role("link", name=str(height), exact=True)).to_be_visible()
    expect(anchors.get_by_text(batch)).to_be_visible()
    expect(dashboard.locator(".strip title").filter(has_text=f"Block {height}:")).to_have_count(3)
    assert not any(page.evaluate("window.hadAlarm") for page in pages)


def run_clock(page: Page, seconds: int, step_s: int) -> None:
    """Let the page's clock run in steps, between which the gateway's responses can arrive."""
    for _ in range(seconds // step_s):
        page.clock.run_for(1000 * step_s)
        page.evaluate("fetch('/health').then(() => null)")


@pytest.mark.parametrize(("kinds", "how", "part"), [("secret", "close", ""), ("open", "cancel", "/manage")])
def test_a_page_with_a_settled_result_drops_its_connection_and_polls_rarely(
    network: Cluster, open_page: OpenPage, kinds: str, how: str, part: str
) -> None:
    election = Election(network, kinds, **({"ballots_min": 1} if kinds == "secret" else {}))
    election.change_roll(range(1))
    election.cast(0)
    page = blank_page(network, open_page)
    page.clock.install()
    with page.expect_websocket() as opened:
        page.goto(election.page + part)
    with opened.value.expect_event("close", timeout=SLOW_MS):
        election.end(how)
    expect(page.locator("main")).to_contain_text("verified their proofs" if kinds == "secret" else "cancelled")
    polls = requests_of(page, "/api/network")
    sockets: list[object] = []
    page.on("websocket", lambda socket: sockets.append(socket))
    run_clock(page, 600, 5)
    assert 2 <= len(polls) <= 7
    assert not sockets


@pytest.mark.parametrize("error_s", [-400_000, 400_000])
def test_a_page_that_waits_for_the_opening_asks_rarely_whatever_its_clock_says(
    network: Cluster, open_page: OpenPage, error_s: int
) -> None:
    election = Election(network, opens_at=int(time.time()) + 100_000)
    election.change_roll(range(1))
    assert 99_000 < election.shown()["opens_in_s"] <= 100_000
    page = blank_page(network, open_page)
    page.clock.install(time=time.time() + error_s)
    page.goto(election.link(0))
    expect(page.get_by_text("This page opens by itself")).to_be_visible()
    asked = requests_of(page, election.api)
    run_clock(page, 600, 5)
    assert 2 <= len(asked) <= 7

    page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 5)
    page.evaluate(
        """async () => {
          const { pauseForOpening } = await import('/web/lib/live.js')
          const began = Date.now()
          window.waited = []
          for (let phone = 0; phone < 50; phone++) pauseForOpening(60).then(() => waited.push(Date.now() - began))
        }"""
    )
    page.clock.run_for(70_000)
    waited_s = [round(ms / 1000) for ms in page.evaluate("waited")]
    assert len(waited_s) == 50
    assert 60 < min(waited_s) < max(waited_s) - 1 <= 66


def test_the_form_names_its_limit_and_the_command_that_takes_more(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/elections/new")
    fill_question(page, "Which?", ["ash", "elm"])
    unfold(page)
    names = "".join(f"Member {number}\n" for number in range(10_001))
    file: Any = {"name": "members.csv", "mimeType": "text/csv", "buffer": names.encode()}
    choose_file(page.get_by_label("Or load a spreadsheet"), file)
    codes = page.get_by_label("Codes", exact=True)
    expect(codes).to_have_value("10001")
    for typed in ("10001", "50"):
        codes.fill(typed)
        message = codes.evaluate("(box) => box.validationMessage")
        assert "at most 10,000 slips, not 10,001" in message
        assert "psephos election codes" in message


def test_the_row_hall_makes_the_requests_of_the_real_pages(network: Cluster, open_page: OpenPage) -> None:
    election = Election(network, "secret", ballots_min=1)
    election.change_roll(range(2))
    page = blank_page(network, open_page)
    asked = requests_of(page)
    page.goto(election.link(0))
    vote(page, "ash")
    expect(page.get_by_text(COUNTED)).to_be_visible(timeout=SLOW_MS)

    async def replay() -> list[str]:
        phone = Phone(Hall(network.gateway_url, election.id))
        async with phone.session:
            assert await phone.vote(*ballot_of(election.shown(), write_code(1)))
            election.end()
            await phone.watch()
        return phone.asked

    with ThreadPoolExecutor(1) as thread:  # Playwright has this thread's event loop
        replayed = thread.submit(asyncio.run, replay()).result()
    page.goto(election.page)
    expect(page.get_by_text("Final result")).to_be_visible()
    as_first_voter = {path.replace(election.credential(1), election.credential(0)) for path in replayed}
    assert as_first_voter == {*asked, "/api/live"}
