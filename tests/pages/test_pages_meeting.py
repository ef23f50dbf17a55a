"""A club's meeting in a real browser, from the secretary's spreadsheet to a voter who sees that her ballot counts."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.support.cluster.mailbox import mailbox
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import PHONE, OpenPage, choose_file
from tests.support.pages.election_pages import (
    COUNTED,
    SLOW_MS,
    cast,
    cast_by_http,
    confirm,
    downloaded,
    fill_question,
    links_of,
    page_of,
    rows_of,
    unfold,
)

pytestmark = pytest.mark.pages

BOARD, FEE, STATUTES = "Who shall sit on the board?", "Raise the fee?", "Change the statutes?"
MEMBERS = [f"Member {number}" for number in range(1, 41)]
# Three members vote in the browser and 27 by HTTP. Cy and Di tie, and the statutes get a majority but not two thirds.
BY_HTTP = [[["Ada", "Bo", "Cy"], ["Yes"], ["Yes"]]] * 13 + [[["Ada", "Bo", "Di"], ["Yes"], ["No"]]] * 12
BY_HTTP += [[["Ada"], [], ["Yes"]]] * 2


def load_spreadsheet(page: Page) -> None:
    page.get_by_label("Names, one on each line").fill("Name\tVotes\nAnn\t1,500")
    expect(page.locator("#understood")).to_contain_text("Line 2: the weight of 'Ann' is '1,500'")
    expect(page.locator("textarea:invalid")).to_have_count(1)
    page.get_by_label("Names, one on each line").fill("Name\tVotes\tEmail\nAnn\t2\ta@b.c\nBo\t1\ta@b.c\nCy\t3")
    expect(page.locator("#understood .warn p")).to_contain_text(["Line 4: 'Cy' has as many", "Line 3: the address"])
    expect(page.locator("textarea:invalid")).to_have_count(0)
    lines = [f"{number:04};{name};1;m{number}@club.example" for number, name in enumerate(MEMBERS, 1)]
    sheet = "\r\n".join(["Number;Name;Votes;Email", *lines]).encode("utf-8-sig")
    choose_file(page.get_by_label("load a spreadsheet"), {"name": "a.csv", "mimeType": "text/csv", "buffer": sheet})
    expect(page.locator("#understood")).to_contain_text("Read 40 voters with 40 votes")
    expect(page.locator("#understood tr").nth(7).locator("td")).to_have_text(
        ["Member 7", "1", "0007", "m7@club.example"]
    )


def mailed(file: Path, link: str, *options: str) -> dict[str, str]:
    """Send mail from a file that a page has saved. Returns the texts by their addresses."""
    with mailbox() as box:
        id_, server = page_of(link).rpartition("/")[2], ("--smtp", box.url, "--from", "secretary@club.example", "--yes")
        in_process(None, "election", "mail", id_, str(file), *server, "--gateway", link.partition("/v/")[0], *options)
    return dict(box.got)


def create_meeting(page: Page, *, secret: bool) -> list[str]:
    unfold(page)
    page.get_by_label("Title", exact=True).fill("General meeting 2027")
    page.get_by_label("Introduction").fill("The papers are at https://club.example/2027.")
    fill_question(page, BOARD, ["Ada", "Bo", "Cy", "Di", "Ed"])
    page.get_by_label("Seats").fill("3")
    for number, title, majority in ((2, FEE, "simple"), (3, STATUTES, "2/3")):
        page.get_by_role("button", name="Add a motion").click()
        item = page.get_by_role("group", name=f"Item {number}")
        fill_question(item, title, [])
        item.get_by_label("What decides").select_option(majority)
    page.get_by_label("Secret", exact=True).set_checked(secret)
    page.get_by_label("Voters may vote again").check()
    load_spreadsheet(page)
    page.get_by_label("Quorum").fill("1/2")
    posted: list[str] = []
    page.on("request", lambda request: posted.append(request.post_data or ""))
    for _ in range(3):
        page.keyboard.press("Enter")
    expect(page.get_by_text("“Yes” needs at least 2/3")).to_be_visible()
    expect(page.get_by_role("heading", name="Nothing is created yet")).to_be_focused()
    assert not any(posted)
    page.get_by_role("button", name="Create the election").click()
    links = links_of(page, 40)
    slip = page.locator(".slip").nth(6)
    for words in ("Slip 7 · Member 7", "Voting ends", "whoever has the computer" if secret else "Everybody can read"):
        expect(slip).to_contain_text(words)
    kept = downloaded(page, "Save the table").read_text() + page.evaluate("JSON.stringify(localStorage)")
    assert not any(link.partition("#")[2] in kept + "".join(posted) for link in links)
    assert "Member" not in "".join(posted)
    return links


def vote(page: Page, board: list[str], fee: str, statutes: str) -> str:
    """Vote in the browser, and return the tracker that the page shows."""
    for name in board:
        page.get_by_role("checkbox", name=name).check()
    for title, answer in ((FEE, fee), (STATUTES, statutes)):
        page.get_by_role("group", name=title).get_by_role("radio", name=answer).check()
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    cast(page)
    expect(page.get_by_text(COUNTED)).to_be_visible(timeout=SLOW_MS)
    return page.locator(".tracker").inner_text()


def fix_the_roll(secretary: Page, lost: str) -> list[str]:
    """Replace slip 40 and add a member. Returns the two new links."""
    secretary.goto(page_of(lost, "/manage"))
    confirm(secretary, "Replace slip 40 (Member 40)")
    expect(secretary.locator(".slip")).to_contain_text("Slip 41 · Member 40", timeout=SLOW_MS)
    secretary.get_by_role("button", name="Add a voter").click()
    secretary.get_by_label("Name", exact=True).fill("Late Lee")
    secretary.get_by_label("Email").fill("M7@club.example")
    expect(secretary.get_by_text("This is the address of slip 7")).to_be_visible()
    secretary.get_by_label("Email").clear()
    secretary.get_by_role("button", name="Yes, ").click()
    return links_of(secretary, 2)


def vote_at_one_tablet(tablet: Page, links: list[str], again: str, late: str) -> tuple[str, str]:
    """Three members vote in one tab, the first of them twice. Returns the trackers of that member's ballots."""
    expect(tablet.get_by_text("This slip is void")).to_be_visible()
    tablet.goto(links[0])
    expect(tablet.get_by_role("link", name="https://club.example/2027", exact=True)).to_be_visible()
    first = vote(tablet, ["Ed"], "No", "No")
    for link, board in ((again, ["Ada", "Di"]), (late, ["Bo"])):
        tablet.goto(link)
        expect(tablet.get_by_role("checkbox", name="Ed")).not_to_be_checked()
        expect(tablet.get_by_text(COUNTED)).to_have_count(0)
        vote(tablet, board, "Abstain", "Yes")
    tablet.goto(links[0])
    expect(tablet.get_by_text("the new ballot replaces it")).to_be_visible()
    last = vote(tablet, ["Ada"], "No", "Yes")
    history = tablet.context.new_cdp_session(tablet).send("Page.getNavigationHistory")["entries"]
    kept = " ".join(entry["url"] for entry in history) + tablet.evaluate(
        "JSON.stringify([sessionStorage, localStorage])"
    )
    assert not any(link.partition("#")[2] in kept for link in (links[0], again, late))
    return first, last


def check_sheet(sheet: Page) -> None:
    expect(sheet.get_by_text("Final result")).to_be_visible(timeout=SLOW_MS)
    outcomes = ["Elected: Ada, Bo. Tie for 1 seat: Cy, Di.", "The motion has passed.", "The motion has not passed."]
    expect(sheet.locator(".outcome")).to_contain_text(outcomes)
    expect(sheet.get_by_role("listitem").filter(has_text="Ed").last).to_contain_text("0 (0 %)")
    for words in ("30 of 41 voters", "1/2 of all votes: met", "42 voters listed, 1 struck off", "The roll agrees"):
        expect(sheet.locator("#sheet")).to_contain_text(words)
    rows = [(row["option"], row["votes"], row["mark"]) for row in rows_of(downloaded(sheet, "Save the result"))]
    board = [
        ("Ada", "29", "elected"),
        ("Bo", "26", "elected"),
        ("Cy", "13", "tie"),
        ("Di", "13", "tie"),
        ("Ed", "0", ""),
    ]
    assert rows[:5] == board
    assert [votes for _, votes, _ in rows[5:11]] == ["25", "1", "4", "18", "12", "0"]
    expect(sheet.get_by_role("button", name=re.compile("End voting|Cancel|Void"))).to_have_count(0)


@pytest.mark.parametrize("kinds", ["open", "secret"])
def test_a_club_holds_its_meeting_while_a_validator_dies(
    network: Cluster, open_page: OpenPage, tmp_path: Path, kinds: str
) -> None:
    secretary = open_page(f"{network.gateway_url}/elections/new")
    links = create_meeting(secretary, secret=kinds == "secret")
    table = downloaded(secretary, "Save the table")
    (hers,) = re.findall(r"http\S+#\S+", mailed(downloaded(secretary, "Save the links"), links[0])["m1@club.example"])
    with ThreadPoolExecutor(len(BY_HTTP)) as threads:
        list(threads.map(cast_by_http, links[1:], BY_HTTP))
    network.verb("kill", "validator-2")
    try:
        again, late = fix_the_roll(secretary, links[39])
        tablet = open_page(links[39], viewport=PHONE)
        first, last = vote_at_one_tablet(tablet, links, again, late)
        expect(secretary.get_by_text("Not voted: 11")).to_be_visible(timeout=SLOW_MS)
        assert [row["name"] for row in rows_of(downloaded(secretary, "Save who has not voted"))] == MEMBERS[28:39]
        reminded = mailed(table, hers, "--remind")
        assert list(reminded) == [f"m{number}@club.example" for number in range(29, 40)]
        confirm(secretary, "End voting now")
        expect(secretary.get_by_text("Voting is over")).to_be_visible(timeout=SLOW_MS)
        secretary.get_by_role("link", name="Result sheet").click()
        check_sheet(secretary)
    finally:
        network.verb("start", "validator-2")
    if kinds == "open":
        secretary.get_by_role("button", name="Count all ballots here").click()
        expect(secretary.get_by_text("This is the reported result")).to_contain_text("Ada 29, Bo 26")
    record = str(downloaded(secretary, "Download the record", "link").rename(tmp_path / "meeting.record"))
    verify = ("election", "verify", record, "--genesis", str(network.data_dir / "genesis.json"), "--tracker")
    network.psephos(*verify, last)
    assert network.psephos(*verify, first, check=False).returncode == 1
    tablet.goto(hers)
    expect(tablet.get_by_text("A ballot with this code counts")).to_be_visible(timeout=SLOW_MS)
    expect(tablet.locator(".tracker")).to_have_text(last, use_inner_text=True)
