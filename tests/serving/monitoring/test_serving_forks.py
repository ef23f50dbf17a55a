"""A fork is named once, is remembered with its certificates, and raises no alarm once it is accepted."""

from pathlib import Path

import pytest

from chain.errors import OperatorError
from chain.finality import Certificate
from chain.fork import Fork
from serving.monitoring.forks import ACCEPTED_MAX, OPEN_MAX, Forks

OURS, THEIRS = b"\xaa" * 32, b"\xbb" * 32
FORK = Fork(7, OURS, THEIRS, (Certificate(7, 2, THEIRS, (b"\x01" * 65, b"\x02" * 65)),))


def test_a_fork_is_named_once_and_remembered(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    forks = Forks(tmp_path, "Do this")
    assert [forks.report(FORK), forks.report(FORK)] == [True, False]
    (record,) = caplog.records
    assert record.levelname == "ERROR"
    assert all(part in record.message for part in ("fork at height 7", OURS.hex(), THEIRS.hex(), "Do this"))
    (kept,) = Forks(tmp_path).open
    assert (kept, kept.certificates) == (FORK, FORK.certificates)


def test_an_accepted_fork_raises_no_alarm_from_either_side_but_a_third_block_does(tmp_path: Path) -> None:
    Forks(tmp_path).report(FORK)
    Forks(tmp_path).accept()
    forks = Forks(tmp_path)
    for each in (FORK, Fork(7, THEIRS, OURS), third := Fork(7, THEIRS, bytes(32))):
        forks.report(each)
    assert forks.open == (third,)


def test_the_file_is_bounded(tmp_path: Path) -> None:
    forks, many = Forks(tmp_path), [Fork(7, OURS, bytes([each]) * 32) for each in range(100)]
    assert sum(map(forks.report, many)) == OPEN_MAX
    forks.accept(*many)
    assert list(Forks(tmp_path).accepted) == many[-ACCEPTED_MAX:]


def test_a_failed_disk_does_not_hide_a_fork(tmp_path: Path) -> None:
    forks = Forks(tmp_path / "gone")
    forks.report(FORK)
    assert forks.open == (FORK,)


@pytest.mark.parametrize("text", ["", "[]", '{"open": [1], "accepted": []}'])
def test_a_damaged_file_is_refused(tmp_path: Path, text: str) -> None:
    (tmp_path / "forks.json").write_text(text)
    with pytest.raises(OperatorError, match=r"forks\.json"):
        Forks(tmp_path)
