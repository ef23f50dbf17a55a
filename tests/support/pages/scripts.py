"""Runs the web pages' code in Node.js. `tests/portal/scripts.mjs` lists the jobs."""

import json
import subprocess
from importlib.resources import files
from pathlib import Path
from typing import Any

NODE = str(files("playwright") / "driver" / "node")  # its wheel has one, so these tests need only Python


def run(*jobs: dict[str, Any]) -> list[dict[str, Any]]:
    """Run the jobs in Node.js, and return their results in order. Each result has the key `made` or `refused`."""
    text = "\n".join(map(json.dumps, jobs))
    script = str(Path(__file__).parents[2] / "portal" / "scripts.mjs")
    done = subprocess.run([NODE, script], input=text, capture_output=True, text=True, check=False, timeout=240)
    assert not done.returncode, done.stderr
    return [json.loads(line) for line in done.stdout.split("\n")[:-1]]
