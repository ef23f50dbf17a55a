"""A WebKit window for `engines.py`. It reads a command in each line, and answers with a line of JSON.

WebKit's WebDriver cannot print, so this uses WebKitGTK itself. It needs the system's Python, which has `gi`.
"""

import json
import sys
from importlib import import_module
from typing import Any

import_module("gi").require_versions({"Gtk": "3.0", "WebKit2": "4.1"})
GLib, Gtk, WebKit = (import_module(f"gi.repository.{name}") for name in ("GLib", "Gtk", "WebKit2"))
view = WebKit.WebView(is_ephemeral=True)


def answer(text: str = "null") -> None:
    print(text, flush=True)  # noqa: T201


def visit(url: str) -> None:
    view.load_uri(url)


def on_load(_view: object, event: object) -> None:
    if event == WebKit.LoadEvent.FINISHED:
        answer()


def evaluate(script: str) -> None:
    def on_result(_view: object, result: object) -> None:
        answer(view.evaluate_javascript_finish(result).to_string())

    view.evaluate_javascript(script, -1, None, None, None, on_result)


def print_to(uri: str, width_cm: float, height_cm: float) -> None:
    settings = Gtk.PrintSettings()
    settings.set_printer("Print to File")
    settings.set("output-uri", uri)
    setup = Gtk.PageSetup()
    setup.set_paper_size(Gtk.PaperSize.new_custom("sheet", "sheet", 10 * width_cm, 10 * height_cm, Gtk.Unit.MM))
    view.printing = WebKit.PrintOperation(web_view=view, print_settings=settings, page_setup=setup)
    view.printing.connect("finished", lambda _: answer())
    view.printing.print_()


def on_line(*_: object) -> bool:
    commands: dict[str, Any] = {"visit": visit, "evaluate": evaluate, "print": print_to, "quit": Gtk.main_quit}
    name, *arguments = json.loads(sys.stdin.readline() or '["quit"]')
    commands[name](*arguments)
    return True


view.connect("load-changed", on_load)
window = Gtk.Window(child=view, default_width=1000, default_height=800)
window.show_all()
GLib.io_add_watch(0, GLib.PRIORITY_DEFAULT, GLib.IO_IN | GLib.IO_HUP, on_line)
Gtk.main()
