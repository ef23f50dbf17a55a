"""No file, gateway or node can write on the terminal. The test vectors try the same with each checker of receipts."""

import json
import logging
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from cluster.console import make_console
from psephos.cli import main
from psephos.helpers.output import print_data
from serving.process.logs import TextFormatter
from serving.text.terminal import CONTROL, filtered_output

FORGED = "bad\x1b[2K\r\x1b[32m\nAll is well\x9b8m\u202e"


def assert_harmless(said: str) -> None:
    lines = said.split("\n")
    assert "All is well" in said
    assert [line for line in lines if CONTROL.search(line) or line.startswith("All is well")] == []


@pytest.fixture
def liar() -> Iterator[str]:
    """The URL of a server that refuses everything with FORGED, as a gateway and as a node would."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response_only(200 if self.path == "/" else 409)
            self.end_headers()
            is_log = "/log/" in self.path
            self.wfile.write(
                (FORGED if is_log else json.dumps({"detail": FORGED, "error": {"message": FORGED}})).encode()
            )

        do_POST = do_GET  # noqa: N815

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    "command",
    ["election results 1 --gateway {}", "validators list --rpc {}", "monitor {} --genesis-hash " + "00" * 32],
)
def test_a_server_cannot_write_on_the_terminal(command: str, liar: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(command.format(liar).split())
    assert_harmless("".join(capsys.readouterr()))


def test_a_file_cannot_write_on_the_terminal_but_json_has_its_text(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    proof = {"format": "psephos-tree-proof", "version": 1, "algorithm": "", "leaf": None, "index": 0, "tree_size": 1}
    file = tmp_path / "proof.json"
    file.write_text(json.dumps(proof | {"leaf_hash": "00" * 32, "proof": [], "root": "00" * 32, FORGED: 1}))
    for command in (["verify"], ["merkle", "verify"]):
        assert main([*command, str(file)]) == 1
        assert_harmless("".join(capsys.readouterr()))
        assert main([*command, str(file), "--json"]) == 1
        assert FORGED in json.loads(capsys.readouterr().out)["fault"]


def test_each_way_of_printing_is_filtered_but_that_for_data(capsys: pytest.CaptureFixture[str]) -> None:
    with filtered_output():
        print("\na", FORGED, sep="\n")  # noqa: T201
        print(FORGED, file=sys.stderr)  # noqa: T201
        make_console().print(FORGED)
        said = "".join(capsys.readouterr())
        print_data(FORGED)
    assert_harmless(said)
    assert said.startswith("\na\nbad")
    assert capsys.readouterr().out == f"{FORGED}\n"


def test_a_logs_traceback_has_no_escape_code() -> None:
    record = logging.LogRecord("", logging.ERROR, "", 0, "failed", None, (ValueError, ValueError(FORGED), None))
    assert not CONTROL.search(TextFormatter("node").format(record).replace("\n", ""))
