"""Writes docs/reference/licences.md, which lists the licence of each runtime dependency.

Reads the installed packages' metadata.

`licences.py` writes the file; `licences.py --check` fails if it is out of date. Both fail if a licence is not
listed in COMPATIBLE, so that someone has to read each new licence.
"""

import re
import sys
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path

from packaging.markers import Marker

ROOT = Path(__file__).resolve().parent.parent
LOCK = ROOT / "requirements.lock"
DOCUMENT = ROOT / "docs/reference/licences.md"

# Maps non-standard licence names in package metadata to SPDX expressions.
SPDX_ALIASES = {
    "Apache 2.0": "Apache-2.0",
    "BSD License": "BSD-3-Clause",
    "BSD, Public Domain": "BSD-2-Clause AND LicenseRef-Public-Domain",
    "MIT License": "MIT",
    "PSFL (Keccak: CC0 1.0 Universal)": "PSF-2.0 AND CC0-1.0",
}
# A program under the Apache License 2.0 may use unchanged packages under any of these licences. MPL-2.0 requires
# publishing any changes to the package's files, but Psephos makes none. GPL, AGPL, SSPL and "non-commercial" licences
# are not listed, because they impose conditions on the whole program.
COMPATIBLE = {
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "CC0-1.0",
    "CNRI-Python",
    "ISC",
    "LLVM-exception",  # only adds permissions
    "LicenseRef-Public-Domain",
    "MIT",
    "MIT-0",
    "MPL-2.0",
    "PSF-2.0",
}
HEAD = """\
# Licences of dependencies

Psephos is under the Apache License 2.0. The table lists its runtime dependencies: every package of `requirements.lock`,
with the licence that the package itself names. All of these licences allow use as a dependency of Psephos.
`scripts/licences.py` writes this file, and fails if it finds an unknown licence. Development tools
(`requirements-dev.lock`) are not shipped. The Compose profile `observability` starts Prometheus (Apache-2.0) and
Grafana (AGPL-3.0-only) as separate programs.

Some wheels contain compiled libraries: LevelDB and Snappy (both BSD-3-Clause) in plyvel and plyvel-next,
libsecp256k1 (MIT) in btclib-secp256k1, OpenSSL (Apache-2.0) in cryptography, libuv (MIT) in uvloop, and llhttp (MIT)
in aiohttp.

| package | version | licence | needed by |
|---|---|---|---|
"""


class LicenceError(Exception):
    """A package's licence cannot be determined, or is not known to be compatible."""


def locked(text: str) -> list[tuple[str, str, str]]:
    """The name, version and dependents of each package in a lock file that pip-compile or uv wrote."""
    found = []
    for block in re.split(r"\n(?=\S)", text):
        head = re.match(r"([A-Za-z0-9._-]+)==([^\s;\\]+)", block)
        if head:
            needed = re.findall(r"#\s+(?:via )?([A-Za-z0-9._-]+)(?: \(pyproject\.toml\))?$", block, re.MULTILINE)
            found.append((head[1], head[2], ", ".join(name for name in needed if name != "via")))
    return found


def licence_of(name: str, version: str) -> str:
    """The SPDX expression of an installed package. Raises LicenceError."""
    try:
        found = distribution(name)
    except PackageNotFoundError:
        raise LicenceError(f"{name} is in the lock file, but not installed: run `make environment-dev`") from None
    if found.version != version:
        raise LicenceError(f"{name} is at {found.version}, but locked to {version}: run `make environment-dev`")
    metadata = found.metadata
    classifiers = [
        text.rpartition(" :: ")[2] for text in metadata.get_all("Classifier") or () if text.startswith("License ::")
    ]
    fields = (metadata.get_all(field) for field in ("License-Expression", "License"))
    said = next((str(field[0]) for field in fields if field), "") or " AND ".join(classifiers)
    expression = SPDX_ALIASES.get(said, said)
    parts = set(re.findall(r"[A-Za-z0-9.-]+", expression)) - {"AND", "OR", "WITH"}
    if not parts or not parts <= COMPATIBLE:
        raise LicenceError(f"{name} {version} is under {said!r}, which is not known to be compatible: read the licence")
    return expression


def listed_licence(name: str, version: str) -> str:
    """The licence that the document already gives a package of another Python or platform. Raises LicenceError."""
    start = f"| {name} | {version} | "
    for line in DOCUMENT.read_text().splitlines():
        if line.startswith(start):
            return line.removeprefix(start).partition(" |")[0]
    raise LicenceError(f"{name} {version} is not installed on this Python: run this script with one that needs it")


def document() -> str:
    """The text of docs/reference/licences.md. Raises LicenceError."""
    text = LOCK.read_text()
    marked = re.findall(r"^(\S+)==\S+ ; (.*) \\$", text, re.MULTILINE)
    elsewhere = {name for name, marker in marked if not Marker(marker).evaluate()}
    rows = [
        f"| {name} | {version} | {(listed_licence if name in elsewhere else licence_of)(name, version)} | {needed} |\n"
        for name, version, needed in locked(text)
    ]
    return HEAD + "".join(rows)


def main(arguments: list[str]) -> int:
    """Write docs/reference/licences.md. With --check, only check that it is up to date. Returns the exit code."""
    try:
        text = document()
    except LicenceError as error:
        print(error, file=sys.stderr)  # noqa: T201
        return 1
    if arguments != ["--check"]:
        DOCUMENT.write_text(text)
        return 0
    if not DOCUMENT.exists() or DOCUMENT.read_text() != text:
        print(f"{DOCUMENT} is out of date: run scripts/licences.py", file=sys.stderr)  # noqa: T201
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
