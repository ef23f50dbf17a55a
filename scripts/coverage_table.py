"""Prints how many statements of each package the tests have run. `make coverage` calls this after the tests."""

from collections import Counter
from pathlib import Path

from coverage import Coverage

ROOT = Path(__file__).resolve().parent.parent


def main() -> None:
    measured = Coverage()
    measured.load()
    statements = Counter[str]()
    missed = Counter[str]()
    for file in measured.get_data().measured_files():
        package = Path(file).relative_to(ROOT).parts[0]
        _, lines, _, missed_lines, _ = measured.analysis2(file)
        for row in (package, "total"):
            statements[row] += len(lines)
            missed[row] += len(missed_lines)
    print(f"{'package':<12}{'statements':>12}{'not run':>10}{'run':>9}")  # noqa: T201
    for row in sorted(statements, key=lambda row: (row == "total", row)):
        percent = 100 * (1 - missed[row] / statements[row])
        print(f"{row:<12}{statements[row]:>12,}{missed[row]:>10,}{percent:>7.1f} %")  # noqa: T201


if __name__ == "__main__":
    main()
