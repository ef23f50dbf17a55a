"""A real node contains the bugs that transactions meet. A test on a real network must still fail for them."""

from pathlib import Path

CONTAINED = "contained a bug in transaction"  # a node logs its first one at once


def check_log(text: str) -> None:
    """Fail with the traceback if a node has contained a bug."""
    _, found, after = text.partition(CONTAINED)
    assert not found, f"a node has {found}{after[:5_000]}"


def check_logs(data_dir: Path) -> None:
    for path in data_dir.glob("logs/*.log*"):
        check_log(path.read_text(errors="replace"))
