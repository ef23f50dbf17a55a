"""The steps that organisers and voters take on the pages of elections."""

import csv
import re
from pathlib import Path
from typing import Any

import httpx
from playwright.sync_api import Locator, Page, expect

COUNTED = "Your ballot is counted"
SLOW_MS = 60_000


def fill_question(place: Page | Locator, title: str, options: list[str]) -> None:
    """Enter a question and its options in the form for a new election."""
    place.get_by_label("Question", exact=True).fill(title)
    for number, option in enumerate(options, 1):
        place.get_by_label(f"Option {number}", exact=True).fill(option)


def unfold(page: Page) -> None:
    """Open the folded settings in the form for a new election, except for the many texts."""
    for summary in page.locator("#form details:not([open], #texts) > summary:visible").element_handles():
        summary.click()


def submit(page: Page, title: str, options: list[str], codes: int, *, secret: bool, ballots_min: int = 1) -> None:
    """Fill in the form with one question, review it and press Create."""
    fill_question(page, title, options)
    unfold(page)
    page.get_by_label("Codes", exact=True).fill(str(codes))
    page.get_by_label("Fewest ballots").fill(str(ballots_min))
    page.get_by_label("Secret", exact=True).set_checked(secret)
    page.get_by_role("button", name="Review").click()
    page.get_by_role("button", name="Create the election").click()


def downloaded(page: Page, name: str, role: str = "button") -> Path:
    """Press a button or follow a link, and return the file that the browser saves."""
    with page.expect_download() as download:
        (page.get_by_role("link", name=name) if role == "link" else page.get_by_role("button", name=name)).click()
    return download.value.path()


def rows_of(file: Path) -> list[dict[str, str]]:
    """The rows of a CSV file."""
    with file.open(newline="", encoding="utf-8-sig") as lines:
        return list(csv.DictReader(lines))


def links_of(page: Page, codes: int) -> list[str]:
    """The links on the voters' slips, once these are shown."""
    expect(page.locator(".slip")).to_have_count(codes, timeout=SLOW_MS)
    links = [row["link"] for row in rows_of(downloaded(page, "Save the links"))]
    assert len(set(links)) == codes
    return links


def create(page: Page, title: str, options: list[str], codes: int, *, secret: bool) -> list[str]:
    """Create an election with one question as an organiser does; return the links on its slips."""
    submit(page, title, options, codes, secret=secret)
    return links_of(page, codes)


def cast(page: Page) -> None:
    """Review the ballot and cast it."""
    page.get_by_role("button", name="Review").click()
    page.get_by_role("button", name=re.compile("^Cast")).click()


def vote(page: Page, option: str) -> None:
    """Vote in an election with one question."""
    page.get_by_role("radio", name=option, exact=True).check()
    cast(page)


def cast_by_http(link: str, answers: list[Any]) -> None:
    """Vote with the code in a slip's link, without a browser."""
    body = {"code": link.partition("#")[2], "transaction_id": link[-8:], "answers": answers}
    response = httpx.post(
        f"{api_of(link)}/ballot", json=body, headers={"Prefer": "wait=30"}, timeout=60, trust_env=False
    )
    assert response.status_code in (200, 202), response.text


def confirm(page: Page, name: str) -> None:
    """Press a button on the organiser's page, and answer its question with yes."""
    page.get_by_role("button", name=name).click()
    page.get_by_role("button", name="Yes, ").click()


def page_of(link: str, part: str = "") -> str:
    """The address of the result, or with `part` "/manage" that of the organiser's page, from the link on a slip."""
    return link.partition("#")[0].replace("/v/", "/elections/") + part


def api_of(link: str) -> str:
    """The election's address in the API, from the link on a slip."""
    return link.partition("#")[0].replace("/v/", "/api/elections/")
