"""Finds the browser for tests of the web pages, and sets the time limit for browser actions."""

import shutil
from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import Browser, FilePayload, Locator, Page, Playwright

NAMES = ("chromium", "chromium-browser", "google-chrome")
WITHIN_MS = 20_000  # long enough for a busy machine
PHONE = {"width": 360, "height": 740}
AXE = Path(__file__).resolve().parents[2] / "clients" / "node_modules" / "axe-core" / "axe.min.js"
RUN_AXE = "async () => (await axe.run()).violations.map((one) => one.help + one.nodes.map((node) => node.html))"

OpenPage = Callable[..., Page]
"""Opens a URL in a new browser window. Keyword arguments are passed to Playwright's `new_context`."""


def axe_findings(page: Page) -> list[str]:
    """The accessibility errors that axe-core finds. The page needs `bypass_csp`; `make test-clients` installs `AXE`."""
    page.add_script_tag(path=AXE)
    found: list[str] = page.evaluate(RUN_AXE)
    return found


def choose_file(field: Locator, file: Path | FilePayload) -> None:
    """Choose a file once the page shows its field, as a person would.

    Playwright waits before it clicks or types, but it would give a file to a field that is still hidden.
    """
    field.wait_for(state="visible")
    field.set_input_files(file)


def chromium() -> str | None:
    """The path of the installed browser, or None."""
    return next((path for name in NAMES if (path := shutil.which(name))), None)


def launch_chromium(playwright: Playwright) -> Browser:
    """Start the installed browser."""
    # Chromium's sandbox does not work as root, and our own pages do not need it.
    # Chromium must also avoid /dev/shm, which is too small in containers.
    options = ["--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu"]
    return playwright.chromium.launch(executable_path=chromium(), args=options)
