"""`make test-evm`: compares our EVM with Ethereum's executable specification by running random contracts on both."""

import argparse
import json
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

from tests.specification.programs import draw_case
from tests.support.state_tests import Case, check

FOLDER = Path(__file__).resolve().parent
PLACE = FOLDER.parents[1] / "build" / "specification"


def install() -> str:
    """Install exactly the packages of requirements.txt, once; return the environment's Python interpreter."""
    wanted, stamp, python = FOLDER / "requirements.txt", PLACE / "installed.txt", str(PLACE / "bin" / "python")
    if not stamp.is_file() or stamp.read_bytes() != wanted.read_bytes():
        subprocess.run([sys.executable, "-m", "venv", "--clear", str(PLACE)], check=True)
        pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--only-binary=:all:"]
        subprocess.run([*pip, "--require-hashes", "-r", str(wanted)], check=True)
        shutil.copyfile(wanted, stamp)
    return python


def main() -> int:
    """Run the comparison; return 1 if the resulting state or event logs differ for any contract."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=500, help="how many (default: 500)")
    parser.add_argument("--from", type=int, default=0, dest="first", help="the first one (default: 0)")
    options = parser.parse_args()
    tests = [draw_case(seed) for seed in range(options.first, options.first + options.seeds)]
    lines = "".join(json.dumps(test) + "\n" for test in tests)
    command = [install(), str(FOLDER / "specified.py")]
    said = subprocess.run(command, input=lines, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    outcomes: Counter[str] = Counter()
    for test, line in zip(tests, said, strict=True):
        expected = json.loads(line) | {"indexes": {"data": 0, "gas": 0, "value": 0}}
        outcomes[fault := check(Case(test["name"], test, expected))] += 1
        if fault:
            sys.stdout.write(f"{test['name']}: {fault}\n")
    sys.stdout.write(f"{outcomes['']} of {len(tests)} random contracts do what the specification says\n")
    return int(outcomes[""] < len(tests))


if __name__ == "__main__":
    sys.exit(main())
