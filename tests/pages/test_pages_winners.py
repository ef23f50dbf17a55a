"""Tests what statutes ask of a winner, from the form to the minutes, in a real browser."""

import re
from typing import Any

import pytest
from playwright.sync_api import Locator, Route, expect

from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import AXE, OpenPage, axe_findings
from tests.support.pages.election_pages import (
    SLOW_MS,
    api_of,
    cast_by_http,
    downloaded,
    fill_question,
    links_of,
    page_of,
    unfold,
)

pytestmark = pytest.mark.pages


def test_the_minutes_show_who_lacks_a_majority(network: Cluster, open_page: OpenPage) -> None:
    page = open_page(f"{network.gateway_url}/elections/new")
    fill_question(page, "Chair", ["Ann", "Bo"])
    unfold(page)
    page.get_by_label("A winner needs").select_option("3/4")
    page.get_by_label("Title").first.fill("Meeting")
    for number in (2, 3):
        page.get_by_role("button", name="Add a motion").click()
        item = page.get_by_role("group", name=f"Item {number}")
        item.get_by_label("Question", exact=True).fill(f"Motion {number}")
    item.get_by_label("What decides").select_option("schulze")
    unfold(page)
    item.get_by_label("None of the above").select_option("1")
    item.get_by_label("Ratio that no. 1").fill("3/1")
    unranked = item.get_by_label("Options without a rank")
    unranked.select_option("ignored")
    expect(unranked).to_have_js_property("validity.valid", False)
    assert "a single ballot could drop" in unranked.evaluate("(box) => box.validationMessage")
    unranked.select_option("last")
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


def held(network: Cluster, id_: int, questions: list[Any], ballots: list[list[Any]], **fields: Any) -> Organiser:
    """A closed election with a roll of nine, of whom the first have cast these ballots."""
    one = Organiser(network, id_)
    body = {"election_id": id_, "title": "Meeting", "kinds": "open", "roll": True, "questions": questions, **fields}
    one.post("/api/elections", **body).raise_for_status()
    one.post(f"{one.path}/roll", add=[{"voter_id": str(number)} for number in range(9)]).raise_for_status()
    for number, answers in enumerate(ballots):
        one.vote(voter_id=str(number), answers=answers).raise_for_status()
    one.final()
    return one


def top_of(element: Locator) -> float:
    expect(element).to_be_visible()
    box = element.bounding_box()
    assert box is not None
    return box["y"]


def test_a_result_shows_the_winner_and_the_shares_before_the_metadata(network: Cluster, open_page: OpenPage) -> None:
    one = held(network, 9_100, [{"title": "Chair", "options": ["Bo", "Ann"]}], [[["Ann"]]] * 3 + [[["Bo"]]] * 2)
    screen = {"width": 375, "height": 667}
    sheet = open_page(f"{network.gateway_url}/elections/{one.id}", viewport=screen, bypass_csp=True)
    expect(sheet.locator(".outcome")).to_have_text("Elected: Ann.")
    bars = sheet.locator(".bars rect")
    parts = [sheet.locator(".outcome"), bars.first, bars.last, sheet.get_by_text("5 of 9 voters")]
    tops = [top_of(part) for part in (*parts, sheet.get_by_text("Times, rules and fingerprint"))]
    assert tops == sorted(tops)
    assert top_of(bars.last) < screen["height"]
    assert [bar.get_attribute("width") for bar in bars.all()] == ["60", "40"]
    assert not AXE.exists() or axe_findings(sheet) == []
    fingerprint = sheet.get_by_text("Fingerprint", exact=True)
    expect(fingerprint).to_be_hidden()
    sheet.pdf()  # printing for the minutes unfolds the metadata
    expect(fingerprint).to_be_visible()


def test_both_sheets_show_the_empty_ballots_that_count_against_a_majority(
    network: Cluster, open_page: OpenPage
) -> None:
    chair = {"title": "Chair", "options": ["Ann", "Bo"], "min": 0}
    questions = [chair | {"majority_to_win": "simple"}, chair | {"majority": "simple"}]
    one = held(network, 9_101, questions, [[["Ann"]] * 2] * 4 + [[["Bo"]] * 2] + [[[]] * 2] * 3)
    sheet = open_page(f"{network.gateway_url}/elections/{one.id}")
    expect(sheet.locator(".outcome")).to_contain_text(["Nobody is elected", "has not passed"])
    expect(sheet.locator(".bars li")).to_have_text(
        [re.compile(row) for row in ("Ann 4", "Bo 1", "Empty ballots 3")] * 2
    )
    record = downloaded(sheet, "Download the record", "link")
    told = in_process(network, "election", "results", str(one.id))
    verified = in_process(None, "election", "verify", str(record))
    for text in (sheet.locator("#sheet").inner_text(), told, verified):
        assert (text.count("more than half of all ballots"), text.count("not blank")) == (2, 0)
    assert re.search(r"\(empty\) +3", told)
    assert re.search(r"3 +\(empty\)", verified)


def test_no_sheet_or_command_gives_a_verdict_that_sealed_ballots_could_change(
    network: Cluster, open_page: OpenPage
) -> None:
    chair = {"title": "Chair", "options": ["Ada", "Bo"]}
    questions = [chair, chair | {"majority": "simple"}, chair | {"type": "rank", "method": "stv"}]
    one = Organiser(network, 9_189)
    one.post("/api/elections", election_id=one.id, title="Meeting", questions=questions).raise_for_status()
    one.vote(voter_id="open", answers=[["Ada"], ["Ada"], {"Ada": 1}]).raise_for_status()
    for number in range(9):
        one.vote(voter_id=str(number), encrypted_vote="sealed").raise_for_status()
    one.final()
    sheet = open_page(f"{network.gateway_url}/elections/{one.id}")
    reason = "No verdict: sealed ballots with a weight of 9"
    expect(sheet.locator(".outcome")).to_contain_text([reason] * 3)
    sheet.get_by_role("button", name="Count all ballots here").click()
    expect(sheet.get_by_text("This is the reported result")).to_be_visible()
    saved = downloaded(sheet, "Save the result (CSV)", "button").read_text()
    told = in_process(network, "election", "results", str(one.id))
    verified = in_process(None, "election", "verify", str(downloaded(sheet, "Download the record", "link")))
    shown = sheet.locator("#sheet").inner_text().replace("The option with the most votes wins.", "")  # only the rule
    for text in (shown, saved, told, verified):
        assert reason in text
        assert not re.search(r"(?i)\b(elected|winner|wins|passed|failed)\b", text), text


def test_without_the_quorum_no_sheet_seats_anybody(network: Cluster, open_page: OpenPage) -> None:
    asked = {"title": "Board", "options": ["Ann", "Bo", "Cy"], "seats": 3}
    rules = [("rank", "schulze"), ("rank", "stv"), ("score", "star")]
    questions = [asked, *(asked | {"type": type_, "method": method} for type_, method in rules)]
    ranks = {"Ann": 1, "Bo": 2, "Cy": 3}
    one = held(network, 9_102, questions, [[["Ann"], ranks, ranks, ranks]] * 2, quorum="1/2")
    sheet = open_page(f"{network.gateway_url}/elections/{one.id}")
    expect(sheet.locator(".outcome")).to_contain_text(["The quorum was not met"] * 4)
    texts = [sheet.locator("#sheet").text_content() or "", downloaded(sheet, "Save the result").read_text()]
    texts.append(in_process(network, "election", "results", str(one.id)))
    texts.append(in_process(None, "election", "verify", str(downloaded(sheet, "Download the record", "link"))))
    for text in texts:
        assert not re.findall(
            r"gets (?:a|the) seat|seat in round|(?<!nobody is )[Ee]lected|winner|(?:Ann|Cy) wins", text
        )


def test_the_sheet_warns_of_an_older_election_with_the_refused_pair(network: Cluster, open_page: OpenPage) -> None:
    def as_of_release_1_1(route: Route) -> None:
        shown = route.fetch().json()
        route.fulfill(json=shown | {"definition": shown["definition"].replace('"last"', '"ignored"')})

    asked = {"title": "Chair", "options": ["Ann", "None"], "type": "rank", "method": "schulze", "none_of_the_above": 1}
    one = held(network, 9_103, [asked], [[{"Ann": 1, "None": 2}]])
    sheet = open_page(f"{network.gateway_url}/elections/{one.id}")
    expect(sheet.locator(".outcome")).to_have_text("Elected: Ann.")
    expect(sheet.get_by_text("Warning")).to_have_count(0)
    sheet.route(f"**{one.path}", as_of_release_1_1)
    sheet.reload()
    expect(sheet.get_by_text("Warning: ballots that give “None” no rank")).to_be_visible()
    assert "Warning" in downloaded(sheet, "Save the result").read_text()
    sheet.unroute_all(behavior="ignoreErrors")


def test_a_timeout_stands_beside_the_winner_on_every_page_and_in_the_minutes(
    network: Cluster, open_page: OpenPage
) -> None:
    warning = "votes may be missing"
    questions = [{"title": "Chair", "options": ["Ann", "Bo"]}]
    held(network, 9_201, questions, [[["Ann"]]])
    with_an_absent_one = [network.status()["gateway"]["address"], "0x" + "ab" * 20]
    held(network, 9_202, questions, [[["Ann"]]], title="Late", registrars=with_an_absent_one, delivery_grace_s=1)
    sheet = open_page(f"{network.gateway_url}/elections/9202")
    expect(sheet.locator(".outcome")).to_have_text(f"Elected: Ann. Delivery timed out: {warning}.", timeout=SLOW_MS)
    sheet.get_by_role("button", name="Count all ballots here").click()
    expect(sheet.get_by_text("This is the reported result")).to_contain_text(warning)
    assert warning in downloaded(sheet, "Save the result (CSV)").read_text().splitlines()[1]
    assert top_of(sheet.locator("#sheet").get_by_role("alert")) < top_of(sheet.locator(".bars"))
    sheet.emulate_media(media="print")
    expect(sheet.locator("#sheet").get_by_role("alert")).to_contain_text(warning)
    expect(open_page(f"{network.gateway_url}/elections/9202/manage").locator("#facts")).to_contain_text(warning)
    expect(open_page(f"{network.gateway_url}/elections").locator("li", has_text="Late")).to_contain_text(warning)
    complete = open_page(f"{network.gateway_url}/elections/9201")
    expect(complete.locator(".outcome")).to_have_text("Elected: Ann.")
    expect(complete.locator("#sheet")).not_to_contain_text(warning)
