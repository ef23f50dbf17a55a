"""Elections with codes in a real browser, from creation to the counts, including mistakes and failures on the way."""

import csv
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Page, expect

from gateway.elections.texts import ENGLISH
from tests.support.browser import PHONE, OpenPage
from tests.support.processes import Cluster

pytestmark = pytest.mark.pages

COUNTED = "Your ballot is counted"
TITLE = "Who shall <b>chair</b> the board? <script>alert(1)</script>"


def fill(page: Page, title: str, options: list[str], codes: int, *, secret: bool) -> None:
    """Fill in and send the form for a new election."""
    page.get_by_label("Question").fill(title)
    for number, option in enumerate(options, 1):
        page.get_by_label(f"Option {number}", exact=True).fill(option)
    page.get_by_label("Codes").fill(str(codes))
    page.get_by_label("Secret").set_checked(secret)
    page.get_by_role("button", name="Create").click()


def links_of(page: Page, codes: int) -> list[str]:
    """The links on the voters' slips, once the election exists."""
    expect(page.get_by_role("heading", name=re.compile("is ready"))).to_be_visible()
    expect(page.locator(".slip")).to_have_count(codes, timeout=60_000)
    with page.expect_download() as download:
        page.get_by_role("link", name=re.compile("table")).click()
    with open(download.value.path(), newline="") as file:
        links = [row["link"] for row in csv.DictReader(file)]
    assert len(set(links)) == codes
    return links


def create(page: Page, title: str, options: list[str], codes: int, *, secret: bool) -> list[str]:
    """Create an election as an organiser does; return the links on its slips."""
    fill(page, title, options, codes, secret=secret)
    return links_of(page, codes)


def vote(page: Page, option: str) -> None:
    page.get_by_role("radio", name=option, exact=True).check()
    page.get_by_role("button", name=re.compile("^Cast")).click()


def test_secret_election_works_from_creation_to_tally(network: Cluster, open_page: OpenPage, tmp_path: Path) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    links = create(organiser, TITLE, ["Ada", "Grace", "Emmy"], 50, secret=True)
    phone = {"viewport": PHONE, "color_scheme": "dark"}
    voters = []
    for link, option in zip(links[:3], ("Grace", "Ada", "Grace"), strict=True):
        voter = open_page(link, **phone)
        expect(voter.get_by_role("heading", name=TITLE)).to_be_visible()
        assert voter.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
        vote(voter, option)
        expect(voter.get_by_text(COUNTED)).to_be_visible()
        voters.append(voter)
    with voters[0].expect_download() as download:
        voters[0].get_by_role("button", name="Keep the receipt").click()
    receipt = tmp_path / "receipt.json"
    download.value.save_as(receipt)
    told = network.psephos("verify", str(receipt), "--genesis", str(network.data_dir / "genesis.json")).stdout
    assert "the encrypted ballot" in told
    checker = open_page(f"{network.gateway_url}/check", **phone)
    checker.locator("input[type=file]").set_input_files(receipt)
    expect(checker.get_by_role("heading", name="Valid", exact=True)).to_be_visible()

    second = open_page(links[0], **phone)
    vote(second, "Emmy")
    expect(second.get_by_text("The ballot that was cast first counts")).to_be_visible()
    voters[0].reload()
    expect(voters[0].get_by_text(COUNTED)).to_be_visible()

    shown = open_page(links[0].partition("#")[0].replace("/v/", "/elections/"))
    expect(shown.get_by_text("6 %")).to_be_visible()
    expect(shown.get_by_text("nobody knows the counts before the end")).to_be_visible()
    expect(shown.locator("#bars strong")).to_have_count(0)
    shown.get_by_role("button", name="End voting now").click()
    shown.get_by_role("button", name="Yes").click()
    expect(shown.get_by_role("listitem").filter(has_text="Grace")).to_contain_text("2 (66.67 %)", timeout=60_000)
    expect(shown.get_by_role("listitem").filter(has_text="Emmy")).to_contain_text("0 (0 %)")
    with shown.expect_download() as download:
        shown.get_by_role("link", name="Download the archive").click()
    archive = tmp_path / "election.bel"
    download.value.save_as(archive)
    network.psephos("election", "verify", str(archive))


def test_open_election_accepts_typed_codes_and_can_be_recounted(network: Cluster, open_page: OpenPage) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    organiser.get_by_text("Texts in another language").click()
    organiser.get_by_label("The language").fill("ar")
    organiser.get_by_label("Print", exact=True).fill("اطبع")
    links = create(organiser, "أي شجرة؟", ["زيتون", "نخلة"], 3, secret=False)
    address, _, code = links[0].partition("#")
    voter = open_page(address, viewport=PHONE)
    typed = voter.get_by_label("Your code")
    typed.fill("AAAA-AAAA-AAAA-AAAA")
    voter.get_by_role("button", name="Go on").click()
    vote(voter, "نخلة")
    expect(voter.get_by_text("This code is not known here")).to_be_visible()
    typed.fill(code.lower().replace("-", " "))
    voter.get_by_role("button", name="Go on").click()
    vote(voter, "نخلة")
    expect(voter.get_by_text(COUNTED)).to_be_visible()
    expect(voter.get_by_role("button", name="اطبع")).to_be_visible()
    expect(voter.locator("html")).to_have_attribute("lang", "ar")

    organiser.goto(f"{network.gateway_url}/elections/new")
    organiser.get_by_text("Texts in another language").click()
    organiser.get_by_label("earlier election").fill(address.rpartition("/")[2])
    organiser.keyboard.press("Enter")
    expect(organiser.get_by_label("Print", exact=True)).to_have_value("اطبع")

    shown = open_page(address.replace("/v/", "/elections/"))
    expect(shown.get_by_role("listitem").filter(has_text="نخلة")).to_contain_text("1 (100 %)")
    shown.get_by_role("button", name="Count all ballots here").click()
    expect(shown.get_by_text("matches the root that this gateway reports")).to_contain_text("نخلة 1")


def test_voting_page_shows_no_untranslated_text(network: Cluster, open_page: OpenPage) -> None:
    """The test sets every translatable text to Greek. Any word left in Latin letters is therefore hard-coded."""
    texts = {name: re.sub(r"\{\w+\}|\w", lambda one: one[0] if one[0][1:] else "ω", ENGLISH[name]) for name in ENGLISH}
    api, headers = f"{network.gateway_url}/api/elections", {"Prefer": "wait=20"}
    wanted = {"election_id": 9_001, "title": "Ελιά;", "options": ["Ναι", "Όχι"], "texts": texts | {"lang": "el"}}
    network.http.post(api, json=wanted, headers=headers).raise_for_status()
    (code,) = network.http.post(f"{api}/9001/codes", json={"count": 1}, headers=headers).json()["codes"]
    voter = open_page(f"{network.gateway_url}/v/9001", viewport=PHONE)

    def shows(name: str) -> None:
        expect(voter.get_by_text(texts[name], exact=True)).to_be_visible()
        assert re.findall("[a-z]{2,}", voter.locator("body").inner_text().replace("Psephos", "")) == []

    for typed, told in (("x", "code_wrong"), ("AAAA-AAAA-AAAA-AAAA", "choose"), (code, "choose")):
        voter.get_by_role("textbox").fill(typed)
        voter.keyboard.press("Enter")
        shows(told)
        if told == "choose":
            voter.get_by_role("button").click()
            shows("none_chosen")
            voter.get_by_role("radio", name="Ναι").check()
            voter.get_by_role("button").click()
            shows("counted" if typed == code else "code_unknown")
    voter.get_by_role("button", name=texts["show"]).click()
    shows("show_help")
    second = open_page(f"{network.gateway_url}/v/9001#{code}", viewport=PHONE)
    second.get_by_role("radio", name="Όχι").check()
    second.get_by_role("button").click()
    voter = second
    shows("used")
    network.http.post(f"{api}/9001/close", json={}, headers=headers).raise_for_status()
    voter.reload()
    shows("over")


def test_each_of_1500_codes_casts_one_ballot(network: Cluster, open_page: OpenPage) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    links = create(organiser, "Which day?", ["Monday", "Friday"], 1_500, secret=False)
    address = links[0].partition("#")[0].replace("/v/", "/api/elections/") + "/ballot"

    def cast(codes: list[str], choice: int) -> set[int]:
        """Cast a ballot with each code, and return the HTTP statuses. Threads must not share an httpx client."""
        with httpx.Client(timeout=30, trust_env=False, headers={"Prefer": "wait=20"}) as client:
            return {client.post(address, json={"code": code, "choice": choice}).status_code for code in codes}

    codes = [link.partition("#")[2] for link in links]
    with ThreadPoolExecutor(32) as threads:
        assert list(threads.map(lambda first: cast(codes[first::32], 1), range(32))) == [{200}] * 32
    assert cast(codes[::50], 0) == {409}
    forged = codes[0][:-1] + ("A" if codes[0][-1] != "A" else "B")
    assert cast([forged], 1) == {422}
    shown = open_page(links[0].partition("#")[0].replace("/v/", "/elections/"))
    expect(shown.get_by_role("listitem").filter(has_text="Friday")).to_contain_text("1,500 (100 %)")


def test_voting_page_follows_the_opening_and_closing_of_the_election(network: Cluster, open_page: OpenPage) -> None:
    api = f"{network.gateway_url}/api/elections"
    wanted = {"election_id": 9_000, "title": "Soup?", "options": ["yes", "no"], "opens_at": int(time.time()) + 15}
    headers = {"Prefer": "wait=20"}
    network.http.post(api, json=wanted, headers=headers).raise_for_status()
    codes = network.http.post(f"{api}/9000/codes", json={"count": 1}, headers=headers).json()["codes"]
    link = f"{network.gateway_url}/v/9000#{codes[0]}"
    voter = open_page(link, viewport=PHONE)
    expect(voter.get_by_text("Voting has not begun yet")).to_be_visible()
    expect(voter.get_by_role("radio", name="yes")).to_be_visible()
    network.http.post(f"{api}/9000/close", json={}, headers=headers).raise_for_status()
    vote(voter, "yes")
    expect(voter.get_by_text("came too late and does not count")).to_be_visible()
    voter.reload()
    expect(voter.get_by_text("Voting is over")).to_be_visible()


@pytest.fixture
def api_key(network: Cluster) -> Iterator[str]:
    """Restart the gateway with one admin API key, and yield that key. Callers without it can only read and vote."""
    config = network.data_dir / "gateway" / "gateway.toml"
    before = config.read_text()
    table = f'\n[[api_keys]]\nname = "organiser"\nsha256 = "{sha256(b"open sesame").hexdigest()}"\nscopes = ["admin"]\n'
    try:
        config.write_text(before + table)
        network.verb("kill", "gateway")
        network.verb("start", "gateway")
        yield "open sesame"
    finally:
        config.write_text(before)
        network.verb("kill", "gateway")
        network.verb("start", "gateway")


def test_vote_needs_no_api_key_and_survives_a_gateway_restart(
    network: Cluster, open_page: OpenPage, api_key: str
) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    fill(organiser, "Coffee?", ["yes", "no"], 2, secret=True)
    expect(organiser.get_by_text("lets only organisers create elections")).to_be_visible()
    organiser.get_by_label("API key").fill(api_key)
    organiser.get_by_role("button", name="Create").click()
    voter = open_page(links_of(organiser, 2)[0], viewport=PHONE)
    expect(voter.get_by_role("radio", name="yes")).to_be_visible()
    network.verb("kill", "gateway")
    vote(voter, "yes")
    expect(voter.get_by_text("not sent yet")).to_be_visible()
    network.verb("start", "gateway")
    expect(voter.get_by_text(COUNTED)).to_be_visible()


def test_ballot_cast_without_a_quorum_is_counted_later(network: Cluster, open_page: OpenPage) -> None:
    links = create(open_page(f"{network.gateway_url}/elections/new"), "Tea?", ["yes", "no"], 1, secret=True)
    voter = open_page(links[0], viewport=PHONE)
    expect(voter.get_by_role("radio", name="yes")).to_be_visible()
    for name in ("validator-2", "validator-3"):
        network.verb("kill", name)
    vote(voter, "yes")
    expect(voter.get_by_text("not counted yet")).to_be_visible(timeout=60_000)
    expect(voter.get_by_text(COUNTED)).to_have_count(0)
    for name in ("validator-2", "validator-3"):
        network.verb("start", name)
    expect(voter.get_by_text(COUNTED)).to_be_visible(timeout=60_000)


def test_a_choice_among_64_options_fits_a_phone(network: Cluster, open_page: OpenPage) -> None:
    options = [f"Option with a long name, number {number}" for number in range(1, 65)]
    organiser = open_page(f"{network.gateway_url}/elections/new", viewport=PHONE)
    (link,) = create(organiser, "Which?", options, 1, secret=True)
    assert organiser.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    voter = open_page(link, viewport=PHONE)
    vote(voter, options[63])
    expect(voter.get_by_text(COUNTED)).to_be_visible(timeout=60_000)
    assert voter.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    listed = open_page(f"{network.gateway_url}/elections", viewport=PHONE)
    expect(listed.get_by_text("1 of 1 code used").first).to_be_visible()
