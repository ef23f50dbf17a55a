"""`psephos journal verify` tells an intact journal from a damaged one."""

import asyncio
import json
from pathlib import Path

import pytest

from gateway.anchors import callback_files
from gateway.anchors.callback_files import Callback, Ended
from gateway.elections.keys import ElectionKeys
from gateway.outbox.disk import Disk
from gateway.outbox.segments import Segments
from psephos.cli import main
from serving.monitoring.warnings import WriteTimer
from tests.support.cluster.organiser import in_process
from tests.support.gateway.records import DOMAIN, ballot_event, make_ballot


def write_journal(folder: Path) -> Path:
    journal = Segments(folder / "journal", DOMAIN, disk=Disk()).load()
    for group in range(5):
        journal.write([ballot_event(make_ballot(group * 3 + n), 1) for n in range(3)], accepted=3, settled=())
    journal.close()
    (path,) = (folder / "journal").glob("*.journal")
    return path


def test_journal_verify_reports_intact_and_damaged_journals(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = write_journal(tmp_path)
    data = path.read_bytes()
    assert main(["journal", "verify", str(tmp_path)]) == 0
    output = capsys.readouterr().out
    assert "15 records wait" in output
    assert "15 ballot waits" in output
    assert main(["journal", "verify", str(tmp_path), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["journals"][0]["waiting"] == 15
    path.write_bytes(data[:-7])
    assert main(["journal", "verify", str(tmp_path / "journal")]) == 0
    assert "a torn write, or damage" in capsys.readouterr().out
    middle = len(data) // 2
    path.write_bytes(data[:middle] + bytes([data[middle] ^ 1]) + data[middle + 1 :])
    assert main(["journal", "verify", str(tmp_path)]) == 1
    assert "is damaged at byte" in capsys.readouterr().err
    assert main(["journal", "verify", str(tmp_path), "--json"]) == 1
    assert json.loads(capsys.readouterr().out)["valid"] is False
    assert main(["journal", "verify", str(tmp_path / "nowhere")]) == 1


def test_journal_verify_finds_any_changed_byte_before_the_last_frame(tmp_path: Path) -> None:
    path = write_journal(tmp_path)
    data = path.read_bytes()
    for position in range(0, len(data) * 3 // 4, 53):
        path.write_bytes(data[:position] + bytes([data[position] ^ 0x40]) + data[position + 1 :])
        assert main(["journal", "verify", str(tmp_path)]) == 1, position


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_all_that_a_folder_holds_is_listed_wherever_its_settings_put_it(tmp_path: Path, is_elsewhere: bool) -> None:
    folder = tmp_path / "gateway"
    (folder / "journal").mkdir(parents=True)
    disk = tmp_path / "disk" if is_elsewhere else folder
    if is_elsewhere:
        (folder / "gateway.toml").write_text(
            'spool = "../disk/journal"\nelection_keys = "../disk/election-keys"\n'
            'publications = "../disk/publications"\ncallbacks.folder = "../disk/callbacks"\n'
            'validators = [{name = "validator-1", rpc_url = "http://127.0.0.1:1"}]\n'
        )
    assert "holds no pending" in in_process(None, "journal", "verify", str(folder))
    callback_files.write(disk / "callbacks", Callback(bytes(32), "https://example.org"))
    assert "holds no pending" not in in_process(None, "journal", "verify", str(folder))
    for ended in (Ended(b"a" * 32, 9, "failed"), Ended(b"b" * 32, 1, "delivered")):
        callback_files.path_of(disk / "callbacks", ended).touch()
    asyncio.run(ElectionKeys(bytes(32), DOMAIN, disk / "election-keys", WriteTimer()).make(42))
    (disk / "publications").mkdir()
    (disk / "publications" / "1-000000000007.json").touch()
    write_journal(disk)
    assert f"election {make_ballot(0).election}: 15 ballots wait" in in_process(None, "journal", "verify", str(folder))
    assert json.loads(in_process(None, "journal", "verify", str(folder), "--json"))["holds"] == {
        "records_waiting": 15,
        "callbacks_waiting": 1,
        "callbacks_failed": 1,
        "election_keys": ["42"],
        "publications": 1,
    }
