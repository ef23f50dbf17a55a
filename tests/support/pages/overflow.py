"""Checks each state of a page that a browser test reaches for sideways overflow, on a phone and on a laptop.

A state is looked at after each `expect` that holds, before each click or navigation, and at the test's end. One that
differs from an earlier state only in its digits is not measured again.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from typing import Any

import pytest
from playwright.sync_api import Browser, Error, Locator, Page
from playwright.sync_api._generated import LocatorAssertions

WIDTHS = (375, 1280)
# A thousand QR codes have 50 MB, so paths are no part of a state. Neither are the items that only paper shows.
_STATE = """() => {
  const elements = [...document.querySelectorAll('body, body :not(path, .paper article, .paper article *)')]
  const texts = (one) => [...one.childNodes].filter((child) => child.nodeType === Node.TEXT_NODE)
  const parts = elements.flatMap((one) => [one, ...one.attributes, ...texts(one)])
  const text = parts.map((one) => one.nodeName + one.nodeValue).join().replace(/0x[0-9a-f]+|[0-9]+/g, '0')
  let hash = 0
  for (let at = 0; at < text.length; at++) hash = (Math.imul(hash, 31) + text.charCodeAt(at)) | 0
  return `${text.length} ${hash}`
}"""
# Tables and diagrams scroll within elements of their own. The page must not, and nothing may stick out of its box.
_OVERFLOW = """async (width) => {
  function measure() {
    const boxes = [...document.querySelectorAll('section, .card, .notice, .whole, dialog')]
    const box = boxes.findLast((one) => one.scrollWidth > one.clientWidth + 1)
    if (box) return `${box.scrollWidth} px in a box of ${box.clientWidth} px: ${box.innerText.slice(0, 300)}`
    const page = document.documentElement.scrollWidth
    return page > width ? `the page is ${page} px wide: ${document.body.innerText.slice(0, 300)}` : ''
  }
  if (!measure()) return ''
  for (const _ of [1, 2]) await new Promise(requestAnimationFrame) // a script may draw again for the new width
  return measure()
}"""


class OverflowWatch:
    """Watches all pages of a browser. `found` describes each overflow."""

    def __init__(self, browser: Browser) -> None:
        self.found: list[str] = []
        self._browser = browser
        self._measured: set[str] = set()

    def attach(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Make Playwright's assertions, clicks and navigations call `look`."""
        for name in dir(LocatorAssertions):
            if name.startswith(("to_", "not_to_")):
                monkeypatch.setattr(LocatorAssertions, name, self._after(getattr(LocatorAssertions, name)))
        for owner, name in ((Locator, "click"), (Page, "goto"), (Page, "reload"), (Page, "close")):
            monkeypatch.setattr(owner, name, self._before(getattr(owner, name)))

    def look(self) -> None:
        """Measure each page that is in a new state."""
        for window in self._browser.contexts:
            for page in window.pages:
                with suppress(Error):  # the page is just being left
                    if (state := page.evaluate(_STATE)) not in self._measured:
                        self._measure(page)
                        self._measured.add(state)

    def _measure(self, page: Page) -> None:
        own = page.viewport_size
        assert own is not None
        try:
            for width in sorted(WIDTHS, key=lambda one: one != own["width"]):  # its own first, which needs no resizing
                if page.viewport_size != (size := own | {"width": width}):
                    page.set_viewport_size(size)
                if overflow := page.evaluate(_OVERFLOW, width):
                    self.found.append(f"{page.url} at {width} px: {overflow}")
        finally:
            page.set_viewport_size(own)

    def _after(self, method: Callable[..., None]) -> Callable[..., None]:
        @wraps(method)
        def watched(*arguments: Any, **options: Any) -> None:
            __tracebackhide__ = True
            method(*arguments, **options)
            self.look()

        return watched

    def _before(self, method: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(method)
        def watched(*arguments: Any, **options: Any) -> Any:
            __tracebackhide__ = True
            self.look()
            return method(*arguments, **options)

        return watched
