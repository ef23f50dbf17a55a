"""The tests fail at a contained bug in a node's log. They excuse one message of release 2.5.3, and nothing else."""

from pathlib import Path

import pytest

from node.mempool.bugs import TransactionBugs
from node.storage.leveldb import LevelDB
from serving.process.logs import TextFormatter
from tests.support.chain.ledgers import transfer
from tests.support.cluster.contained_bugs import check_log


def test_only_the_closed_database_of_the_old_release_is_excused(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    def report(error: Exception) -> str:
        TransactionBugs(lambda: 0, are_contained=True).contain(transfer(0), error)
        return TextFormatter("validator-1").format(caplog.records[-1]) + "\n"

    database = LevelDB(tmp_path / "chain")
    database.close()
    with pytest.raises(RuntimeError) as failed_read:
        database.get(b"key")
    with pytest.raises(ValueError, match="no number") as real_bug:
        int("no number")
    closed = report(failed_read.value)
    other = report(real_bug.value)

    check_log(f"--- 2.5.3\n{closed}--- this checkout\n--- 2.5.3\n{closed}")
    for log in (
        closed,
        f"--- 2.5.4\n{closed}",
        f"--- 2.5.3\n--- this checkout\n{closed}",
        f"--- 2.5.3\n{other}{closed}",
        f"--- 2.5.3\n{closed}{other}",
    ):
        with pytest.raises(AssertionError, match="contained a bug"):
            check_log(log)
