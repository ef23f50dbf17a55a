"""`make test-evm`: compares our EVM with Ethereum's executable specification by running random contracts on both."""

import argparse
import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

from tests.specification.programs import generate_case
from tests.support.chain.state_tests import Case, check
from tests.support.harness.environments import install

FOLDER = Path(__file__).resolve().parent


def main() -> int:
    """Run the comparison; return 1 if the resulting state or event logs differ for any contract."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=500, help="how many (default: 500)")
    parser.add_argument("--from", type=int, default=0, dest="first", help="the first one (default: 0)")
    options = parser.parse_args()
    if sys.version_info >= (3, 14):
        sys.stdout.write("test-evm: NOT RUN: the specification needs coincurve, and so Python 3.13 or older\n")
        return 0
    tests = [generate_case(seed) for seed in range(options.first, options.first + options.seeds)]
    lines = "".join(json.dumps(test) + "\n" for test in tests)
    command = [str(install(FOLDER / "requirements.txt", "specification")), str(FOLDER / "specified.py")]
    said = subprocess.run(command, input=lines, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    outcomes: Counter[str] = Counter()
    for test, line in zip(tests, said, strict=True):
        expected = json.loads(line) | {"indexes": {"data": 0, "gas": 0, "value": 0}}
        outcomes[error := check(Case(test["name"], test, expected))] += 1
        if error:
            sys.stdout.write(f"{test['name']}: {error}\n")
    sys.stdout.write(f"{outcomes['']} of {len(tests)} random contracts do what the specification says\n")
    return int(outcomes[""] < len(tests))


if __name__ == "__main__":
    sys.exit(main())
