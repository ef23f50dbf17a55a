"""The report of a run, opened as a file in a browser without a network."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from laboratory.report import OUTCOMES
from psephos.cli import main
from tests.support.pages.browser import AXE, PHONE, OpenPage, axe_findings

pytestmark = pytest.mark.pages


def test_a_split_is_shown_and_every_count_is_explained(open_page: OpenPage, tmp_path: Path) -> None:
    assert main(["sim", "--plan", "split", "--out", str(tmp_path)]) == 0
    page = open_page((tmp_path / "report.html").as_uri(), offline=True, bypass_csp=True)
    expect(page.get_by_role("heading", level=1)).to_have_text("Every promise was kept")
    chart = page.get_by_role("img", name="over time")
    cut, stall = (chart.locator(shape).first.bounding_box() for shape in ("rect.partition", "rect.stall"))
    assert cut
    assert stall
    assert (cut["x"], cut["width"]) == (stall["x"], stall["width"])
    expect(page.get_by_role("img", name="Space-time diagram")).to_have_count(4)
    expect(page.get_by_role("row", name="unknown")).to_contain_text(OUTCOMES["unknown"])
    assert not AXE.exists() or axe_findings(page) == []


def test_a_fork_is_shown_on_a_dark_phone(open_page: OpenPage, tmp_path: Path) -> None:
    assert main(["sim", "--plan", "liar-among-three", "--out", str(tmp_path)]) == 1
    page = open_page((tmp_path / "report.html").as_uri(), color_scheme="dark", viewport=PHONE, bypass_csp=True)
    expect(page.get_by_role("listitem").filter(has_text="broken")).to_contain_text("The chain does not fork")
    expect(page.get_by_text("beyond what the network tolerates")).to_be_visible()
    expect(page.get_by_role("figure").first).to_contain_text("the chain has forked")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    assert not AXE.exists() or axe_findings(page) == []
