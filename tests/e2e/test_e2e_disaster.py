"""A network in full use loses its newest blocks everywhere, and recovers by docs/guides/lost-blocks.md."""

import json
import re
import shlex
import shutil
import sqlite3
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import chdir, closing, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster, command, until, until_it_succeeds
from tests.support.docs.manual import commands
from tests.support.readers.publishing import KEY

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

WITHIN_S = 180
HOSTS = ("host-1", "host-2", "host-3", "host-4")
UNITS = {"validator": "node", "publisher": "publish"}
OPEN, SECRET, RANKED, BRIEF = 1, 2, 3, 4  # the last is created and closed in the lost blocks
TREES = ["ash", "birch", "elm"]
Line = tuple[str, str]


class Disaster:
    """A development network whose folders are spread over the manual's hosts, and all that its gateway has taken."""

    def __init__(self, cluster: Cluster, folder: Path, public_url: str) -> None:
        self.cluster, self.folder, self.api = cluster, folder, Organiser(cluster, OPEN)
        self.processes: dict[Line, subprocess.Popen[bytes]] = {}
        self.records: list[str] = []
        self.numbers: dict[str, str] = {}  # what stands for the manual's placeholders
        cluster.validators = len(HOSTS)
        in_process(None, "init", *cluster.up_arguments[1:], "--dev", "--gateways", "2")
        for host in HOSTS:
            (folder / host).mkdir()
            (folder / host / "validator").symlink_to(cluster.data_dir / f"validator-{host[-1]}")
        (publisher := folder / "host-5" / "publisher").mkdir(parents=True)
        (folder / "host-5" / "gateway").symlink_to(cluster.data_dir / "gateway")
        (folder / "host-6").mkdir()
        (folder / "host-6" / "gateway").symlink_to(cluster.data_dir / "gateway-2")
        (publisher / "publisher.key").write_text("0x" + KEY.secret.hex())
        (publisher / "publisher.key").chmod(0o600)
        (publisher / "publish.toml").write_text(
            f'endpoints = ["{public_url}"]\nchain_id = 137\ninterval_s = 1\ngateways = ["{cluster.gateway_url}"]\n'
        )

    def run(self, *lines: Line) -> list[str]:
        """Run commands of the manual, with this network's ports. Returns what each has printed."""
        printed = []
        for host, line in lines:
            text = " ".join(self.numbers.get(word, word) for word in line.split(" "))
            text = text.replace("127.0.0.1:8001", f"{host}:8001")
            text = re.sub(r"http://host-(\d):8001", lambda found: self.cluster.rpc_url(int(found[1])), text)
            with chdir(self.folder / host):
                printed.append(self._run(host, text.replace("http://127.0.0.1:8000", self.cluster.gateway_url)))
        return printed

    def choose_point(self, ask: Line) -> None:
        """Take the height from the backup, and the timestamp from what the command `ask` prints."""
        manifest = json.loads((self.folder / "host-1" / "backups" / "monday" / "backup.json").read_text())
        self.numbers["HEIGHT"] = str(manifest["height"])
        self.numbers["TIMESTAMP"] = self.run(ask)[0].split()[-2]

    def _run(self, host: str, line: str) -> str:
        match shlex.split(line):
            case words if "&&" in words:
                subprocess.run(["sh", "-c", line], env=ENVIRONMENT, check=True)
            case ["psephos", verb, *words, "&"]:
                with Path(f"{verb}.log").open("ab") as log:
                    process = subprocess.Popen(command(verb, *words), env=ENVIRONMENT, stdout=log, stderr=log)
                self.processes[host, verb] = process
            case ["psephos", *words]:
                return in_process(None, *words)
            case ["systemctl", "enable", "--now", unit]:
                name = unit.removeprefix("psephos-")
                verb = UNITS.get(name, name)
                self._run(host, f"psephos {verb} --config {name}/{verb}.toml &")
            case ["systemctl", "stop", unit]:
                name = unit.removeprefix("psephos-")
                self.processes[host, UNITS.get(name, name)].terminate()
                assert self.processes[host, UNITS.get(name, name)].wait(WITHIN_S) == 0
            case ["curl", *_] as words:
                until_it_succeeds(words, WITHIN_S)
            case words:
                subprocess.run(words, check=True)
        return ""

    def logs(self, verb: str, pattern: str) -> None:
        file = self.folder / "host-5" / f"{verb}.log"
        until(lambda: bool(re.search(pattern, file.read_text())), WITHIN_S, f"{verb} logs {pattern}")

    def take(self, voter: str, *elections: int) -> None:
        """Cast a voter's ballots, and send an anchor."""
        for id_ in elections:
            choice: dict[str, Any] = {"answers": [{"ash": 2, "elm": 1}]} if id_ == RANKED else {"choice": 2}
            body = {"election_id": id_, "voter_id": voter, "transaction_id": voter} | choice
            response = self.cluster.http.post(f"{self.cluster.gateway_url}/api/votes/submit", json=body)
            self.records.append(response.raise_for_status().json()["record_id"])
        self.records.append(batch := str(uuid.UUID(int=len(self.records))))
        self.api.post("/v1/anchor", batch_id=batch, merkle_root="ab" * 32, product_count=7).raise_for_status()

    def settle(self) -> None:
        until(lambda: not self.api.get("/ready").json()["journal_depth"], WITHIN_S, "nothing is pending")
        self.cluster.catch_up(WITHIN_S, 1, 2, 3, 4)

    def is_published(self) -> bool:
        return self.api.get(f"/v1/anchor/{self.records[-1]}/receipt?checkpoint=published").status_code == 200

    def decrypted(self) -> list[dict[str, str]]:
        """For each trustee, the hash of what it has decrypted, by election."""
        files = (json.loads((self.folder / host / "validator" / "trustee.json").read_text()) for host in HOSTS)
        return [
            {id_: hash_ for each in file.get("lists", {}).values() for id_, hash_ in each.items()} for file in files
        ]

    def mirrored(self, name: str) -> int:
        query = "SELECT (SELECT count(*) FROM ballots) + (SELECT count(*) FROM anchors)"
        with suppress(sqlite3.Error), closing(sqlite3.connect(self.folder / "host-5" / name)) as database:
            return int(database.execute(query).fetchone()[0])
        return 0


@pytest.fixture
def disaster(cluster: Cluster, tmp_path: Path, public_url: str) -> Iterator[Disaster]:
    one = Disaster(cluster, tmp_path, public_url)
    yield one
    for (host, verb), process in one.processes.items():
        process.kill()
        process.wait()
        print(f"--- {host} {verb}\n{(tmp_path / host / f'{verb}.log').read_text()[-3000:]}")  # noqa: T201 - for a failure


def before_the_loss(disaster: Disaster, publish: Line) -> list[str]:
    """Use the network, back it up, and go on. Returns the records that the backup lacks."""
    api, cluster = disaster.api, disaster.cluster
    ranking = {"title": "Which?", "options": TREES, "type": "rank", "method": "schulze"}
    api.post("/api/elections", election_id=OPEN, title="Open", options=TREES).raise_for_status()
    api.post("/api/elections", election_id=RANKED, title="Ranked", questions=[ranking]).raise_for_status()
    secret = Organiser(cluster, SECRET).create()
    disaster.take("early", OPEN, SECRET, RANKED)
    disaster.settle()
    disaster.run(commands("Backing up the chain")[0])
    for host in set(HOSTS) - {"host-3"}:
        shutil.copytree(disaster.folder / "host-3" / "backups", disaster.folder / host / "backups")
    kept, brief = len(disaster.records), Organiser(cluster, BRIEF).create()
    for voter in ("ada", "bo"):
        disaster.take(voter, OPEN, SECRET, RANKED, BRIEF)
    disaster.settle()
    disaster.run(publish)
    assert (secret.count(), brief.count()) == ([0, 0, 3], [0, 0, 2])
    until(disaster.is_published, WITHIN_S, "a block that will be lost is published")
    until(lambda: disaster.mirrored("votes.db") == len(disaster.records), WITHIN_S, "the mirror has all")
    return disaster.records[kept:]


def while_it_runs(disaster: Disaster) -> None:
    """A gateway that was left running takes records, but confirms none that is lost."""
    api = disaster.api
    until(lambda: api.get("/ready").json()["status"] in ("ahead", "forked"), WITHIN_S, "the gateway notices")
    assert api.vote(voter_id="ada", transaction_id="ada", choice=2).json()["status"] == "pending"
    disaster.take("meanwhile", OPEN, RANKED)
    for name in ("gateway", "publisher"):
        assert "is running" in in_process(None, "rewind", str(disaster.folder / "host-5" / name), "--yes", code=1)
    disaster.logs("publish", "It needs the new file")  # it has read genesis.json before the point was added


@pytest.mark.parametrize("in_time", [True, False], ids=["gateway stopped in time", "gateway left running"])
def test_no_acknowledged_record_is_lost(disaster: Disaster, in_time: bool) -> None:
    page, cluster = commands("When the newest blocks are lost"), disaster.cluster
    stop, stop_nodes, verify, ask = page[:3], page[3:7], page[7:9], page[9]
    restore, tell_readers = page[10:12], page[12:14]
    start_nodes, rewind, start, mirror = page[14:19], page[19:23], page[23:27], page[27:]
    disaster.run(("host-1", f"psephos bootnode --config {cluster.data_dir}/bootnode/bootnode.toml &"))
    disaster.run(*start_nodes, *start[:3], ("host-5", mirror[1][1].replace("votes-2", "votes")))
    lost = before_the_loss(disaster, start[3])

    disaster.run(*stop * in_time, *stop_nodes)
    decrypted = disaster.decrypted()
    disaster.run(*verify)
    with pytest.raises(subprocess.CalledProcessError):
        disaster.run(restore[1])  # HEIGHT is not put in. The copy must keep its name for the next attempt
    disaster.choose_point(ask)
    disaster.run(*((host, line) for host in HOSTS for _, line in restore), *tell_readers, *start_nodes)
    if not in_time:
        while_it_runs(disaster)
        disaster.run(*stop)
    report = json.loads(disaster.run(*rewind)[1])
    assert (sorted(report["records"]), report["elections"]) == (sorted(lost), [OPEN, SECRET, RANKED, BRIEF])
    assert (report["missing_from"], report["missing_until"], report["rewound"]) == (None, None, True)
    disaster.run(*start)
    disaster.settle()

    for id_, voters in ((SECRET, 3), (BRIEF, 2)):  # nobody closes them again
        results = Organiser(cluster, id_).results
        until(lambda: results()["counted"], WITHIN_S, f"election {id_} is counted again")  # noqa: B023
        assert [one["count"] for one in results()["results"]] == [0, 0, voters]
    assert all(old.items() <= new.items() for old, new in zip(decrypted, disaster.decrypted(), strict=True))
    assert len({item for one in disaster.decrypted() for item in one.items()}) == 2, "one sum for each election"
    until(disaster.is_published, WITHIN_S, "the new history is published")
    disaster.logs("mirror", "fork at height")
    disaster.run(*mirror)
    until(lambda: disaster.mirrored("votes-2.db") == len(disaster.records), WITHIN_S, "the new mirror has all")
    ready = disaster.api.get("/ready").json()
    assert (ready["status"], ready["concerns"]) == ("ready", [])
    disaster.run(stop_nodes[0], ("host-1", "psephos export --data-dir validator --format jsonl --out all.jsonl"))
    rows = map(json.loads, (disaster.folder / "host-1" / "all.jsonl").read_text().splitlines())
    logged = [row for row in rows if row["type"] in ("ballot", "anchor") and row["index"] is not None]
    ids = [row.get("record_id") or str(uuid.UUID(row["batch_id"][2:34])) for row in logged]
    assert sorted(ids) == sorted(disaster.records)
    assert "nothing to do" in disaster.run(("host-1", "psephos rewind validator --yes"))[0]
    with pytest.raises(subprocess.CalledProcessError):
        disaster.run(*restore)  # a repeat of the recovery
    assert (disaster.folder / "host-1" / "validator" / "guard").exists()
