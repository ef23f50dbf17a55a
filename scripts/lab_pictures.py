"""Takes the pictures of docs/guides/laboratory.md from the shipped plans' reports. Needs chromium, but no network."""

import shutil
import tempfile
from pathlib import Path

from pictures import open_page, save_screenshot
from playwright.sync_api import sync_playwright

from laboratory import folder
from laboratory.planfile import SHIPPED, read_plan
from laboratory.sim.run import record_plan

WIDTH = 1_000
OVER_TIME = ("split", "slow-link", "thin-links")  # the others show their first diagram
ALONE = "one => { document.body.replaceChildren(one); document.body.style.background = '#fff'; }"


def main() -> None:
    with sync_playwright() as playwright, tempfile.TemporaryDirectory() as place:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        for name in SHIPPED.keys() - {"lost-site"}:  # that one is about reads, which the simulator does not make
            folder.finish(Path(place), record_plan(read_plan(name, "sim"))[1], f"psephos sim --plan {name}")
            with open_page(browser, Path(place, folder.PAGE).as_uri(), (WIDTH, 100)) as page:
                page.locator(".wide:has(.timeline)" if name in OVER_TIME else "figure .wide").first.evaluate(ALONE)
                page.set_viewport_size(
                    {"width": WIDTH, "height": page.evaluate("document.documentElement.scrollHeight")}
                )
                save_screenshot(page, f"lab-{name}")


if __name__ == "__main__":
    main()
