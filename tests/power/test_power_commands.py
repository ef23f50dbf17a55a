"""Runs each command that writes, and checks that a power cut right after it would take none of its files."""

import re
from collections.abc import Callable, Iterator
from contextlib import chdir
from pathlib import Path

import pytest

from gateway.outbox.disk import Disk as JournalDisk
from gateway.outbox.disk import lock_folder
from gateway.outbox.segments import Segments
from tests.power.disk import Disk
from tests.support.cluster.mailbox import mailbox
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster
from tests.support.gateway.records import DOMAIN, ballot_event, make_ballot

pytestmark = [pytest.mark.power, pytest.mark.timeout(900)]

UNPROMISED = re.compile(r"/chain[^/]*/(LOG|LOG\.old|LOCK)$")  # LevelDB makes these anew
Run = Callable[..., str]


@pytest.fixture
def run(disk: Disk) -> Iterator[Run]:
    """Runs a command line on the disk, on a cluster if one is given. It must write something, and all of it durably."""

    def contents() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in disk.root.rglob("*") if path.is_file()}

    def run_(line: str, cluster: Cluster | None = None) -> str:
        disk.ask("settle")
        before, said = contents(), in_process(cluster, *line.split())
        assert [path for path in disk.ask("unsafe") if not UNPROMISED.search(path)] == [], line
        assert contents() != before, line
        return said

    with chdir(disk.root):
        Path("serials.txt").write_text("SN-1\nSN-2\nSN-3\n")
        yield run_


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A network that runs on another disk."""
    one = Cluster(tmp_path / "data", validators=1)
    try:
        one.up()
        yield one
    finally:
        one.destroy()


def test_commands_that_need_no_network(run: Run) -> None:
    run("init --dev --observer --gateways 2 --data-dir new/data")
    run("recovery new/data/genesis.json new/data/gateway-2/genesis.json --height 0 --timestamp 1 --yes")
    run("init --containers --data-dir containers")
    validator = run("keys new --folder keys/validator --genesis new/data/genesis.json").strip()
    gateway = run("keys new --folder keys/gateway --kind gateway").strip()
    run("keys export keys/gateway/gateway.key --out key.hex")
    run("keys import key.hex --folder imported/gateway --kind gateway")
    run(f"genesis --data-dir hosts/all --validator {validator}@host-1 --gateway {gateway}@host-2 --bootnode host-1")
    run("trustee init --folder trustees/ada --genesis new/data/genesis.json --bootnode http://host-1:30300")
    run("merkle build serials.txt --proofs proofs.jsonl")


def test_commands_on_a_journal(run: Run) -> None:
    for name in ("journal", "spool"):
        lock_folder(Path("gateway", name)).release()
    segments = Segments(Path("gateway/journal"), DOMAIN, disk=JournalDisk()).load()
    segments.write([ballot_event(make_ballot(1, content=b"intact"), 1)], accepted=1, settled=())
    segments.seal()
    segments.note_end()
    segments.close()
    (path,) = segments.folder.glob("*.journal")
    path.write_bytes(path.read_bytes().replace(b"intact", b"broken"))
    run("journal repair gateway")
    run("journal declare-intact gateway --yes")


def test_commands_on_a_network(run: Run, cluster: Cluster) -> None:
    node = cluster.data_dir / "validator-1"
    Organiser(cluster, 7).create(credentials="codes")
    run(f"trustee backup --folder {node} --out stick")
    run("anchor serials.txt", cluster)
    Path("roll.csv").write_text("name,email\nAnn,ann@example.org\nBo,bo@example.org\n")
    run("election codes 7 --voters roll.csv --out slips.csv --table table.csv", cluster)
    with mailbox() as box:
        run(f"election mail 7 slips.csv --site https://vote.example --smtp {box.url} --from a@example.org", cluster)
    run("election codes 7 --revoke 2 --out another.csv --table table.csv", cluster)
    run(f"monitor {cluster.gateway_url}/log/anchors --genesis {node}/genesis.json")
    run("mirror sqlite:///chain.db --until head", cluster)
    run(f"backup backups/monday --node {node}")
    for more in ("", "--at-next-start", ""):
        run(f"restore backups/monday --node stick {more}")
    run("export --data-dir stick --out chain.jsonl")
    run("guard resume stick --yes")
    run(f"override make stick --validator {run('keys new --folder heir')}")
    run("override sign override.json --key heir/node.key")


@pytest.mark.long
def test_commands_that_write_reports(run: Run, disk: Disk, cluster: Cluster) -> None:
    run("sim --plan dead-proposer --out reports/simulated")
    out = disk.root / "reports" / "real"  # `chaos` leaves children behind, so it gets a process of its own
    cluster.verb("chaos", "--duration", "10", "--faults", "bootnode", "--out", str(out))
    assert (any(out.iterdir()), disk.ask("unsafe")) == (True, [])
