"""A real node contains the bugs that transactions meet. A test on a real network must still fail for them."""

import re
from pathlib import Path

CONTAINED = "contained a bug in transaction"  # a node logs its first one at once
# Release 2.5.3 could close its database under the check of a block, and then took the failed read for a bug.
# `Services.start` writes a line like "--- 2.5.3" before each run of a process.
_RUN_OF_2_5_3 = re.compile(r"^--- 2\.5\.3\n(?:(?!--- ).*\n)*", re.MULTILINE)
_CLOSED_DATABASE = re.compile(
    rf"{CONTAINED} 0x\w+\nTraceback \(most recent call last\):\n(?:  .*\n)+RuntimeError: Database is closed\n"
)


def check_log(text: str) -> None:
    """Fail with the traceback if a node has contained a bug. Only the false report of release 2.5.3 is excused."""
    text = _RUN_OF_2_5_3.sub(lambda run: _CLOSED_DATABASE.sub("", run[0]), text)
    _, found, after = text.partition(CONTAINED)
    assert not found, f"a node has {found}{after[:5_000]}"


def check_logs(data_dir: Path) -> None:
    for path in data_dir.glob("logs/*.log*"):
        check_log(path.read_text(errors="replace"))
