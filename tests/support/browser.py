"""Finds the browser for tests of the web pages, and sets the time limit for browser actions."""

import shutil
from collections.abc import Callable

from playwright.sync_api import Page

NAMES = ("chromium", "chromium-browser", "google-chrome")
WITHIN_MS = 20_000  # long enough for a busy machine
PHONE = {"width": 360, "height": 740}

OpenPage = Callable[..., Page]
"""Opens a URL in a new browser window. Keyword arguments are passed to Playwright's `new_context`."""


def chromium() -> str | None:
    """The path of the installed browser, or None."""
    return next((path for name in NAMES if (path := shutil.which(name))), None)
