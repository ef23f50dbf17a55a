"""In Chromium, WebKit and Firefox, printed slips and labels scan, a secret vote counts, and its receipt is valid."""

import re
import secrets
import shutil
import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.organiser import Organiser
from tests.support.cluster.processes import Cluster
from tests.support.pages.engines import Window, chromium, firefox, webkit

HAS_SCANNER = shutil.which("pdftoppm") and shutil.which("zbarimg")
pytestmark = [
    pytest.mark.pages,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not HAS_SCANNER, reason="NOT RUN: no scanner (Debian: apt install poppler-utils zbar-tools)"),
]

COUNT = 110  # more than the 100 that are shown on the screen
SCANNED = 30  # the last ones
PAPERS_CM = {"A4": (21.0, 29.7), "Letter": (21.59, 27.94)}
SHOWN = "[...document.querySelectorAll('{}')].filter((one) => one.offsetParent).length"
KEEP_DOWNLOADS = """
URL.createObjectURL = (blob) => void blob.text().then((text) => (window.saved = text)),
HTMLAnchorElement.prototype.click = () => {}
"""


def print_and_scan(window: Window, folder: Path) -> str:
    """Check that the last of the links that the page has saved scan on each paper. Returns the very last."""
    folder.mkdir()
    window.wait_for("window.saved")
    wanted: list[str] = re.findall(r"http[^,\s]+", window.run("window.saved"))[COUNT - SCANNED :]
    assert len(wanted) == SCANNED
    for paper, size in PAPERS_CM.items():
        window.print(folder / f"{paper}.pdf", *size)
        facts = subprocess.check_output(["pdfinfo", f"{paper}.pdf"], cwd=folder, text=True)
        first = str(int(re.findall(r"Pages: +(\d+)", facts)[0]) * 2 // 3)
        links: set[str] = set()
        for dpi in ("200", "240", "300"):  # among many whole codes on a page, zbar sometimes overlooks one
            subprocess.run(["pdftoppm", "-gray", "-r", dpi, "-f", first, f"{paper}.pdf", paper], cwd=folder, check=True)
            scan = ["zbarimg", "-q", "--raw", "-Sdisable", "-Sqrcode.enable", *map(str, folder.glob(f"{paper}-*"))]
            links.update(subprocess.run(scan, capture_output=True, text=True, check=False).stdout.split())
            if links.issuperset(wanted):
                break
        assert links.issuperset(wanted), f"{folder.name} on {paper}"
    return wanted[-1]


def fill(window: Window, label: str, text: object) -> None:
    names = "[one.ariaLabel, one.labels[0]?.textContent.trim()]"
    box = f"[...document.querySelectorAll('input')].find((one) => {names}.includes({label!r}))"
    window.wait_for(box)
    window.run(f"{box}.value = '{text}', {box}.dispatchEvent(new Event('input', {{ bubbles: true }}))")


@pytest.mark.parametrize("engine", [webkit, firefox])
def test_a_count_of_21_rounds_is_printed_whole_and_legibly(
    network: Cluster, tmp_path: Path, engine: Callable[[Path], AbstractContextManager[Window]]
) -> None:
    names = [f"Candidate with a long name {number}" for number in range(22)]
    organiser = Organiser(network, secrets.randbelow(1 << 40))
    questions = [{"title": method, "type": "rank", "method": method, "options": names} for method in ("stv", "schulze")]
    body = {"title": "Long", "questions": questions, "kinds": "open", "roll": True}
    organiser.post("/api/elections", election_id=organiser.id, **body).raise_for_status()
    voters = [{"voter_id": name, "weight": 100_000 + at} for at, name in enumerate(names)]
    organiser.post(f"{organiser.path}/roll", add=voters).raise_for_status()
    for name in names:
        organiser.vote(voter_id=name, answers=[{name: 1}] * 2).raise_for_status()
    rounds = len(organiser.final()["questions"][0]["rounds"])
    assert rounds >= 21
    with engine(tmp_path) as window:
        window.visit(f"{network.gateway_url}/elections/{organiser.id}")
        window.wait_for("$('.figures')")
        window.print(tmp_path / "sheet.pdf", *PAPERS_CM["A4"])
    boxes = subprocess.check_output(["pdftotext", "-bbox", tmp_path / "sheet.pdf", "-"], text=True)
    words = re.findall(r'yMin="(.*?)".*yMax="(.*?)">(.*)</word>', boxes)
    heights_pt = [float(bottom) - float(top) for top, bottom, word in words if word == "100,021"]
    assert len(heights_pt) >= rounds + len(names) - 1, "the winner's votes, in each round and each pair"
    assert min(heights_pt) > 7


@pytest.mark.parametrize("engine", ["chromium", "webkit", "firefox"])
def test_printing_voting_and_checking(network: Cluster, tmp_path: Path, browser: Browser, engine: str) -> None:
    with (
        chromium(browser)
        if engine == "chromium"
        else {"webkit": webkit, "firefox": firefox}[engine](tmp_path) as window
    ):
        window.visit(f"{network.gateway_url}/elections/new")
        for label, text in {"Question": "Which?", "Option 1": "ash", "Option 2": "elm", "Codes": COUNT}.items():
            fill(window, label, text)
        window.press("Review")
        window.press("Create the election")
        window.wait_for(f"document.querySelectorAll('.slip').length === {COUNT}")
        assert window.run(SHOWN.format(".slip")) == 100
        window.run(KEEP_DOWNLOADS)
        window.press("Save the links")  # else the page asks before it is left

        window.visit(print_and_scan(window, tmp_path / "slips"))
        window.wait_for("$('[type=radio]')")
        window.run("$('[type=radio]').click()")
        window.run(KEEP_DOWNLOADS)
        for name in ("Review", "Cast", "Keep the receipt"):
            window.press(name)
        window.wait_for("window.saved")
        receipt = window.run("window.saved")

        window.visit(f"{network.gateway_url}/check")
        window.choose_file("receipt.json", receipt)
        window.wait_for("$('#verdict h2')?.innerText === 'Valid'")
        assert "the encrypted ballot" in window.run("$('#verdict').innerText")

        window.visit(f"{network.gateway_url}/anchors/new")
        window.choose_file("products.txt", "".join(f"SN-{number}\n" for number in range(COUNT)))
        window.wait_for("$('#preview.good')")
        window.press("Anchor the batch")
        window.wait_for("$('.label')")  # the browser's own menu may print before all are drawn
        assert window.run(SHOWN.format(".label")) == 100
        window.run(KEEP_DOWNLOADS)
        window.run("$('#made a').dispatchEvent(new Event('click'))")  # "Save all links"
        window.visit(print_and_scan(window, tmp_path / "labels"))
        window.wait_for("$('#verdict h1')?.innerText === 'GENUINE'")
