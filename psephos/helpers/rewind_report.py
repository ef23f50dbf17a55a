"""Keeps the report of `psephos rewind` on the disk until it is printed, since a rewind erases what it is made from."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from chain.errors import CommandError
from chain.fork import fork_document, parse_fork
from light.following.agreed import Loss, NeededPoint
from psephos.helpers.rewinding import RewindResult
from serving.disk.files import delete_leftovers, write_atomically

FILE_NAME = "rewind.json"


class UntoldReport:
    """The report that a killed run has left in a process's folder, if any. Raises CommandError if it is unreadable."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / FILE_NAME
        try:
            self._earlier: RewindResult | None = _parse(json.loads(self._path.read_bytes()))
        except FileNotFoundError:
            self._earlier = None
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise CommandError(
                f"cannot read {self._path}, the report of an interrupted rewind: {error}. Move it away"
            ) from None

    def completed(self, report: RewindResult) -> RewindResult:
        """The earlier report if `report` is only what a killed run has left of the same loss; otherwise `report`."""
        if self._earlier is not None and report.loss.blocks <= self._earlier.loss.blocks:
            # No rewind erases what these two are made from.
            return replace(self._earlier, exposed=report.exposed, is_journal_lost=report.is_journal_lost)
        return report

    def keep(self, report: RewindResult) -> None:
        """Make a report durable, before the rewind changes anything. Raises OSError."""
        delete_leftovers(self._path.parent, FILE_NAME)
        if self.completed(report) is report:
            write_atomically(self._path, json.dumps(_document(report)), mode=0o600)

    def forget(self) -> None:
        """Delete the report once it is printed. This is not synced: a power cut may only have it printed again."""
        self._path.unlink(missing_ok=True)


def _document(report: RewindResult) -> dict[str, Any]:
    loss = {
        "blocks": [(height, hash_.hex()) for height, hash_ in sorted(report.loss.blocks)],
        "shared_height": report.loss.shared_height,
        "forks": [fork_document(fork) for fork in report.loss.forks],
        "needed_point": report.loss.needed_point,
    }
    return {
        "loss": loss,
        "records": report.records,
        "calls": report.calls,
        "elections": report.elections,
        "missing": report.missing,
    }


def _parse(document: dict[str, Any]) -> RewindResult:
    found = document["loss"]
    loss = Loss(
        frozenset((height, bytes.fromhex(hash_)) for height, hash_ in found["blocks"]),
        found["shared_height"],
        tuple(map(parse_fork, found["forks"])),
        NeededPoint(*found["needed_point"]) if found["needed_point"] else None,
    )
    missing = tuple(document["missing"]) if document["missing"] else None
    return RewindResult(loss, document["records"], document["calls"], document["elections"], missing)
