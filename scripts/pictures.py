"""Takes the screenshots in docs/pictures. Needs a running local network in --data-dir (`make up`).

The script holds a club's meeting, casts ballots and anchors a batch of products.
It also kills validator-2 to show an outage, restarts it, and plays the plan `dead-proposer`.
Like `make test-pages`, it needs chromium.
"""

import argparse
import base64
import shutil
import subprocess  # nosec B404 # the script kills and starts a validator
import sys
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx
from playwright.sync_api import Browser, Page, expect, sync_playwright

from cluster.network import load
from cluster.processes import ProcessTable
from serving.experiments.link_faults import LinkFault

FOLDER = Path(__file__).resolve().parent.parent / "docs" / "pictures"
BYTES_MAX = 60_000
QUALITIES = (80, 70, 60)  # the first one that keeps a picture within BYTES_MAX is used
WITHIN_MS = 60_000
WIDE = (1000, 900)  # wide enough for the validators and the plots side by side
SHEET = (720, 500)
PHONE = (360, 640)
BOARD = "Who shall sit on the board?"
MOTIONS = ("Shall the fee be raised?", "Shall the statutes be changed?")
CANDIDATES = ("Ada", "Bo", "Cy", "Di", "Ed")
RANKINGS = ["Ada Bo"] * 12 + ["Ada Cy"] * 6 + ["Bo Ada"] * 6 + ["Cy Di"] * 7 + ["Di Cy"] * 5 + ["Ed Di Cy"] * 3
MEMBERS = [
    f"{first} {last}"
    for last in ("Lee", "Okafor", "Novak", "Silva", "Berg")
    for first in ("Ann", "Ben", "Cleo", "Dan", "Eva", "Finn", "Gus", "Hana")
]


@contextmanager
def open_page(browser: Browser, url: str, size: tuple[int, int], *, dark: bool = False) -> Iterator[Page]:
    """Open a page in its own window."""
    window = browser.new_context(
        viewport={"width": size[0], "height": size[1]}, color_scheme="dark" if dark else "light", locale="en-GB"
    )
    window.set_default_timeout(WITHIN_MS)
    page = window.new_page()
    page.on("dialog", lambda dialog: dialog.accept())  # a page with unprinted slips asks before it is left
    page.goto(url)
    yield page
    window.close()


def save_screenshot(page: Page, name: str) -> None:
    """Save a picture of the window. Raises SystemExit if the picture is larger than BYTES_MAX."""
    tools = page.context.new_cdp_session(page)
    for quality in QUALITIES:
        shown = tools.send("Page.captureScreenshot", {"format": "webp", "quality": quality})
        if len(picture := base64.b64decode(shown["data"])) <= BYTES_MAX:
            break
    else:
        raise SystemExit(f"{name}: {len(picture)} bytes, at most {BYTES_MAX}")
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{name}.webp").write_bytes(picture)
    sys.stdout.write(f"{name}.webp: {len(picture)} bytes\n")


def cast(client: httpx.Client, count: int) -> str:
    """Cast ballots one after the other, and return the transaction id of the last one."""
    for number in range(count):
        name = str(uuid.uuid4())
        vote = {"voter_id": str(uuid.uuid4()), "election_id": 1, "choice": number % 2, "transaction_id": name}
        client.post("/api/votes/submit", json=vote, headers={"Prefer": "wait=20"}).raise_for_status()
    return name


def register_products(browser: Browser, url: str) -> None:
    """Take the pictures of docs/guides/products.md."""
    table = "model,serial\n" + "".join(f"kettle,SN-2027-{number:05}\n" for number in range(401, 409))
    with open_page(browser, f"{url}/anchors/new", (SHEET[0], 800)) as page:
        file = {"name": "kettles.csv", "mimeType": "text/csv", "buffer": table.encode()}
        page.get_by_label("List of products").set_input_files(file)
        page.get_by_label("Name of the batch").fill("Kettles, March 2027")
        expect(page.get_by_text("8 products")).to_be_visible()
        page.get_by_role("heading", name="Register products").evaluate("heading => heading.scrollIntoView()")
        save_screenshot(page, "factory-form")
        page.get_by_role("button", name="Anchor the batch").click()
        expect(page.get_by_text("Anchored, and final")).to_be_visible()
        page.set_viewport_size({"width": SHEET[0], "height": 600})
        save_screenshot(page, "factory-labels")
        link = page.get_by_role("link", name="Try the first label").get_attribute("href")
        page.emulate_media(media="print")
        page.set_viewport_size({"width": 400, "height": 260})
        save_screenshot(page, "factory-printed")
    with open_page(browser, link or "", PHONE) as page:
        expect(page.get_by_role("heading", name="GENUINE", exact=True)).to_be_visible()
        save_screenshot(page, "product")


def create_meeting(page: Page) -> list[str]:
    """Enter the club's meeting in the form, create it, and return the voters' codes."""
    page.get_by_label("Title", exact=True).fill("General meeting 2027")
    page.get_by_label("Question", exact=True).fill(BOARD)
    for number, name in enumerate(CANDIDATES, 1):
        page.get_by_label(f"Option {number}", exact=True).fill(name)
    page.get_by_text("Seats, abstention").click()
    page.get_by_label("Seats").fill("3")
    for title, majority in zip(MOTIONS, ("simple", "2/3"), strict=True):
        page.get_by_role("button", name="Add a motion").click()
        page.get_by_label("Question", exact=True).last.fill(title)
        page.get_by_label("What decides").last.select_option(majority)
    page.get_by_text("Voters’ names and weights").click()
    page.get_by_text("Later start, quorum").click()
    page.get_by_label("Voters may vote again").check()
    page.get_by_label("Names, one on each line").fill("\n".join(MEMBERS))
    page.get_by_label("Quorum").fill("1/2")
    page.set_viewport_size({"width": SHEET[0], "height": 710})
    page.get_by_role("group", name="Item 3").evaluate("item => item.scrollIntoView()")
    save_screenshot(page, "meeting-form")
    page.get_by_role("button", name="Review").click()
    page.get_by_role("button", name="Create the election").click()
    expect(page.locator(".slip")).to_have_count(len(MEMBERS))
    page.emulate_media(media="print")
    page.set_viewport_size({"width": SHEET[0], "height": 330})
    save_screenshot(page, "meeting-slips")
    page.emulate_media(media="screen")
    return page.locator(".slip .code").all_inner_texts()


def vote(page: Page) -> None:
    """Cast a ballot of the club's meeting."""
    for name in ("Ada", "Bo"):
        page.get_by_role("checkbox", name=name).check()
    for title in MOTIONS:
        page.get_by_role("group", name=title).get_by_role("radio", name="Yes").check()
    page.evaluate("scrollTo(0, 0)")
    save_screenshot(page, "meeting-ballot")
    page.get_by_role("button", name="Review").click()
    save_screenshot(page, "meeting-review")
    page.get_by_role("button", name="Cast my ballot").click()
    expect(page.get_by_text("Your ballot is counted")).to_be_visible()
    save_screenshot(page, "meeting-counted")


def hold_meeting(browser: Browser, client: httpx.Client, url: str) -> None:
    """Take the pictures of docs/guides/elections.md."""
    with open_page(browser, f"{url}/elections/new", SHEET) as page:
        codes = create_meeting(page)
        id_ = page.locator(".slip code").first.inner_text().rpartition("/")[2]
        with open_page(browser, f"{url}/v/{id_}#{codes[0]}", PHONE) as phone:
            vote(phone)
        for number, code in enumerate(codes[3:31]):
            answers = [["Ada", "Bo", "Cy"], ["Yes"], ["Yes"]] if number % 2 else [["Ada", "Di"], [], ["No"]]
            ballot = {"code": code, "transaction_id": str(number), "answers": answers}
            client.post(f"/api/elections/{id_}/ballot", json=ballot).raise_for_status()
        page.goto(f"{url}/elections/{id_}/manage")
        page.get_by_role("button", name="Replace slip 2 (").click()
        page.get_by_role("button", name="Yes, ").click()
        expect(page.locator(".slip")).to_have_count(1)
        page.reload()
        page.get_by_role("button", name="Show who has voted").click()
        expect(page.get_by_text("not voted", exact=True)).to_have_count(11)
        page.set_viewport_size({"width": SHEET[0], "height": 860})
        page.get_by_role("heading", name="General meeting").evaluate("heading => heading.scrollIntoView()")
        save_screenshot(page, "meeting-organiser")
        page.get_by_role("button", name="End voting now").click()
        page.get_by_role("button", name="Yes, ").click()
        expect(page.get_by_text("Voting is over")).to_be_visible()
        page.get_by_role("link", name="Result sheet").click()
        expect(page.get_by_text("Final result")).to_be_visible()
        page.get_by_text("Times, rules and fingerprint").click()  # as real printing does
        page.emulate_media(media="print")
        page.set_viewport_size({"width": SHEET[0], "height": 720})
        page.evaluate("scrollTo(0, 0)")
        save_screenshot(page, "meeting-result")


def hold_ranking(browser: Browser, client: httpx.Client, url: str) -> None:
    """Take the pictures of a board that is elected by STV."""
    with open_page(browser, f"{url}/elections/new", (400, PHONE[1])) as page:
        page.get_by_label("Question", exact=True).fill(BOARD)
        for number, name in enumerate(CANDIDATES, 1):
            page.get_by_label(f"Option {number}", exact=True).fill(name)
        page.get_by_label("What decides").select_option("stv")
        page.get_by_text("Seats, abstention").click()
        page.get_by_label("Seats").fill("2")
        page.get_by_label("Secret", exact=True).uncheck()
        page.get_by_role("button", name="Review").click()
        page.get_by_role("button", name="Create the election").click()
        expect(page.locator(".slip")).to_have_count(50)
        codes = page.locator(".slip .code").all_inner_texts()
        id_ = page.locator(".slip code").first.inner_text().rpartition("/")[2]
        with open_page(browser, f"{url}/v/{id_}#{codes[0]}", PHONE) as phone:
            for name in ("Cy", "Ada", "Ed"):
                phone.locator(".rank").get_by_text(name).click()
            phone.get_by_text("Tap the names").evaluate("rule => rule.scrollIntoView()")
            save_screenshot(phone, "ranked-ballot")
        for code, order in zip(codes, RANKINGS, strict=False):
            ballot = {"code": code, "answers": [{name: rank for rank, name in enumerate(order.split(), 1)}]}
            client.post(f"/api/elections/{id_}/ballot", json=ballot).raise_for_status()
        client.post(f"/api/elections/{id_}/close", json={}).raise_for_status()
        page.goto(f"{url}/elections/{id_}")
        page.locator(".outcome").evaluate("outcome => outcome.scrollIntoView()")
        save_screenshot(page, "ranked-result")


def play_plan(browser: Browser, data_dir: Path) -> None:
    """Take the README's picture of a report of `psephos chaos`."""
    command = [sys.executable, "-m", "psephos", "chaos", "--plan", "dead-proposer", "--data-dir", str(data_dir)]
    subprocess.run(command, check=True)  # nosec B603 # no shell
    with open_page(browser, (data_dir / "chaos" / "report.html").resolve().as_uri(), WIDE) as page:
        save_screenshot(page, "chaos-report")


def main() -> None:
    """Take all pictures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--data-dir", type=Path, default=Path("data"))
    data_dir = parser.parse_args().data_dir
    network = load(data_dir)
    if network is None or network.gateway is None:
        raise SystemExit(f"{data_dir} has no network with a gateway: start one with `make up`")
    url = network.gateway.url
    table = ProcessTable(data_dir)
    distance = LinkFault("delay", tuple(one.name for one in network.of_kind("validator")), 50)

    def psephos(verb: str) -> None:
        command = [sys.executable, "-m", "psephos", verb, "validator-2", "--data-dir", data_dir]
        subprocess.run(command, check=True)  # nosec B603 # no shell

    with sync_playwright() as playwright, httpx.Client(base_url=url, timeout=30, trust_env=False) as client:
        expect.set_options(timeout=WITHIN_MS)
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        hold_meeting(browser, client, url)
        hold_ranking(browser, client, url)
        last = cast(client, 12)
        receipt = client.get("/api/votes/receipt", params={"election_id": 1, "transaction_id": last, "choice": 1})
        register_products(browser, url)
        with open_page(browser, f"{url}/check", PHONE, dark=True) as page:
            file = {"name": "receipt.json", "mimeType": "application/json", "buffer": receipt.content}
            page.locator("input[type=file]").set_input_files(file)
            expect(page.get_by_role("heading", name="Valid", exact=True)).to_be_visible()
            page.locator("#verdict").scroll_into_view_if_needed()
            save_screenshot(page, "check")
        with open_page(browser, f"{url}/network", WIDE) as page:
            expect(page.get_by_role("status")).to_contain_text("take part")
            try:
                table.set_link_faults(network, [distance])
                psephos("kill")
                expect(page.get_by_text("psephos start validator-2")).to_be_visible()
                cast(client, 12)
                expect(page.locator(".took").first).to_be_visible()
                expect(page.get_by_role("img", name="validator-2 was away")).to_be_visible()
                expect(page.locator("#plots .round-change").first).to_be_visible()
                save_screenshot(page, "network")
                page.get_by_role("link", name="See the latest round change").click()
                diagram = page.get_by_role("img", name="Space-time diagram")
                page.set_viewport_size({"width": 1060, "height": int(diagram.get_attribute("height") or 0) + 60})
                page.locator("#consensus").evaluate("section => section.scrollIntoView()")
                save_screenshot(page, "round-change")
            finally:
                table.set_link_faults(network, [])
                psephos("start")
        play_plan(browser, data_dir)


if __name__ == "__main__":
    main()
