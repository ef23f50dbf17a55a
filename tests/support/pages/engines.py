"""Drives the system's WebKit and Firefox, which Playwright cannot, and Chromium in the same way."""

import base64
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from playwright.sync_api import Browser
from websockets.sync.client import connect

from tests.support.cluster.processes import until

WITHIN_S = 120


class Window(NamedTuple):
    """`evaluate` takes a script whose value is JSON text, and parses that. `print` takes a PDF's path and size (cm)."""

    visit: Callable[[str], object]
    evaluate: Callable[[str], Any]
    print: Callable[[Path, float, float], object]

    def run(self, script: str) -> Any:
        """The value of a script, in which `$` finds an element."""
        prelude = "const $ = (selector) => document.querySelector(selector)"
        body = (
            f"try {{ {prelude}; return {{ value: ({script}) }} }} catch (error) {{ return {{ error: `${{error}}` }} }}"
        )
        outcome = self.evaluate(f"JSON.stringify((() => {{ {body} }})())")
        assert "error" not in outcome, f"{script}: {outcome}"
        return outcome.get("value")

    def wait_for(self, script: str) -> None:
        until(lambda: self.run(f"Boolean({script})"), WITHIN_S, script)

    def press(self, name: str) -> None:
        """Press the visible button whose text begins so, once there is one."""
        buttons = "[...document.querySelectorAll('button:enabled')].filter((one) => one.offsetParent)"
        button = f"{buttons}.find((one) => one.innerText.startsWith({name!r}))"
        self.wait_for(button)
        self.run(f"{button}.click()")

    def choose_file(self, name: str, text: str) -> None:
        self.run(f"(window.chosen = new DataTransfer()).items.add(new File([{json.dumps(text)}], {name!r})), null")
        self.run("$('#file').files = chosen.files, $('#file').dispatchEvent(new Event('change'))")


@contextmanager
def _running(line: list[str], home: Path) -> Iterator["subprocess.Popen[str]"]:
    environment = {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home), "GTK_PRINT_BACKENDS": "file"}
    with subprocess.Popen(
        line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGTERM)


@contextmanager
def chromium(browser: Browser) -> Iterator[Window]:
    """A window of Playwright's browser."""
    with browser.new_page() as page:
        margin: Any = dict.fromkeys(("top", "right", "bottom", "left"), "1cm")
        yield Window(
            page.goto,
            lambda script: json.loads(page.evaluate(script)),
            lambda path, width, height: page.pdf(path=path, width=f"{width}cm", height=f"{height}cm", margin=margin),
        )


@contextmanager
def webkit(home: Path) -> Iterator[Window]:
    """A window of WebKitGTK, the engine of Safari. Skips the test if it is not installed."""
    if not (shutil.which("xvfb-run") and any(Path("/usr/lib").glob("*/girepository-1.0/WebKit2-4.1.typelib"))):
        pytest.skip("NOT RUN: no WebKit (Debian: apt install gir1.2-webkit2-4.1 python3-gi xvfb xauth)")
    with _running(["xvfb-run", "-a", "/usr/bin/python3", str(Path(__file__).with_name("webkit.py"))], home) as process:

        def ask(*command: object) -> Any:
            assert process.stdout is not None
            print(json.dumps(command), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        yield Window(
            lambda url: ask("visit", url),
            lambda script: ask("evaluate", script),
            lambda path, *size: ask("print", path.as_uri(), *size),
        )


@contextmanager
def firefox(home: Path) -> Iterator[Window]:
    """A window of Firefox, by WebDriver BiDi. Skips the test if it is not installed."""
    if not shutil.which("firefox-esr"):
        pytest.skip("NOT RUN: no Firefox (Debian: apt install firefox-esr)")
    with _running(["firefox-esr", "--headless", "--profile", str(home), "--remote-debugging-port", "0"], home):
        server = home / "WebDriverBiDiServer.json"
        until(lambda: server.exists() and bool(server.read_text()), WITHIN_S, "Firefox listens")
        url = "ws://{ws_host}:{ws_port}/session".format_map(json.loads(server.read_text()))
        with connect(url, max_size=None, proxy=None, open_timeout=WITHIN_S, ping_interval=None) as socket:

            def ask(method: str, **parameters: object) -> Any:
                socket.send(json.dumps({"id": 1, "method": method, "params": parameters}))
                response = json.loads(socket.recv(WITHIN_S))
                assert response["type"] == "success", response
                return response["result"]

            def evaluate(script: str) -> Any:
                outcome = ask("script.evaluate", expression=script, target=tab, awaitPromise=False)
                return json.loads(outcome["result"]["value"])

            def print_to(path: Path, width_cm: float, height_cm: float) -> None:
                printed = ask("browsingContext.print", page={"width": width_cm, "height": height_cm}, **tab)
                path.write_bytes(base64.b64decode(printed["data"]))

            ask("session.new", capabilities={})
            tab = {"context": ask("browsingContext.create", type="tab")["context"]}
            yield Window(
                lambda url: ask("browsingContext.navigate", url=url, wait="complete", **tab), evaluate, print_to
            )
