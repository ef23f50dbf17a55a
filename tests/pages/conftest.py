"""A real browser and a real network. A test fails if a page reports an error, calls another host, or is too wide."""

from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, ConsoleMessage, Page, Request, expect, sync_playwright

from tests.support.cluster.processes import Cluster
from tests.support.pages.browser import WITHIN_MS, OpenPage, chromium, launch_chromium
from tests.support.pages.overflow import OverflowWatch

OWN_NOTES = (  # errors that the browser itself logs for a 4xx or 5xx response, or when the gateway is down
    "Failed to load resource: the server responded with a status of ",
    "Failed to load resource: net::ERR_CONNECTION_REFUSED",
    "Failed to load resource: net::ERR_FAILED",
    "WebSocket connection to ",
)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip the tests if there is no browser, and say why."""
    ours = [item for item in items if item.get_closest_marker("pages")]
    if ours and chromium() is None:
        why = "NOT RUN: chromium is not installed (Debian: apt install chromium)"
        for item in ours:
            item.add_marker(pytest.mark.skip(reason=why))


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    """One browser for all tests."""
    expect.set_options(timeout=WITHIN_MS)
    with sync_playwright() as playwright, launch_chromium(playwright) as one:
        yield one


@pytest.fixture(scope="session")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three validators and a gateway, shared by tests; a test that stops processes starts them again."""
    cluster = Cluster(tmp_path_factory.mktemp("pages") / "data")
    try:
        cluster.up("--evm")
        yield cluster
    finally:
        cluster.destroy()


@pytest.fixture
def overflow(browser: Browser, monkeypatch: pytest.MonkeyPatch) -> OverflowWatch:
    """Looks for sideways overflow in each state that the test reaches."""
    watch = OverflowWatch(browser)
    watch.attach(monkeypatch)
    return watch


@pytest.fixture
def open_page(browser: Browser, overflow: OverflowWatch) -> Iterator[OpenPage]:
    """A function `open_page(url, **settings)` that opens a URL in a new browser context with these settings."""
    complaints: list[str] = []
    windows = []

    def listen(page: Page, own: str) -> None:
        def said(message: ConsoleMessage) -> None:
            if not message.text.startswith(OWN_NOTES):
                complaints.append(f"{page.url}: {message.text}")

        def asked(request: Request) -> None:
            if not request.url.startswith((own, "data:", "blob:")):
                complaints.append(f"{page.url} asked for {request.url}")

        page.on("console", said)
        page.on("pageerror", lambda error: complaints.append(f"{page.url}: {error}"))
        page.on("request", asked)

    def open_(url: str, **settings: Any) -> Page:
        window = browser.new_context(**settings)
        window.set_default_timeout(WITHIN_MS)
        windows.append(window)
        page = window.new_page()
        listen(page, "/".join(url.split("/")[:3]))
        page.goto(url)
        return page

    yield open_
    overflow.look()
    for window in windows:
        window.close()
    assert not complaints, complaints
    assert not overflow.found, "\n".join(overflow.found)
