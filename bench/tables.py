"""Helpers for benchmark reports: they replace the table between two markers in a file, and describe the machine."""

import datetime
from collections.abc import Sequence
from pathlib import Path

from laboratory.bench import machine, report
from serving.disk.files import write_atomically


def replace_between_markers(path: Path, begins: str, ends: str, text: str) -> None:
    """Replace the text between two markers of a file atomically: an interruption leaves the old text or the new one.

    Raises ValueError when the file lacks a marker.
    """
    before, opened, rest = path.read_text().partition(begins)
    _, closed, after = rest.partition(ends)
    if not opened or not closed:
        raise ValueError(f"{path}: expected the markers {begins!r} and {ends!r}")
    write_atomically(path, f"{before}{begins}\n\n{text.strip()}\n\n{ends}{after}")


def read_between_markers(path: Path, begins: str, ends: str) -> str:
    """The text between two markers of a file; empty if the file lacks them."""
    return path.read_text().partition(begins)[2].partition(ends)[0].strip()


def row(cells: Sequence[str]) -> str:
    """One line of a table; characters that would break it are replaced."""
    return f"| {' | '.join(cell.replace('|', '/').replace(chr(10), ' ') for cell in cells)} |"


def today() -> str:
    """The date, as in 2026-01-31."""
    return datetime.datetime.now(datetime.UTC).date().isoformat()


def machine_line() -> str:
    """Describe the machine in one line: processor, cores, system, Python, synced write time, and today's date."""
    told = report.describe_machine()
    cores = len(machine.cores())
    return (
        f"Machine: {told['processor']}, {cores} cores; {told['system']}; Python {told['python']}; a synced write of "
        f"4 KiB takes {told['synced_write_ms']:.2f} ms. {today()}."
    )
