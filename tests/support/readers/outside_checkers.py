"""Runs the receipt checkers that import none of our code: the one in the web pages, and those in docs/verify."""

import contextlib
import fcntl
import io
import json
import runpy
import shutil
import subprocess
import warnings
from collections.abc import Iterable, Sequence
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from chain.domain import RecoveryPoint
from tests.support.pages.scripts import NODE

ROOT = Path(__file__).resolve().parents[3]
FOLDER = ROOT / "docs" / "verify"
PAGES = ROOT / "portal" / "static" / "lib"

# A checker's arguments: a receipt, the hash of block 0, and a checkpoint. The checker in the web pages also accepts
# a publication instead of the checkpoint.
Case = tuple[str, ...]
CheckerResponse = tuple[bool, str]  # (is valid, output)

# One process checks all cases, since Node.js starts slowly. Node.js runs a module only on its first import, so the
# driver appends a different number to the module's name for each case.
DRIVER = """
import { readFileSync } from 'node:fs'
const cases = JSON.parse(readFileSync(0, 'utf8'))
const print = console.log
const answers = []
for (const [number, arguments_] of cases.entries()) {
  const lines = []
  console.log = (...words) => lines.push(words.join(' '))
  process.argv = ['node', 'verify.mjs', ...arguments_]
  console.error = console.log
  await import(`./verify.mjs?${number}`)
  answers.push([process.exitCode ?? 0, lines.join('\\n')])
  process.exitCode = 0
}
print(JSON.stringify(answers))
"""


# Runs the receipt checker of the web pages, using the same files that browsers load.
PAGES_DRIVER = """
import { readFileSync } from 'node:fs'
const { readDocument } = await import(`${process.argv[1]}/form.js`)
const { allSteps } = await import(`${process.argv[1]}/publication.js`)
const answers = []
for (const [file, genesis, checkpoint] of JSON.parse(readFileSync(0, 'utf8'))) {
  try {
    const files = checkpoint?.endsWith('.json') ? [file, checkpoint] : [file]
    const documents = files.map((one) => readDocument(readFileSync(one)))
    answers.push([true, [...allSteps(documents, genesis, JSON.parse(process.argv[2]))].join('\\n')])
  } catch (error) {
    answers.push([false, String(error.message)])
  }
}
console.log(JSON.stringify(answers))
"""


def ask_pages(cases: Iterable[Case], recoveries: Iterable[RecoveryPoint] = ()) -> dict[Case, CheckerResponse]:
    """Return the verdict of the web page /check for each case."""
    asked = list(cases)
    points = json.dumps([point._asdict() for point in recoveries])
    command = [NODE, "--input-type=module", "-e", PAGES_DRIVER, str(PAGES), points]
    done = subprocess.run(command, input=json.dumps(asked), capture_output=True, text=True, timeout=480, check=True)
    return {case: (holds, said) for case, (holds, said) in zip(asked, json.loads(done.stdout), strict=True)}


def install_javascript() -> str:
    """Install the packages of docs/verify/javascript if needed, and return Node.js's path. Skips if that is missing."""
    folder = FOLDER / "javascript"
    node, npm = shutil.which("node"), shutil.which("npm")
    if node is None or npm is None:
        pytest.skip("NOT RUN: Node.js is not installed")
    with open(folder / "package-lock.json", "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # only one test process may install the packages
        if not (folder / "node_modules" / ".package-lock.json").exists():
            command = [npm, "ci", "--no-audit", "--no-fund", "--ignore-scripts"]
            installed = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=240, check=False)
            if installed.returncode:
                pytest.skip(f"npm cannot install the packages: {installed.stderr[-200:]}")
    return node


def run_javascript(cases: Sequence[Case]) -> list[tuple[int, str]]:
    """The exit code and the output of docs/verify/javascript for each case. Skips if npm is missing."""
    done = subprocess.run(
        [install_javascript(), "--input-type=module", "-e", DRIVER],
        input=json.dumps(cases),
        cwd=FOLDER / "javascript",
        capture_output=True,
        text=True,
        timeout=480,
        check=True,
    )
    return [(code, said) for code, said in json.loads(done.stdout)]


def ask_javascript(cases: Iterable[Case]) -> dict[Case, CheckerResponse]:
    """The verdict of docs/verify/javascript on each case."""
    asked = list(cases)
    return {case: (code == 0, said) for case, (code, said) in zip(asked, run_javascript(asked), strict=True)}


@cache
def _python_main() -> Any:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # warnings come from imported libraries
        return runpy.run_path(str(FOLDER / "python" / "verify_receipt.py"))["main"]


def run_python(case: Case) -> tuple[int, str]:
    """The exit code and the output of docs/verify/python for a case."""
    said = io.StringIO()
    try:
        with contextlib.redirect_stdout(said), contextlib.redirect_stderr(said):
            _python_main()(*case)
    except SystemExit as ending:
        return int(ending.code or 0), said.getvalue().strip()
    return 0, said.getvalue().strip()


def ask_python(case: Case) -> CheckerResponse:
    """The verdict of docs/verify/python on a case."""
    code, said = run_python(case)
    return code == 0, said
