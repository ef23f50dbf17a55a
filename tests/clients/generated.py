"""Generates three clients with the commands of docs/guides/http.md, and runs a backend of `backends/` on each."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

from tests.support.cluster.processes import ROOT
from tests.support.docs.witness import witness
from tests.support.harness.environments import install

FOLDER = Path(__file__).resolve().parent
BACKENDS = FOLDER / "backends"
WITHIN_S = 900
# A request in a document: curl with `-d`, or `POST /path` with the body on the next line.
_REQUEST = re.compile(r"(?:8000|^POST )(/(?:api|v1)/[\w/-]+)(?:.*\\\n)?(?:.* (?:-d|--json) '|.*\n)(?=\{)", re.MULTILINE)


def _shell(line: str, folder: Path, *tools: Path) -> str:
    """Run a command, with `tools` on its path. Returns all that it prints, and fails with that if the command does."""
    environment = os.environ | {"PATH": os.pathsep.join([*map(str, tools), os.environ["PATH"]])}
    done = subprocess.run(
        ["sh", "-c", line], cwd=folder, env=environment, capture_output=True, text=True, timeout=WITHIN_S, check=False
    )
    assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def _documented(start: str) -> str:
    """The command in the guide that begins with these words."""
    (line,) = {one for one in (ROOT / "docs/guides/http.md").read_text().splitlines() if one.startswith(start)}
    return line


def _python(folder: Path, url: str) -> None:
    python = install(BACKENDS / "requirements.txt", "generator")
    said = _shell(_documented("openapi-python-client"), folder, python.parent)
    assert "warning" not in said.lower(), said
    client = folder / "psephos-gateway-client"
    shutil.copy(folder / "backend.py", client)
    _shell(
        f"mypy --strict --follow-imports=silent --python-executable '{python}' backend.py",
        client,
        Path(sys.executable).parent,
    )
    _shell(f"python backend.py {url}", client, python.parent)


def _examples(folder: Path) -> Iterator[tuple[str, object]]:
    """The path and the body of each example of a POST, in the OpenAPI document and in the documents for people."""
    for path, methods in json.loads((folder / "openapi.json").read_text())["paths"].items():
        if body := methods.get("post", {}).get("requestBody"):
            yield path, body["content"]["application/json"]["example"]
    for text in (one.read_text() for one in (ROOT / "README.md", *ROOT.glob("docs/guides/*.md"))):
        for found in _REQUEST.finditer(text):
            plain = re.sub(r"'\"?\$\(.*?\)\"?'", "1", text[found.end() :])  # a time that the shell computes
            yield re.sub(r"/\d+/", "/{election_id}/", found[1]), json.JSONDecoder().raw_decode(plain)[0]


def _typescript(folder: Path, url: str) -> None:
    (folder / "node_modules").symlink_to(FOLDER / "node_modules")
    _shell(_documented("npx openapi-typescript"), folder)
    lines = ['import type { paths } from "./psephos.js";', f'export const baseUrl = "{url}";']
    for path, body in _examples(folder):
        type_ = f'NonNullable<paths["{path}"]["post"]["requestBody"]>["content"]["application/json"]'
        lines.append(f"({json.dumps(body)}) satisfies {type_};")
    assert sum('"/v1/anchor"' in line for line in lines) > 1, "the README's anchor is among them"
    (folder / "examples.mts").write_text("\n".join(lines))
    _shell("npx tsc --strict --module nodenext --typeRoots none backend.mts && node backend.mjs", folder)


def _go(folder: Path, url: str) -> None:
    _shell(f"go tool {_documented('oapi-codegen')}", folder)
    _shell(f"go run . {url}", folder)


def test(url: str) -> None:
    """Run the three backends against the gateway at `url`. Raises AssertionError with the output of one that fails."""
    has_go = shutil.which("go") is not None

    def run(language: str, backend: Callable[[Path, str], None]) -> str:
        if backend is _go and not has_go:
            return "test-clients: NOT RUN: the client that is generated for Go needs `go`\n"
        with tempfile.TemporaryDirectory() as folder:
            shutil.copytree(BACKENDS, folder, dirs_exist_ok=True)
            _shell(_documented("curl -O").replace("http://127.0.0.1:8000", url), Path(folder))
            backend(Path(folder), url)
        return f"✔ the client that is generated for {language} holds an election and anchors a batch\n"

    with witness("tests/clients/generated.py") if has_go else nullcontext(), ThreadPoolExecutor() as threads:
        sys.stdout.writelines(threads.map(run, ("TypeScript", "Python", "Go"), (_typescript, _python, _go)))
    sys.stdout.flush()
