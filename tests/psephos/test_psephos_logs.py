"""`psephos logs` prints the end of each log, and follows a log through appends and its replacement."""

from collections.abc import Callable
from pathlib import Path

import pytest

from psephos.cli import main


@pytest.fixture
def logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder for the logs of a network in ./data that has never run."""
    monkeypatch.chdir(tmp_path)
    assert main(["init", "--validators", "1"]) == 0
    (tmp_path / "data" / "logs").mkdir(exist_ok=True)
    return tmp_path / "data" / "logs"


@pytest.mark.slow
@pytest.mark.parametrize("text", ["", "\n", "a", "a\n", "a\n\nbcdefg\nh\n", "a\nbcdefg\nunfinished"])
def test_the_last_lines_are_printed(
    logs: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    monkeypatch.setattr("psephos.commands.logs.READ_BYTES", 3)
    (logs / "gateway.log").write_text(text)
    for count in range(6):
        capsys.readouterr()
        assert main(["logs", "gateway", "-n", str(count)]) == 0
        assert capsys.readouterr().out.splitlines() == (text.splitlines()[-count:] if count else [])


def test_all_logs_are_followed_with_their_names(
    logs: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway = logs / "gateway.log"
    gateway.write_text("one\ntw")
    steps: list[Callable[[], object]] = [
        lambda: gateway.write_text("one\ntwo\n"),
        lambda: (logs / "validator-1.log").write_text("born later\n"),
        lambda: gateway.rename(logs / "gateway.log.1"),
        lambda: gateway.write_text("in a new file\n"),
    ]

    def pause(_: float) -> None:
        if not steps:
            raise KeyboardInterrupt
        steps.pop(0)()

    monkeypatch.setattr("psephos.commands.logs.time.sleep", pause)
    capsys.readouterr()
    assert main(["logs", "-f"]) == 0
    told = ["gateway     | one", "gateway     | two", "validator-1 | born later", "gateway     | in a new file"]
    assert capsys.readouterr().out.splitlines() == told


@pytest.mark.usefixtures("logs")
@pytest.mark.parametrize(
    ("words", "told"),
    [("gateway", "has no log yet"), ("../x", "expected one of bootnode"), ("-n -1", "--lines -1: expected 0 or more")],
)
def test_a_missing_log_is_explained(capsys: pytest.CaptureFixture[str], words: str, told: str) -> None:
    assert main(["logs", *words.split()]) == 1
    assert told in capsys.readouterr().err
