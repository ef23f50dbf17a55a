"""Elections with codes in a real browser, from creation to the counts, including mistakes and failures on the way."""

import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import Route, expect

from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text
from gateway.messages.texts import ENGLISH, our_texts
from tests.support.cluster.processes import Cluster, until
from tests.support.pages.browser import PHONE, OpenPage, choose_file
from tests.support.pages.election_pages import (
    COUNTED,
    api_of,
    cast,
    cast_by_http,
    confirm,
    create,
    downloaded,
    fill_question,
    links_of,
    page_of,
    submit,
    unfold,
    vote,
)

pytestmark = pytest.mark.pages

WAIT = {"Prefer": "wait=20"}
CODE, STRANGE_CODE = write_code(1), write_code(2)
TITLE = "Who shall <b>chair</b> the board? <script>alert(1)</script>"


def add_voter(network: Cluster, api: str, code: str) -> None:
    credential = point_text(public_credential(network.http.get(api).json()["uuid"], code))
    network.http.post(f"{api}/roll", json={"add": [{"credential": credential}]}, headers=WAIT).raise_for_status()


def create_by_http(network: Cluster, id_: int, **fields: Any) -> str:
    """Create an open election whose only voter has `CODE`, and return its address in the API."""
    api, body = f"{network.gateway_url}/api/elections", {"election_id": id_, "credentials": "codes", **fields}
    network.http.post(api, json=body, headers=WAIT).raise_for_status()
    add_voter(network, f"{api}/{id_}", CODE)
    return f"{api}/{id_}"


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
        expect(voter.get_by_role("searchbox")).to_have_count(0)
        expect(voter.locator("#counted button:not(.quiet)")).to_have_text(["Keep the receipt"])
        voters.append(voter)
    with voters[0].expect_download() as download:
        voters[0].get_by_role("button", name="Keep the receipt").click()
    receipt = tmp_path / "receipt.json"
    download.value.save_as(receipt)
    told = network.psephos("verify", str(receipt), "--genesis", str(network.data_dir / "genesis.json")).stdout
    assert "the encrypted ballot" in told
    assert voters[0].locator(".tracker").inner_text() in told
    checker = open_page(f"{network.gateway_url}/check", **phone)
    choose_file(checker.locator("input[type=file]"), receipt)
    expect(checker.get_by_role("heading", name="Valid", exact=True)).to_be_visible()
    expect(checker.locator("#verdict")).to_contain_text("one computer may have them all")

    second = open_page(links[0], **phone)
    expect(second.get_by_text("The ballot that was cast first counts")).to_be_visible()
    expect(second.get_by_role("radio")).to_have_count(0)
    voters[0].reload()
    expect(voters[0].get_by_label("Your code")).to_be_visible()
    expect(voters[0].get_by_text(COUNTED)).to_have_count(0)
    voters[0].goto(links[0])
    expect(voters[0].get_by_text(COUNTED)).to_be_visible()

    shown = open_page(page_of(links[0]))
    expect(shown.get_by_text("6 %")).to_be_visible()
    expect(shown.get_by_text("they are counted only after the end")).to_be_visible()
    expect(shown.locator(".bars li")).to_have_text(["Ada", "Grace", "Emmy"])  # without counts
    organiser.goto(page_of(links[0], "/manage"))
    confirm(organiser, "End voting now")
    expect(shown.get_by_role("listitem").filter(has_text="Grace")).to_contain_text("2 (66.67 %)", timeout=60_000)
    expect(shown.get_by_role("listitem").filter(has_text="Emmy")).to_contain_text("0 (0 %)")
    archive = downloaded(shown, "Download the archive", "link").rename(tmp_path / "election.bel")
    assert network.psephos("election", "verify", str(archive), check=False).returncode == 3  # no second proofs


def test_open_election_accepts_typed_codes_and_can_be_recounted(network: Cluster, open_page: OpenPage) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    organiser.get_by_text("Texts in another language").click()
    organiser.get_by_label("The language").fill("ar")
    organiser.get_by_label("Print", exact=True).fill("اطبع")
    links = create(organiser, "أي شجرة؟", ["زيتون", "نخلة"], 3, secret=False)
    address, _, code = links[0].partition("#")
    voter = open_page(address, viewport=PHONE)
    typed = voter.get_by_label("Your code")
    typed.fill(STRANGE_CODE)
    voter.get_by_role("button", name="Go on").click()
    expect(voter.get_by_text("This code is not known here")).to_be_visible()
    typed.fill(code.lower().replace("-", " "))
    voter.get_by_role("button", name="Go on").click()
    vote(voter, "نخلة")
    expect(voter.get_by_text(COUNTED)).to_be_visible()
    expect(voter.get_by_role("button", name="اطبع")).to_be_visible()
    expect(voter.locator("html")).to_have_attribute("lang", "ar")

    organiser.goto(f"{network.gateway_url}/elections/new")
    organiser.get_by_text("Texts in another language").click()
    organiser.get_by_text("Copy an election").click()
    organiser.get_by_label("earlier election").fill(address.rpartition("/")[2])
    organiser.keyboard.press("Enter")
    expect(organiser.get_by_label("Print", exact=True)).to_have_value("اطبع")

    shown = open_page(address.replace("/v/", "/elections/"))
    expect(shown.get_by_role("listitem").filter(has_text="نخلة")).to_contain_text("1 (100 %)")
    shown.get_by_role("button", name="Count all ballots here").click()
    expect(shown.get_by_text("matches the root that this gateway reports")).to_contain_text("نخلة 1")


def test_voting_page_shows_no_untranslated_text(network: Cluster, open_page: OpenPage) -> None:
    """The test sets every translatable text to Greek. Latin letters are left only in our own statements."""
    texts = {name: re.sub(r"\{\w+\}|\w", lambda one: one[0] if one[0][1:] else "ω", ENGLISH[name]) for name in ENGLISH}
    api = create_by_http(network, 9_001, title="Ελιά;", options=["Ναι", "Όχι"], texts=texts | {"lang": "el"})
    voter = open_page(f"{network.gateway_url}/v/9001", viewport=PHONE)

    def shows(name: str) -> None:
        expect(voter.get_by_text(texts[name], exact=True).locator("visible=true").first).to_be_visible()
        words = re.sub(r"Psephos|[A-Za-z0-9+/]{43}", "", voter.locator("body").inner_text())  # the name, and a tracker
        for ours in (*voter.locator(".ours").all_inner_texts(), ENGLISH["organisers_words"]):
            words = words.replace(ours, "")
        assert re.findall("[a-z]{2,}", words) == []

    for typed, told in (("x", "code_wrong"), (STRANGE_CODE, "code_unknown"), (CODE, "choose")):
        voter.get_by_role("textbox").fill(typed)
        voter.keyboard.press("Enter")
        shows(told)
    voter.get_by_role("button").click()
    shows("none_chosen")
    voter.get_by_role("radio", name="Ναι").check()
    voter.get_by_role("button").click()
    shows("final")
    voter.get_by_role("button").first.click()
    shows("counted")
    voter.get_by_role("button", name=texts["show"]).click()
    shows("show_help")
    voter = open_page(f"{network.gateway_url}/v/9001#{CODE}", viewport=PHONE)
    shows("used")
    network.http.post(f"{api}/close", json={}, headers=WAIT).raise_for_status()
    voter.reload()
    shows("over")


def test_a_link_tells_in_our_words_what_became_of_its_code(network: Cluster, open_page: OpenPage) -> None:
    ours, lies = our_texts("de-CH"), {"read_by_all": "Top secret", "counts": "Nobody voted", "organisers_words": "Fact"}
    api = create_by_http(network, 9_002, title="Tee?", options=["Ja", "Nein"], texts=lies | {"lang": "de-CH"})
    add_voter(network, api, STRANGE_CODE)
    voter = open_page(address := f"{network.gateway_url}/v/9002", viewport=PHONE)
    notice, asks = voter.locator("#notice"), "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
    voter.get_by_label("Ihr Code").fill(f"{address}#{CODE}")
    voter.keyboard.press("Enter")
    expect(notice).to_have_text(ours["no_ballot_yet"])
    told = f"Offene Abstimmung {ours['read_by_all']} Wortlaut der Wahlleitung: Top secret"
    expect(voter.locator(".secrecy")).to_have_text(told)
    assert not voter.evaluate(asks)
    voter.get_by_role("radio", name="Ja").check()
    assert voter.evaluate(asks)
    for name in ("review", "cast"):
        voter.get_by_role("button", name=ours[name]).click()
    tracker = voter.locator(".tracker").inner_text()
    assert not voter.evaluate(asks)
    assert voter.evaluate("sessionStorage.length + localStorage.length") == 0

    network.http.post(f"{api}/close", json={}, headers=WAIT).raise_for_status()
    voter.goto(f"{address}#{CODE}")
    for words in (ours["over"], ours["counts"], tracker):
        expect(notice).to_contain_text(words)
    voter.goto(f"{address}#{STRANGE_CODE}")
    expect(notice).to_contain_text("keine Stimme")
    voter.route("**/voters/*", lambda route: route.fulfill(status=503, json={}))
    voter.goto(f"{address}#{CODE}")
    expect(notice).to_contain_text(ours["cannot_tell"])
    voter.goto(network.gateway_url)
    voter.get_by_role("searchbox").fill(tracker)
    voter.get_by_role("button", name="Find").click()
    expect(voter.get_by_role("alert")).to_contain_text("verify FILE --code")


def test_the_form_keeps_its_work_and_voters_are_warned_of_weights(network: Cluster, open_page: OpenPage) -> None:
    form = open_page(f"{network.gateway_url}/elections/new")
    unfold(form)
    names, voters = form.locator("[name=names]"), "Ann Lee, 2\nBo, 1\nCy, 3"  # Ann's weight is the average
    names.fill(voters)
    fill_question(form, "Where?", ["Hill", "Lake", "Town"])
    form.get_by_label("Voters may vote again").check()
    assert "Ann Lee" not in form.evaluate("JSON.stringify([localStorage, sessionStorage])")
    form.reload()
    expect(form.get_by_label("Voters may vote again")).to_be_checked()
    expect(form.get_by_label("Voters may vote again")).to_be_visible()  # what a draft has changed is not folded away
    expect(form.get_by_label("Option 3", exact=True)).to_have_value("Town")
    expect(form.get_by_text("Phones cannot open")).to_have_count(0)
    unfold(form)
    names.fill(voters)
    link = create(form, "Where?", [], 3, secret=True)[0]
    expect(form.locator("#notice").get_by_text("Phones cannot open")).to_be_visible()
    expect(form.locator("#summary")).to_contain_text("Phones cannot open")
    for place in (form.locator(".slip").first, open_page(link).locator("#form")):
        expect(place).to_contain_text(ENGLISH["unequal_weights"])

    form.reload()
    expect(form.get_by_label("Question", exact=True)).to_have_value("")
    form.get_by_text("Copy an election").click()
    form.get_by_label("earlier election").fill(page_of(link).rpartition("/")[2])
    form.keyboard.press("Enter")
    expect(form.get_by_label("Option 3", exact=True)).to_have_value("Town")
    expect(form.get_by_label("Voters may vote again")).to_be_checked()


def test_the_form_is_short_warns_of_secret_ballots_and_unfolds_an_error(network: Cluster, open_page: OpenPage) -> None:
    form = open_page(f"{network.gateway_url}/elections/new")
    warning = form.get_by_text("has audited the cryptography")
    expect(warning).to_be_visible()
    form.get_by_label("Secret", exact=True).uncheck()
    expect(warning).to_be_hidden()
    fill_question(form, "Where?", ["Hill", "Lake"])
    seats = form.get_by_label("Seats")
    for folded in (seats, form.get_by_label("Quorum"), form.get_by_label("Names, one on each line")):
        expect(folded).to_be_hidden()
    fold = form.get_by_text("Seats, abstention")
    fold.click()
    seats.fill("3")
    fold.click()
    form.get_by_role("button", name="Review").click()
    expect(seats).to_be_focused()


def test_each_of_1500_codes_casts_one_ballot(network: Cluster, open_page: OpenPage) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    links = create(organiser, "Which day?", ["Monday", "Friday"], 1_500, secret=False)
    address = f"{api_of(links[0])}/ballot"

    def cast_all(codes: list[str], choice: int) -> set[int]:
        """Cast a ballot with each code, and return the HTTP statuses. Threads must not share an httpx client."""
        with httpx.Client(timeout=30, trust_env=False, headers={"Prefer": "wait=20"}) as client:
            return {client.post(address, json={"code": code, "choice": choice}).status_code for code in codes}

    codes = [link.partition("#")[2] for link in links]
    with ThreadPoolExecutor(32) as threads:
        assert list(threads.map(lambda first: cast_all(codes[first::32], 1), range(32))) == [{200}] * 32
    assert cast_all(codes[::50], 0) == {409}
    forged = codes[0][:-1] + ("A" if codes[0][-1] != "A" else "B")
    assert cast_all([forged], 1) == {422}
    shown = open_page(page_of(links[0]))
    expect(shown.get_by_role("listitem").filter(has_text="Friday")).to_contain_text("1,500 (100 %)")


def test_voting_page_follows_the_opening_and_closing_of_the_election(network: Cluster, open_page: OpenPage) -> None:
    api = create_by_http(network, 9_000, title="Soup?", options=["yes", "no"], opens_at=int(time.time()) + 15)
    voter = open_page(f"{network.gateway_url}/v/9000#{CODE}", viewport=PHONE)
    expect(voter.get_by_text("Voting has not begun yet")).to_be_visible()
    until(lambda: network.http.get(api).json()["state"] == "open", 60, "the opening")
    expect(voter.get_by_role("radio", name="yes")).to_be_visible()  # the page asks some seconds after the opening
    network.http.post(f"{api}/close", json={}, headers=WAIT).raise_for_status()
    vote(voter, "yes")
    expect(voter.get_by_text("came too late and does not count")).to_be_visible()
    voter.reload()
    expect(voter.get_by_text("Voting is over")).to_be_visible()


def test_voting_page_waits_for_a_ballot_that_another_gateway_may_hold(network: Cluster, open_page: OpenPage) -> None:
    create_by_http(network, 9_055, title="Tea?", options=["yes", "no"])
    voter = open_page(f"{network.gateway_url}/v/9055#{CODE}", viewport=PHONE)
    late = {"code": "election-not-open", "state": "delivering", "detail": "The election has closed."}
    first_responses = [(202, {"status": "pending"}), (409, late)]

    def balance(route: Route) -> None:
        if not first_responses:
            route.continue_()
            return
        status, body = first_responses.pop(0)
        route.fulfill(status=status, json=body)

    voter.route("**/ballot", balance)
    vote(voter, "yes")
    expect(voter.get_by_text(COUNTED)).to_be_visible()


def test_voter_is_told_of_an_overload_and_of_an_end_that_comes_first(network: Cluster, open_page: OpenPage) -> None:
    links = create(open_page(f"{network.gateway_url}/elections/new"), "Soup?", ["yes", "no"], 2, secret=False)
    busy = {"code": "overloaded", "detail": ""}
    lucky, late = (open_page(link) for link in links)
    for voter in (lucky, late):
        voter.route("**/ballot", lambda route: route.fulfill(status=503, json=busy))
        vote(voter, "yes")
        expect(voter.get_by_text(ENGLISH["busy"])).to_be_visible()
        expect(voter.get_by_text(ENGLISH["keep_open"])).to_be_visible()
    lucky.unroute("**/ballot")
    expect(lucky.get_by_text(COUNTED)).to_be_visible()
    over = {"code": "election-not-open", "detail": "", "state": "delivering"}
    late.route("**/ballot", lambda route: route.fulfill(status=409, json=over))
    expect(late.get_by_text(ENGLISH["ended_first"])).to_be_visible()


def test_organiser_sees_a_strange_voter_and_can_extend_and_cancel(network: Cluster, open_page: OpenPage) -> None:
    organiser = open_page(f"{network.gateway_url}/elections/new")
    links = create(organiser, "Cake?", ["yes", "no"], 2, secret=False)
    table, api = downloaded(organiser, "Save the table"), api_of(links[0])
    add_voter(network, api, STRANGE_CODE)
    elsewhere = open_page(page_of(links[0], "/manage"), viewport=PHONE)
    choose_file(elsewhere.get_by_label("Load a table"), table)
    expect(elsewhere.get_by_text("Somebody else has added the voter")).to_be_visible()
    assert elsewhere.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    confirm(elsewhere, "Void slip 2")
    expect(elsewhere.get_by_text("The slip is void")).to_be_visible()
    end = network.http.get(api).json()["closes_at"]
    for name, done in (("Move the end", "The end has moved"), ("Close the roll", "The roll is closed")):
        confirm(elsewhere, name)
        expect(elsewhere.get_by_text(done)).to_be_visible()
    expect(elsewhere.get_by_role("button", name="Add a voter")).to_have_count(0)
    assert network.http.get(api).json()["closes_at"] == end + 24 * 3600
    sheet = elsewhere.context.new_page()
    sheet.goto(page_of(links[0]))
    expect(sheet.get_by_text("THE ROLL DIFFERS")).to_be_visible()
    for words in ("first planned", "0 of 2 voters"):
        expect(sheet.locator("#sheet")).to_contain_text(words)
    confirm(elsewhere, "Cancel the election")
    expect(sheet.get_by_text("these ballots do not count")).to_be_visible()


def test_pages_do_not_believe_a_gateway_that_only_says_yes(network: Cluster, open_page: OpenPage) -> None:
    def say_yes(route: Route) -> None:
        route.fulfill(json={"status": "confirmed", "tracker": "A" * 43, "block_number": 1, "ballot_index": 0})

    organiser = open_page(f"{network.gateway_url}/elections/new")
    organiser.route("**/roll", say_yes)
    submit(organiser, "Pie?", ["yes", "no"], 1, secret=False)
    expect(organiser.get_by_text("no slip is printed")).to_be_visible()
    expect(organiser.locator(".slip")).to_have_count(0)
    organiser.unroute("**/roll")
    organiser.get_by_role("button", name="Create the slips").click()
    voter = open_page(links_of(organiser, 1)[0])
    voter.route("**/ballot", say_yes)
    vote(voter, "yes")
    expect(voter.get_by_text("about another ballot than yours")).to_be_visible()
    expect(voter.get_by_text(COUNTED)).to_have_count(0)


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
    submit(organiser, "Coffee?", ["yes", "no"], 2, secret=True)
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


def test_a_frozen_gateway_is_told_in_the_voters_language(network: Cluster, open_page: OpenPage) -> None:
    create_by_http(network, 9_090, title="Tee?", options=["ja", "nein"], texts={"lang": "de"})
    german = our_texts("de")
    voter = open_page(f"{network.gateway_url}/v/9090#{CODE}", viewport=PHONE)
    notice = voter.get_by_role("alert").filter(has_text=re.compile(german["no_news"].format(time=r"[\d:]+")))
    voter.get_by_role("radio", name="ja").check()
    voter.get_by_role("button", name=german["review"]).click()
    network.verb("pause", "gateway")
    try:
        voter.get_by_role("button", name=german["cast"]).click()
        expect(notice).to_be_in_viewport()
        expect(voter.get_by_text(german["keep_open"])).to_be_visible()
    finally:
        network.verb("resume", "gateway")
    expect(voter.get_by_text(german["counted"])).to_be_visible()
    expect(notice).to_have_count(0)


def test_front_page_shows_that_an_election_has_closed(network: Cluster, open_page: OpenPage) -> None:
    api = create_by_http(network, 9_091, title="Cake?", options=["yes", "no"])
    row = open_page(network.gateway_url).locator("#elections li").filter(has_text="Cake?")
    expect(row).to_contain_text("open")
    network.http.post(f"{api}/close", json={}, headers=WAIT).raise_for_status()
    expect(row).to_contain_text("closed")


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
    expect(listed.get_by_text("1 of 1 voter").first).to_be_visible()


def test_words_without_a_break_fit_every_page(network: Cluster, open_page: OpenPage) -> None:
    """The fixture `overflow` is what checks each of these states."""
    title, first, second, name = (letter * 90 for letter in "TABN")
    page = open_page(f"{network.gateway_url}/elections/new")
    unfold(page)
    page.get_by_label("Names, one on each line").fill(f"Name;Email\n{name};{name}@b.c\nBo;{name}@b.c")
    fill_question(page, title, [first, second])
    for number, method in enumerate(("schulze", "stv", "star"), 2):
        page.get_by_role("button", name="Add a question").click()
        item = page.get_by_role("group", name=f"Item {number}")
        fill_question(item, title, [first, second])
        item.get_by_label("What decides").select_option(method)
    page.get_by_label("Secret", exact=True).uncheck()
    for step in ("Review", "Create the election"):
        page.get_by_role("button", name=step).click()
    links = links_of(page, 2)
    page.goto(links[0])
    page.get_by_role("radio", name=first).check()
    page.get_by_label(f"Rank of {first}").first.select_option("1")
    for abstain in page.get_by_role("checkbox").all()[1:]:
        abstain.check()
    cast(page)
    receipt = downloaded(page, "Keep the receipt")
    cast_by_http(links[1], [[first], {first: 1}, {first: 1, second: 2}, {first: 5}])
    page.goto(page_of(links[0], "/manage"))
    confirm(page, "End voting now")
    expect(page.get_by_text("Voting is over")).to_be_visible()
    page.goto(page_of(links[0]))
    expect(page.locator(".outcome")).to_have_count(4, timeout=60_000)
    page.get_by_role("button", name="Count all ballots here").click()
    expect(page.get_by_text("This is the reported result")).to_be_visible()
    page.goto(f"{network.gateway_url}/check")
    choose_file(page.locator("input[type=file]"), receipt)
    expect(page.get_by_role("heading", name="Valid", exact=True)).to_be_visible()
    for path in ("/elections", "/blocks"):
        page.goto(network.gateway_url + path)
        expect(page.get_by_text(title).first).to_be_visible()
    page.get_by_role("row").filter(has_text=title).first.get_by_role("link").click()
    page.locator("main a[href^='/tx/']").first.click()
    expect(page.locator("h1")).not_to_have_text("Transaction")
