"""Disables each refusal of the checkers alone, and fails if no test vector notices: python -m tests.vectors.mutants

A disabled refusal changes nothing for a vector on which it does not fire. So all vectors run once, and each refusal
then needs only those on which it has fired.

`unnoticed.toml` lists the refusals that no vector can notice, with the reasons. If the reason is a unit test, that test
must fail without the refusal.
"""

import os
import subprocess
import sys
import tempfile
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.vectors import refusals
from tests.vectors.archive import Vector, unpack
from tests.vectors.refusals import SWITCH

LIST = Path(__file__).with_name("unnoticed.toml")


def noticed_by_commands(vectors: Sequence[Vector], folder: Path) -> set[str]:
    """The Python refusals without which a command fails a vector."""
    from tests.vectors.checkers import COMMANDS, fault_in, run_command

    noticed = set[str]()
    for checker in COMMANDS:
        print(f"{checker.name} …", flush=True)
        for vector in checker.runs(vectors):
            SWITCH.disabled = None
            SWITCH.fired = []
            if fault := fault_in(checker, vector, run_command(checker, vector, folder)):
                sys.exit(f"with all refusals, {fault}")
            for name in set(SWITCH.fired) - noticed:
                SWITCH.disabled = name
                SWITCH.fired = []
                if fault_in(checker, vector, run_command(checker, vector, folder)):
                    noticed.add(name)
    return noticed


def noticed_by_pages(vectors: Sequence[Vector], folder: Path) -> set[str]:
    """The scripts' refusals without which a page fails a vector."""
    from tests.vectors.checkers import PAGES, fault_in, run_pages

    print("the pages …", flush=True)
    scripts = folder / "scripts"
    refusals.write_scripts(scripts)
    plain = [(checker, vector, None) for checker in PAGES.values() for vector in checker.runs(vectors)]
    jobs = []
    for (checker, vector, _), outcome in zip(plain, run_pages(plain, folder, scripts), strict=True):
        if fault := fault_in(checker, vector, outcome):
            sys.exit(f"with all refusals, {fault}")
        jobs += [(checker, vector, name) for name in outcome.fired]
    outcomes = zip(jobs, run_pages(jobs, folder, scripts), strict=True)
    return {name for (checker, vector, name), outcome in outcomes if fault_in(checker, vector, outcome)}


def fails_without(name: str, test: str) -> bool:
    """Whether a unit test fails while a refusal is disabled."""
    command = [sys.executable, "-m", "pytest", "-q", "-x", "-p", refusals.__name__, test]
    done = subprocess.run(command, env=os.environ | {"DISABLED_REFUSAL": name}, capture_output=True, check=False)
    return done.returncode == 1


def read_list() -> dict[str, dict[str, str]]:
    """The listed refusals by their kinds ("repeated", "unreachable", "tested"), each with its reason or its test."""
    listed: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for entry in tomllib.loads(LIST.read_text(encoding="utf-8"))["entry"]:
        names = entry.pop("refusals")
        ((kind, reason),) = entry.items()
        listed[kind] |= dict.fromkeys(names, reason)
    return listed


def _report(heading: str, names: Iterable[str]) -> int:
    lines = sorted(names)
    if lines:
        print(f"\n{heading}:", *lines, sep="\n  ")
    return len(lines)


def main() -> int:
    refusals.rewrite_imports()
    found = set(refusals.find_refusals())
    with tempfile.TemporaryDirectory() as temporary:
        vectors = unpack(Path(temporary))
        noticed = noticed_by_commands(vectors, Path(temporary)) | noticed_by_pages(vectors, Path(temporary))
    by_kind = read_list()
    listed = {name for names in by_kind.values() for name in names}
    tested = by_kind["tested"]
    print(f"the unit tests of {len(tested)} refusals …", flush=True)
    with ThreadPoolExecutor(os.cpu_count()) as workers:
        failed = dict(zip(tested, workers.map(fails_without, tested, tested.values()), strict=True))
    faults = _report(f"No vector notices these. Add one, or give the reason in {LIST.name}", found - noticed - listed)
    faults += _report("These are listed, but do not exist, or a vector notices them", listed - (found - noticed))
    faults += _report("Their unit tests do not fail without these", (name for name in tested if not failed[name]))
    kinds = ", ".join(f"{len(names)} {kind}" for kind, names in by_kind.items())
    print(f"\n{len(vectors)} vectors notice {len(noticed)} of {len(found)} refusals; {len(listed)} are listed: {kinds}")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
