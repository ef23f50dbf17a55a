"""Runs each checker on the vectors that it can read: commands, pages' scripts, and programs in docs/verify."""

import io
import json
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from functools import cache
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from psephos import cli
from serving.text.terminal import CONTROL
from tests.support.pages.scripts import NODE
from tests.support.readers.outside_checkers import run_javascript, run_python
from tests.vectors.archive import NO_VERDICT, NOT_VALID, VALID, Vector

SKIPPED = Path(__file__).with_name("skipped.txt")
SCRIPTS = Path(__file__).resolve().parents[2] / "portal" / "static"
_parser_of = cache(cli.build_parser)
_BY_EXIT_CODE = {0: VALID, 1: NOT_VALID, 3: NO_VERDICT}


class Outcome(NamedTuple):
    """A checker's verdict and its output. `fired` are the refusals that fired in rewritten scripts."""

    verdict: str
    said: str
    fired: Sequence[str] = ()


class Checker(NamedTuple):
    """A checker reads the vectors that have the input `reads`. It skips those with an input that it does not take."""

    name: str
    reads: str
    takes: set[str]

    def can_read(self, vector: Vector) -> bool:
        if self is MONITOR:
            return vector.name.startswith(("heads/", "seals/", "growth/"))  # these documents are log heads
        return self.reads in vector.inputs

    def lacks(self, vector: Vector) -> set[str]:
        return vector.inputs - {self.reads, "genesis_hash", *self.takes}

    def runs(self, vectors: Iterable[Vector]) -> list[Vector]:
        return [vector for vector in vectors if self.can_read(vector) and not self.lacks(vector)]


_TRUST = {"chain_id", "recoveries", "override.json"}
_BALLOTS = {"tracker", "ed25519"}
VERIFY = Checker(
    "psephos verify", "document.json", {*_TRUST, *_BALLOTS, "checkpoint", "publication.json", "proof.json"}
)
ELECTION_VERIFY = Checker("psephos election verify", "record", _TRUST | _BALLOTS)
MERKLE_VERIFY = Checker("psephos merkle verify", "root", {"document.json", "leaf"})
MONITOR = Checker("psephos monitor", "document.json", {*_TRUST, "earlier.json", "consistency.json"})
CHECK_PAGE = Checker("the page /check", "document.json", {*_BALLOTS, "recoveries", "publication.json", "other.json"})
LABEL_PAGE = Checker("the page of a label", "link", {"recoveries", "responses.json"})
RECOUNT_PAGE = Checker("the result page", "election", {"responses.json"})
PYTHON_PROGRAM = Checker("docs/verify/python", "document.json", {"checkpoint"})
JAVASCRIPT_PROGRAM = Checker("docs/verify/javascript", "document.json", {"checkpoint"})
COMMANDS = (VERIFY, ELECTION_VERIFY, MERKLE_VERIFY, MONITOR)
PAGES = {"check": CHECK_PAGE, "label": LABEL_PAGE, "recount": RECOUNT_PAGE}
PROGRAMS = (PYTHON_PROGRAM, JAVASCRIPT_PROGRAM)
CHECKERS = (*COMMANDS, *PAGES.values(), *PROGRAMS)


def skipped_text(vectors: Sequence[Vector]) -> str:
    """The list of the vectors that each checker skips."""
    lines = [
        "Written by `python -m tests.vectors.make`: the vectors that a checker skips, and the input that it lacks."
    ]
    for checker in CHECKERS:
        skipped = [vector for vector in vectors if checker.can_read(vector) and checker.lacks(vector)]
        lines += ["", checker.name] if skipped else []
        lines += [f"  {vector.name}: {', '.join(sorted(checker.lacks(vector)))}" for vector in skipped]
    return "\n".join(lines) + "\n"


def fault_in(checker: Checker, vector: Vector, outcome: Outcome) -> str | None:
    """What is wrong with a checker's outcome; None if it is right."""
    missing = [text for text in vector.shows if text not in outcome.said and checker is not MONITOR]
    is_terminal = checker not in PAGES.values()
    if outcome.verdict != vector.verdict:
        fault = f"{outcome.verdict}, expected {vector.verdict}"
    elif missing:
        fault = f"it does not show {missing}"
    elif is_terminal and any(CONTROL.search(line) or _is_forged(line, vector) for line in outcome.said.split("\n")):
        fault = "the file has written on the terminal"
    else:
        return None
    return f"{checker.name} on {vector.name}: {fault}. It said: {outcome.said[-300:]!r}"


def _is_forged(line: str, vector: Vector) -> bool:
    return line.startswith("The document is valid.") and (line != "The document is valid." or vector.verdict != VALID)


# --- the commands --------------------------------------------------------------------------------------------------


def run_command(checker: Checker, vector: Vector, vectors: Path) -> Outcome:
    """Run one of COMMANDS in this process. `vectors` is the folder of the unpacked archive."""
    folder = vectors / vector.name
    named = vector.named
    options = [f"--{name}={named[name]}" for name in ("tracker", "checkpoint", "root", "leaf") if name in named]
    for option, file in (("checkpoint", "publication"), ("proof", "proof"), ("override", "override")):
        options += [f"--{option}={folder / file}.json"] * (f"{file}.json" in vector.files)
    if "genesis.json" in vector.files:
        options.append(f"--genesis={folder / 'genesis.json'}")
    elif checker is not MERKLE_VERIFY:
        options.append(f"--genesis-hash={named['genesis_hash']}")
    if checker is MONITOR:
        return _monitor(vector, options)
    checked = folder / ("record" if checker is ELECTION_VERIFY else "document.json")
    return _run([*checker.name.split()[1:], str(checked), *options])


def _run(words: Sequence[str]) -> Outcome:
    said = io.StringIO()
    parser = _parser_of((words[0],))  # making it anew would take longer than most checks
    with redirect_stdout(said), redirect_stderr(said), patch.object(cli, "build_parser", lambda _: parser):
        try:
            code = cli.main(words)
        except Exception as error:
            return Outcome("a crash", repr(error))
    return Outcome(_BY_EXIT_CODE.get(code, f"exit code {code}"), said.getvalue())


def _monitor(vector: Vector, options: Sequence[str]) -> Outcome:
    """Let the monitor see the earlier head, if there is one, and then the document."""
    log = json.loads(vector.files["document.json"])["log"].get("election", "anchors")
    responses = {"consistency": vector.files.get("consistency.json", b"")}
    with _serving(responses) as url, tempfile.TemporaryDirectory() as folder:
        arguments = ["monitor", f"{url}/log/{log}", f"--state={folder}/state.json", *options]
        if "earlier.json" in vector.files:
            responses["head"] = vector.files["earlier.json"]
            assert _run(arguments).verdict == VALID
        responses["head"] = vector.files["document.json"]
        return _run(arguments)


@contextmanager
def _serving(responses: dict[str, bytes]) -> Iterator[str]:
    """Answer each request with the response that the last part of its path names. Yields the server's URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = responses.get(self.path.partition("?")[0].rpartition("/")[2], b"")
            self.send_response_only(200 if body else 404)
            self.end_headers()
            self.wfile.write(body)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.002,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


# --- the pages and the programs ------------------------------------------------------------------------------------


def run_pages(
    jobs: Sequence[tuple[Checker, Vector, str | None]], vectors: Path, scripts: Path = SCRIPTS
) -> list[Outcome]:
    """Run pages on vectors, in one process of Node.js. A job's third part names a refusal that is disabled for it."""
    pages = {checker.name: page for page, checker in PAGES.items()}
    lines = []
    for checker, vector, disabled in jobs:
        files = [name for name in vector.files if name != "genesis.json"]
        job = {"page": pages[checker.name], "name": vector.name, "named": vector.named, "files": files}
        lines.append(json.dumps(job | {"disabled": disabled}))
    command: list[str | Path] = [NODE, Path(__file__).with_name("pages.mjs"), scripts, vectors]
    done = subprocess.run(command, input="\n".join(lines), capture_output=True, encoding="utf-8", check=False)
    assert not done.returncode, done.stderr
    return [Outcome(**json.loads(line)) for line in done.stdout.split("\n")[:-1]]


def run_program(checker: Checker, chosen: Sequence[Vector], vectors: Path) -> list[Outcome]:
    """Run one of PROGRAMS on vectors."""
    cases = []
    for vector in chosen:
        named = [vector.named[name] for name in ("genesis_hash", "checkpoint") if name in vector.named]
        cases.append((str(vectors / vector.name / "document.json"), *named))
    responses = map(run_python, cases) if checker is PYTHON_PROGRAM else run_javascript(cases)
    return [Outcome(_BY_EXIT_CODE[code], said) for code, said in responses]
