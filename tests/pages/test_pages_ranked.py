"""Ballots that rank and score, in a real browser: by touch on a small phone, by keyboard alone, open and secret."""

import json
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import AXE, OpenPage, axe_findings, choose_file
from tests.support.pages.election_pages import (
    COUNTED,
    SLOW_MS,
    api_of,
    cast_by_http,
    downloaded,
    fill_question,
    links_of,
    page_of,
    rows_of,
    unfold,
)

pytestmark = pytest.mark.pages

SMALL_PHONE: dict[str, Any] = {"viewport": {"width": 320, "height": 640}, "has_touch": True, "is_mobile": True}
CHAIR, BOARD, VENUE, FEE = "Who shall chair?", "Who shall sit on the board?", "Where shall we meet?", "Raise the fee?"
RARE = "A rare one can identify"
# With the two voters in the browser, eight vote. The expected results were worked out by hand.
BY_HTTP: list[list[Any]] = [[{"Ada": 1, "Bo": 2}, {"Di": 1, "Ed": 2}, {"Hall": 5}, ["Yes"]]] * 3
BY_HTTP += [[{"Cy": 1, "Bo": 2}, {"Flo": 1}, {"Hall": 3, "Park": 4}, ["No"]]] * 2
BY_HTTP += [[{"Bo": 1, "Ada": 2}, {"Di": 1, "Flo": 2}, {"Hall": 1, "Park": 2}, []]]


def item(form: Page, number: int) -> Locator:
    return form.get_by_role("group", name=f"Item {number}")


def enter_meeting(form: Page) -> None:
    form.get_by_label("Title", exact=True).fill("Annual meeting")
    for number, title, options, method in (
        (1, CHAIR, ["Ada", "Bo", "Cy"], "schulze"),
        (2, BOARD, ["Di", "Ed", "Flo"], "stv"),
        (3, VENUE, ["Hall", "Park", "Inn"], "star"),
    ):
        fill_question(item(form, number), title, options)
        item(form, number).get_by_label("What decides").select_option(method)
        form.get_by_role("button", name="Add a question" if number < 3 else "Add a motion").click()
    fill_question(item(form, 4), FEE, [])
    unfold(form)
    item(form, 2).get_by_label("Seats").fill("2")
    form.get_by_label("Codes", exact=True).fill("8")


def check_layout(page: Page) -> None:
    assert page.evaluate("document.documentElement.scrollWidth") <= 320
    if AXE.exists():  # otherwise test_pages_lan.py reports that accessibility is not checked
        assert axe_findings(page) == []


def vote_by_touch(phone: Page) -> None:
    chair, board, venue, fee = (phone.get_by_role("group", name=title) for title in (CHAIR, BOARD, VENUE, FEE))
    for name in ("Ada", "Cy", "Bo", "Ada"):  # the second tap takes Ada's rank away, and the others move up
        chair.locator(".rank").get_by_text(name).tap()
    expect(chair.get_by_role("status")).to_have_text("1. Cy 2. Bo")
    chair.get_by_label("Rank of Bo").select_option("1")
    for name in ("Ed", "Flo"):
        board.get_by_label(f"Rank of {name}").select_option("2")
    fee.get_by_role("radio", name="Yes").tap()
    phone.get_by_role("button", name="Review").tap()
    expect(phone.get_by_role("alert")).to_have_text(
        ["Number 2 is given twice. Use each number once.", "Nothing is chosen yet."]
    )
    board.get_by_label("Rank of Flo").select_option("3")
    venue.get_by_role("group", name="Park").get_by_role("radio", name="5").tap()
    check_layout(phone)
    phone.get_by_role("button", name="Review").tap()
    lines = [
        "1. Bo = Cy",
        "Not ranked: Ada",
        "1. Ed",
        "2. Flo",
        "Not ranked: Di",
        "Hall: 0",
        "Park: 5",
        "Inn: 0",
        "Yes",
    ]
    expect(phone.locator("#review dd div")).to_have_text(lines)
    phone.get_by_role("button", name="Cast my ballot").tap()
    expect(phone.get_by_text(COUNTED)).to_be_visible(timeout=SLOW_MS)


def vote_by_keyboard(page: Page) -> None:
    """Rank Bo and then Cy, abstain from the board, score the park 2 and the inn 1, and say yes."""
    page.get_by_label("Rank of Ada").wait_for()
    chair, board = "Tab Tab 1 Tab 2 Tab", "Tab Tab Tab Tab Space"
    venue, fee = "Tab Tab ArrowRight ArrowRight Tab ArrowRight Tab", "Tab Space"
    for key in f"Tab {chair} {board} {venue} {fee} Tab Enter".split():  # the first stop is the page's logo
        page.keyboard.press(key)
    expect(page.get_by_role("heading", name="It is not cast yet")).to_be_focused()
    lines = ["1. Bo", "2. Cy", "Not ranked: Ada", "Abstain (a blank answer)", "Hall: 0", "Park: 2", "Inn: 1", "Yes"]
    expect(page.locator("#review dd div")).to_have_text(lines)
    for key in ("Tab", "Enter"):
        page.keyboard.press(key)
    expect(page.get_by_role("heading", name=COUNTED)).to_be_focused(timeout=SLOW_MS)


def check_receipt(voter: Page, words: str) -> None:
    tracker, receipt = voter.locator(".tracker").inner_text(), downloaded(voter, "Keep the receipt")
    voter.get_by_role("link", name="Check a receipt").click()
    voter.get_by_label("tracker").fill(tracker)
    choose_file(voter.locator("input[type=file]"), receipt)
    expect(voter.get_by_role("heading", name="Valid", exact=True)).to_be_visible()
    expect(voter.locator("#verdict")).to_contain_text(words)


def check_sheet(sheet: Page) -> None:
    outcomes = ["Elected: Bo.", "Elected: Di, Flo.", "Elected: Park.", "The motion has passed."]
    expect(sheet.locator(".outcome")).to_have_text(outcomes, timeout=SLOW_MS)
    pairs, rounds = (sheet.get_by_role("group", name=name).locator("tbody tr") for name in ("Pairs", "Rounds"))
    expect(pairs.first.locator("th, td")).to_have_text(["Bo", "–", "5, wins", "5, wins"])
    expect(rounds.nth(1).locator("th, td")).to_have_text(["Flo", "2", "2.25", "3.25, gets a seat"])
    expect(sheet.get_by_text("Ed has the fewest votes and is out")).to_contain_text("Flo reaches the quota")
    expect(sheet.locator("section", has_text=BOARD)).to_contain_text("Abstentions (blank): 1. Invalid: 0.")
    check_layout(sheet)
    saved = {row["option"]: row["votes"] for row in rows_of(downloaded(sheet, "Save the result"))}
    expected = {"Prefer Ada to Bo": "3", "Quota": "3", "Round 2: Ed": "1.75", "Hall": "22", "Run-off: Park": "5"}
    assert {name: saved[name] for name in expected} == expected
    with sheet.expect_download() as download:
        sheet.locator("section", has_text=BOARD).get_by_role("link", name="BLT").click()
    assert download.value.path().read_text().startswith("3 2\n")


def shown_with(sheet: Page, change: Callable[[dict[str, Any]], object]) -> None:
    """Load the sheet again, from a gateway whose results `change` has altered."""

    def respond(route: Route) -> None:
        results = route.fetch().json()
        change(results)
        route.fulfill(body=json.dumps(results), content_type="application/json")

    sheet.unroute_all(behavior="ignoreErrors")
    sheet.route("**/api/votes/results*", respond)
    sheet.reload()


@pytest.mark.parametrize("kinds", ["open", "secret"])
def test_a_meeting_ranks_scores_and_chooses_on_one_ballot(network: Cluster, open_page: OpenPage, kinds: str) -> None:
    is_secret, form = kinds == "secret", open_page(f"{network.gateway_url}/elections/new")
    enter_meeting(form)
    form.get_by_label("Secret", exact=True).set_checked(is_secret)
    expect(form.get_by_text(f"{RARE} a voter")).to_be_visible(visible=is_secret)
    form.get_by_role("button", name="Review").click()
    form.get_by_role("button", name="Create the election").click()
    links = links_of(form, 8)
    phone = open_page(links[0], bypass_csp=True, **SMALL_PHONE)
    phone.get_by_label("Rank of Ada").wait_for(timeout=SLOW_MS)
    expect(phone.get_by_text(RARE)).to_have_count(int(is_secret))
    vote_by_touch(phone)
    check_receipt(phone, "does not show that they are valid" if is_secret else f"“{BOARD}”: Ed (rank 1), Flo (rank 2).")
    vote_by_keyboard(open_page(links[1]))
    with ThreadPoolExecutor(len(BY_HTTP)) as threads:
        list(threads.map(cast_by_http, links[2:], BY_HTTP))
    network.http.post(f"{api_of(links[0])}/close", json={}).raise_for_status()
    phone.goto(page_of(links[0]))
    check_sheet(phone)
    if is_secret:
        check_standings(phone)
        return
    phone.get_by_role("button", name="Count all ballots here").click()
    expect(phone.get_by_text("This is the reported result")).to_contain_text("Di, Flo")
    shown_with(phone, lambda results: results["questions"][1]["rounds"][1]["totals"].update(Ed=1.5))
    phone.get_by_role("button", name="Count all ballots here").click()
    expect(phone.get_by_text("This is NOT the reported result")).to_be_visible()
    phone.unroute_all(behavior="ignoreErrors")


def check_standings(sheet: Page) -> None:
    """Only a result that the gateway has verified is called final."""
    expect(sheet.get_by_text("Final result")).to_contain_text("This gateway has verified their proofs")

    def unverified(results: dict[str, Any]) -> None:
        results.update(verified=False, counted=False, preliminary=True)
        for question in results["questions"]:
            question.update(blank_count=None)

    shown_with(sheet, unverified)
    steps = ["Shuffle 1 of 2: posted", "Shuffle 2 of 2: posted", "2 needed", "agree on a result: yes", "under way"]
    expect(sheet.locator(".steps li")).to_contain_text(steps)
    expect(sheet.locator(".outcome")).to_have_count(0)
    sheet.unroute_all(behavior="ignoreErrors")
    expect(sheet.get_by_text("Final result")).to_be_visible()  # without a reload
    for change, words in (
        (lambda results: results.update(verified=False, disputed=True), "The count is disputed."),
        (lambda results: results.update(verified=False), "Not verified yet."),
    ):
        shown_with(sheet, change)
        expect(sheet.get_by_text(words)).to_be_visible()
        expect(sheet.get_by_text(re.compile("Final result|Elected|elected"))).to_have_count(0)
    sheet.unroute_all(behavior="ignoreErrors")


def test_the_form_refuses_what_cannot_be_ranked_in_secret(network: Cluster, open_page: OpenPage) -> None:
    form = open_page(f"{network.gateway_url}/elections/new")
    enter_meeting(form)

    def errors() -> str:
        found: str = form.evaluate(
            "[...document.querySelectorAll(':invalid:not([form=copy])')].map((one) => one.validationMessage).join('')"
        )
        return found

    assert errors() == ""
    form.get_by_label("Names, one on each line").fill("Ann Lee, 3")
    form.get_by_label("Codes", exact=True).fill("3334")
    assert "Ann Lee has 3 votes" in errors()
    assert "at most 3,333 voters" in errors()
    form.get_by_label("Secret", exact=True).uncheck()
    assert errors() == ""
    fill_question(item(form, 1), CHAIR, [f"Option no. {number}" for number in range(31)])
    assert errors() == "At most 30 options can be ranked or scored, and there are 31."
