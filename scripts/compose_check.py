"""Tests the Compose network on a Docker engine, in a project of its own on free ports. The image must be built.

All requests use the published ports, as a backend on the host would. tests/repository/test_compose.py checks what the
file shows.
"""

import json
import os
import re
import shutil
import subprocess  # nosec B404 # it runs psephos
import sys
import tarfile
import tempfile
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import Any

import httpx

from chain.errors import CommandError
from chain.fork import Fork, fork_document
from cluster.compose import ComposeProject, docker
from cluster.ports import free_ports
from node.trustee.concerns import HELD_BY_FORK
from scripts import compose_guide
from serving.version import VERSION
from tests.support.cluster.contained_bugs import check_log
from tests.support.cluster.processes import command
from tests.support.cluster.releases import LAST_RELEASE
from tests.support.docs.shell_blocks import blocks_under, paste
from tests.support.docs.witness import witness

ROOT = Path(__file__).resolve().parent.parent
VALIDATORS = ("validator-1", "validator-2", "validator-3")
SERVICES = ("bootnode", *VALIDATORS, "gateway")
EXTRAS = ("observer", "mirror", "publisher")
# In the order of the guide's ports, from 8000 on.
PORTS = ("GATEWAY_PORT", *(f"RPC_PORT_{n}" for n in (1, 2, 3, 4)), "OBSERVER_PORT", "GATEWAY_PORT_2", "BOOTNODE_PORT")
FOUR = ("-f", "docker-compose.yml", "-f", "deploy/compose/four.yml")
MIRROR_MARK = "only-for-the-mirror"  # stands for a password in the database's URL
PROFILES = ("--profile", "observer", "--profile", "mirror", "--profile", "publish")
UP = ("up", "--wait", "--no-build")
LIST_SECRETS = """shopt -s globstar dotglob
for path in /network/**; do if [[ $path = *.key || $path = *.secret || -S $path ]]; then echo "$path"; fi; done"""
WITHIN_S = 90.0
ELECTION = 1  # the demonstration
SECRET_ELECTION = 5152
SECRET_BALLOTS = 3_000  # their record and archive do not fit into a container's /tmp
VOTES_AT_ONCE = 100
HTTP = httpx.Client(timeout=WITHIN_S, trust_env=False, headers={"prefer": "wait=30", "connection": "close"})


def say(text: str) -> None:
    """Print a line of progress."""
    print(f"compose: {text}", flush=True)  # noqa: T201


def until(condition: Callable[[], bool], what: str) -> None:
    """Wait until `condition` returns true, retrying after errors. On timeout, raise an AssertionError naming `what`."""
    deadline = time.monotonic() + WITHIN_S
    while True:
        error: Exception | None = None
        try:
            if condition():
                return
        except (httpx.HTTPError, AssertionError, LookupError, TypeError, ValueError) as raised:
            error = raised
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {WITHIN_S:.0f} s: {what}") from error
        time.sleep(0.25)


def compose(*words: str, given: bytes = b"") -> str:
    """Run `docker compose`, and return its standard output."""
    return docker("compose", *words, given=given).decode().strip()


def compose_fails(*words: str) -> str:
    """Run `docker compose`, which must fail, and return the beginning of its errors."""
    try:
        compose("--progress", "quiet", *words)
    except CommandError as error:
        return str(error)
    raise AssertionError(f"docker compose {' '.join(words)} did not fail")


def psephos(*words: str, code: int = 0) -> str:
    """Run `psephos`, which must exit with `code`. Returns its standard output, or else its errors."""
    done = subprocess.run(  # nosec B603 # no shell
        command(*words), capture_output=True, text=True, timeout=600, check=False
    )
    assert done.returncode == code, f"psephos {' '.join(words)}: {done.stdout}{done.stderr}"
    return done.stdout or done.stderr


class Project(ComposeProject):
    """The running project, with a backend that counts its votes."""

    def __init__(self) -> None:
        super().__init__()
        self.urls = {process.name: process.url for process in self.network()}
        self.votes = 0

    def pause_container(self, service: str) -> None:
        """Run `docker compose pause` just after a health check: during one, it can hang Docker."""
        before = self.inspect(service)["State"]["Health"]["Log"]
        until(lambda: self.inspect(service)["State"]["Health"]["Log"] != before, f"a health check of {service} ends")

        def try_to_pause() -> bool:
            docker("compose", "pause", service, check=False)  # a busy engine can fail to freeze all threads
            return self.state(service) == "paused"

        until(try_to_pause, f"{service} is paused")

    def shell(self, service: str, script: str) -> str:
        """The output of a script in a service's container."""
        return docker("exec", self._container(service), "sh", "-c", script, check=False).decode().strip()

    def call(self, node: str, method: str, *parameters: object) -> Any:
        """The result of one JSON-RPC call."""
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": list(parameters)}
        return HTTP.post(self.urls[node], json=body).json()["result"]

    def get(self, path: str) -> Any:
        """A response of the gateway."""
        return HTTP.get(self.urls["gateway"] + path).raise_for_status().json()

    def vote(self, nodes: tuple[str, ...] = VALIDATORS) -> None:
        """Check that a new vote is confirmed, that all votes so far are counted, and that `nodes` get its block."""
        ballot = {"voter_id": str(uuid.uuid4()), "election_id": ELECTION, "choice": 0}
        response = HTTP.post(f"{self.urls['gateway']}/api/votes/submit", json=ballot).json()
        assert response["status"] == "confirmed", response
        self.votes += 1
        results = self.get(f"/api/votes/results?election_id={ELECTION}")
        assert (results["total"], results["verified"]) == (self.votes, True), results
        block = "eth_getBlockByHash", response["block_hash"], False
        until(lambda: all(self.call(node, *block) for node in nodes), f"{nodes} have the vote's block")


def check_like_make_up(project: Project) -> None:
    """It has the elections, accounts, contracts and warning of `psephos up --evm`, and serves other containers."""

    def titles() -> list[str]:
        return [one["title"] for one in project.get("/api/elections")["elections"]]

    # If the validators are slow to start, the gateway gets ready without them, and creates its elections afterwards.
    until(lambda: titles() == ["Demo", "Secret demo"], "the demonstration elections exist")
    account = project.call("validator-2", "eth_accounts")[0]
    sent = project.call("validator-2", "eth_sendTransaction", {"from": account, "data": "0x60016000f3"})
    until(lambda: bool(project.call("validator-2", "eth_getTransactionReceipt", sent)["contractAddress"]), "a contract")
    assert project.get("/api/trustees")["on_this_computer"]
    assert project.get("/api/network")["started_by"] == "compose"
    for url in (project.urls["gateway"], project.urls["validator-1"]):
        HTTP.get(f"{url}/ready", headers={"host": "host.docker.internal"}).raise_for_status()
    assert project.get("/api/network")["developers"] == {
        "rpc_url": project.urls["validator-1"],
        "kill_command": f"COMPOSE_PROJECT_NAME={compose_guide.PROJECT} docker compose kill validator-2",
    }
    client = (ROOT / "scripts/compose_client.py").read_bytes()
    compose("exec", "-T", "bootnode", "python", "-", "http://blockchain-service:8003", "4242", "3", given=client)


def check_hardening(project: Project) -> None:
    """The containers have read-only files, no privileges, and bounded resources."""
    for service in (*SERVICES, *EXTRAS):
        host = project.inspect(service)["HostConfig"]
        assert min(host["Memory"], host["PidsLimit"]) > 0, f"{service}: the engine ignores its limits"
        told = project.shell(service, "cat /proc/self/status; touch /app/x /etc/x 2>&1; pip 2>&1")
        fields = {name: value.strip() for name, _, value in (line.partition(":") for line in told.splitlines())}
        assert {fields[name] for name in ("CapEff", "CapPrm", "CapBnd")} == {"0" * 16}, f"{service}: {told}"
        assert {*fields["Uid"].split(), *fields["Gid"].split()} == {"10001"}, f"{service}: {told}"
        assert fields["NoNewPrivs"] == "1", f"{service}: {told}"
        assert told.count("Read-only file system") == 2, f"{service}: {told}"
        assert "pip: not found" in told, f"{service}: pip is installed"


def check_secrets(project: Project) -> None:
    """The gateway's key and secret are on a separate volume, no log shows a secret, and the mirror keeps its URL."""
    knowing = [name for name in ("init", *SERVICES, *EXTRAS) if MIRROR_MARK in json.dumps(project.inspect(name))]
    assert knowing == ["mirror"], knowing
    listing = compose("exec", "-T", "gateway", "bash", "-c", LIST_SECRETS).split()
    assert {Path(path).parent.name for path in listing} == {"gateway-secrets"}, listing
    logs = compose("logs", "--no-color")
    for path, service in (
        dict.fromkeys(listing, "gateway") | {f"{name}/node.key": name for name in VALIDATORS}
    ).items():
        mode, secret = project.shell(service, f"stat -c %a {path}; cat {path}").split()
        assert (mode, len(secret)) == ("600", 66), f"{service}: {path}"
        assert secret[2:] not in logs, f"the logs show {path} of {service}"


def check_profiles(project: Project) -> None:
    """The observer follows without signing, and the mirror and the publisher are healthy."""
    project.vote(("observer",))
    assert (
        project.call("observer", "poa_status")["address"] not in project.call("observer", "poa_getValidators")["next"]
    )
    # On a development network, it has a sign guard, so that it can be voted in.
    guard = compose("exec", "-T", "observer", "psephos", "guard", "show", "observer")
    assert "has never signed" in guard, guard
    assert all("Health" in project.inspect(name)["State"] for name in EXTRAS)  # so `up --wait` has waited for that
    compose("rm", "--stop", "--force", *EXTRAS)


def check_monitoring_files(_: Project) -> None:
    """The users of Prometheus and Grafana can read their files. Our image stands in for theirs, so neither runs."""
    for service, count in (("prometheus", 2), ("grafana", 3)):
        compose("build", "--build-arg", f"{service.upper()}_IMAGE=psephos", service)
        user = json.loads(compose("config", "--format", "json", service))["services"][service]["user"]
        image = f"{compose_guide.PROJECT}-{service}"
        found = docker("run", "--rm", "--user", user, "--entrypoint", "grep", image, "-rl", ".", f"/etc/{service}")
        docker("image", "rm", image)
        assert len(found.split()) == count, found


def check_arm64(project: Project) -> None:
    """Containers for arm64 confirm a vote."""
    assert {project.shell(service, "uname -m") for service in SERVICES} == {"aarch64"}
    until(lambda: project.get(f"/api/elections/{ELECTION}")["state"] == "open", "the demonstration is open")
    project.vote()


def check_crash(project: Project) -> None:
    """Docker restarts a validator that has crashed, and `psephos chaos` would notice."""
    assert not project.crash("validator-2")
    project.shell("validator-2", "kill -9 $(cat /proc/1/task/1/children)")  # the child of the container's init
    project.vote()
    until(lambda: "Docker started it again" in project.crash("validator-2"), "the crash is noticed")


def check_pause(project: Project) -> None:
    """A pause holds the process, not its container; and a paused process can be woken, or stopped in good order."""
    name = "validator-2"
    project.signal(name, SIGSTOP)
    assert project.state(name) == "paused"
    assert project.shell(name, "cut -d ' ' -f 3 /proc/$(tr -d ' ' < /proc/1/task/1/children)/stat") == "T"
    project.signal(name, SIGCONT)
    assert project.state(name) == "running"
    project.vote()
    project.signal(name, SIGSTOP)
    project.stop([name], grace_s=WITHIN_S)
    assert project.inspect(name)["State"]["ExitCode"] == 0
    project.start(project.network().named(name))
    assert project.state(name) == "running"
    project.vote()


def check_plan(_: Project) -> None:
    """Ballots are confirmed during a partition and a pause, and none is lost without a quorum: all disks agree."""
    with tempfile.TemporaryDirectory() as out:
        psephos("chaos", "--compose", "--revote", "--plan", str(ROOT / "scripts/compose-plan.toml"), "--out", out)
        history = [json.loads(line) for line in Path(out, "history.jsonl").read_text().splitlines()]
    at_s = {(line["nodes"][0], line["event"]): line["at_s"] for line in history if "fault" in line}
    for outcome, from_s, to_s in (
        ("ok", at_s["validator-1", "begin"], at_s["validator-1", "end"]),
        ("ok", at_s["validator-3", "begin"], at_s["validator-2", "begin"]),
        ("pending", at_s["validator-2", "begin"], at_s["gateway", "end"]),
    ):
        sent = (line for line in history if line.get("kind") == "submit" and line["outcome"] == outcome)
        assert any(from_s < line["started_s"] and line["ended_s"] < to_s for line in sent), (outcome, from_s, to_s)


def check_lost_site(project: Project) -> None:
    """A gateway that is cut off with one validator says `stale`, until the cut is healed."""
    results = f"/api/votes/results?election_id={ELECTION}"
    psephos("partition", "validator-1", "gateway", "--compose")
    assert project.get(results)["stale"]
    psephos("heal", "--compose")
    until(lambda: project.get("/ready")["level"] == 1 and not project.get(results)["stale"], "results are fresh again")


def check_by_hand(project: Project) -> None:
    """A cut holds; `start` revives no other service, and `up` all; the advice is compose's."""
    psephos("partition", "validator-1", "--compose")
    project.vote(VALIDATORS[1:])
    behind, head = (int(project.call(name, "eth_blockNumber"), 16) for name in VALIDATORS[:2])
    assert behind < head, "validator-1 is not cut off"
    project.kill_all(["gateway", "bootnode", "validator-1", "validator-3"])
    project.pause_container("validator-2")
    compose("start", "gateway", "validator-1")
    compose("rm", "--force", "init")  # as `docker container prune` does
    status = json.loads(psephos("status", "--compose", "--json", code=1))
    advised = [told.split("`")[1].removeprefix("docker compose ") for told in status["advice"] if "docker" in told]
    assert advised == ["start bootnode", "unpause validator-2", "start validator-3"], status
    assert status["link_faults"], "the cut has not survived a restart"
    assert "`docker compose start bootnode`" in psephos("start", "bootnode", code=1)
    assert f"--gateway {project.urls['gateway']}" in psephos("election", "list", code=1)
    compose("unpause", "validator-2")
    compose("up", "--detach", "--no-build")
    until(lambda: project.get("/ready?max_level=2")["ready"], "the gateway has a quorum")


def check_down_and_up(project: Project) -> None:
    """The chain survives `docker compose down`, and a cut does not."""
    compose("down")
    compose(*UP)
    assert project.get("/ready?max_level=2")["ready"], "`up --wait` has ended too early"
    project.vote()


def hold_secret_election(url: str, ballots: int) -> list[int]:
    """Create a secret election at a gateway, cast ballots, and wait for its count. Returns the expected counts."""
    path = f"/api/elections/{SECRET_ELECTION}"
    options = ["ash", "birch", "elm", "fir", "oak"]
    with httpx.Client(base_url=url, timeout=WITHIN_S, headers={"prefer": "wait=20"}, trust_env=False) as http:

        def results() -> Any:
            return http.get("/api/votes/results", params={"election_id": SECRET_ELECTION}).json()

        body = {"election_id": SECRET_ELECTION, "title": "Trees", "options": options, "kinds": "secret"}
        http.post("/api/elections", json=body | {"closes_at": int(time.time()) + 86_400}).raise_for_status()
        until(lambda: bool(http.get(path).json()["takes_ballots"]), "the trustees have their key")
        choices = [number % len(options) for number in range(ballots)]
        votes = [{"election_id": SECRET_ELECTION, "voter_id": f"v{n}", "choice": one} for n, one in enumerate(choices)]
        for first in range(0, ballots, VOTES_AT_ONCE):
            response = http.post("/api/votes/batch", json={"votes": votes[first : first + VOTES_AT_ONCE]})
            assert {one["status"] for one in response.json()["results"]} <= {"confirmed", "pending"}, response.text
        http.post(f"{path}/close").raise_for_status()
        until(lambda: results()["counted"] and results()["verified"], "the trustees have counted")
    return [choices.count(option) for option in range(len(options))]


def verify_record(url: str, genesis: str, counts: list[int]) -> None:
    """Fetch the secret election's record and archive, and verify the record against this genesis document."""
    path = f"{url}/api/elections/{SECRET_ELECTION}"
    record, archive = (
        httpx.get(f"{path}/{name}", timeout=300, trust_env=False).raise_for_status().content
        for name in ("record", "archive")
    )
    assert archive in record, "the archive is not the one in the record"
    with tempfile.TemporaryDirectory() as folder:
        (record_file := Path(folder, "record")).write_bytes(record)
        (genesis_file := Path(folder, "genesis.json")).write_text(genesis)
        words = ["election", "verify", str(record_file), "--genesis", str(genesis_file), "--json"]
        verdict = json.loads(psephos(*words))
    found = [option["count"] for option in verdict["questions"][0]["results"]]
    assert (verdict["valid"], verdict["ballots"], found) == (True, sum(counts), counts), verdict
    say(f"the record of {sum(counts)} secret ballots is valid; its archive has {len(archive) / 2**20:.1f} MiB")


def check_large_record(project: Project) -> None:
    """A large election is held and its record served, and no container hits a limit and restarts."""
    until(lambda: project.get("/ready?max_level=1")["ready"], "the network is back")
    before = {service: project.inspect(service)["RestartCount"] for service in SERVICES}
    url = project.urls["gateway"]
    genesis = HTTP.get(f"{url}/genesis.json").text
    assert genesis.strip() == project.shell("validator-1", "cat validator-1/genesis.json")
    verify_record(url, genesis, hold_secret_election(url, SECRET_BALLOTS))
    after = {service: project.inspect(service)["RestartCount"] for service in SERVICES}
    assert after == before, f"restarts: {before} before, {after} now"


def follow_guide(title: str, folder: Path = Path()) -> None:
    """Run a section of docs/guides/compose.md."""
    compose_guide.run_section(title, folder, int(os.environ["PSEPHOS_GATEWAY_PORT"]))


def paste_block(block: str) -> bool:
    """Paste a block into a new terminal, with zsh if that is installed. Returns whether its last command succeeds."""
    shell = "zsh" if shutil.which("zsh") else "bash"
    if shell != "zsh":
        say("NOT RUN in zsh, which is not installed: the block is pasted into bash")
    return paste(block, shell, Path(), os.environ).returncode == 0


def check_tools(project: Project) -> None:
    """The guide's start and faults work without Python; `tools` finds no key, and its report is the user's."""
    follow_guide("Start")
    project.votes += 1
    follow_guide("Breaking it")
    assert Path("reports/dead-proposer/report.html").stat().st_uid == os.getuid()
    as_its_user = "run", "--rm", "-T", "--user", "10001", "--entrypoint", "bash", "tools"
    assert not compose(*as_its_user, "-c", LIST_SECRETS)


def check_fork_alarm(project: Project) -> None:
    """An old alarm holds a validator's trustee, and the guide's commands release it."""

    def is_held() -> bool:
        return HELD_BY_FORK.message in HTTP.get(f"{project.urls['validator-2']}/ready").json()["concerns"]

    alarm = json.dumps({"open": [fork_document(Fork(1, bytes(32), b"\1" * 32))], "accepted": []})
    project.shell("validator-2", f"echo '{alarm}' > validator-2/forks.json")
    compose("restart", "validator-2")
    until(is_held, "the trustee is held")
    follow_guide("Acknowledging a fork")
    assert not is_held()
    project.vote()


def check_lost_volume(project: Project) -> None:
    """The guide restores a validator, and its blocks lose nothing at a wrong moment; four.yml is refused on three."""
    (back_up,), (restore,) = map(blocks_under, ("A backup of a volume", "A lost volume"))
    follow_guide("A backup of a volume")
    (archive,) = Path("backups").glob("*.tar")
    content = archive.read_bytes()
    assert archive.stat().st_mode & 0o777 == 0o600
    assert not paste_block(restore), "the backup's name was not put in"
    assert project.state("validator-2") == "running"

    compose("rm", "--stop", "--force", "validator-2", "init")
    docker("volume", "rm", f"{compose_guide.PROJECT}_validator-2")
    assert not paste_block(back_up), "an empty volume has no backup"
    assert {path: path.read_bytes() for path in Path("backups").glob("*.tar")} == {archive: content}
    follow_guide("A lost volume")
    project.vote()

    project.shell("validator-2", "echo '# edited' >> validator-2/node.toml")
    assert paste_block(compose_guide.filled_in(restore))
    assert project.shell("validator-2", "tail -n 1 validator-2/node.toml") == "# edited"
    assert paste_block(back_up)
    assert archive.read_bytes() == content
    of_secrets = back_up.replace("tar validator-2", "tar init").replace("validator-2", "gateway-secrets")
    assert paste_block(of_secrets.replace("node.key", "master.secret")), "the build of `init` prints into the archive"
    project.vote()

    project.shell("validator-2", "echo >> validator-2/trustee.json; rm validator-2/node.key")
    newer = project.shell("validator-2", "sha256sum validator-2/trustee.json")
    assert paste_block(restore.replace("backups/validator-2-DATE.tar", str(archive)))
    assert newer
    assert project.shell("validator-2", "sha256sum validator-2/trustee.json") == newer
    project.vote()
    assert "but 4 validators and 2 gateways were asked for" in compose_fails(*FOUR, "run", "--rm", "init")


def check_recovery(project: Project) -> None:
    """The manual's recovery from an older backup brings back a vote of the lost blocks, and refuses a repeat."""
    follow_guide("A backup of the chain")
    project.vote()
    (manifest,) = Path("backups").glob("chain-*/backup.json")
    height = json.loads(manifest.read_text())["height"]
    (unedited,) = blocks_under("On one machine, under compose, and with Helm")
    recover = compose_guide.filled_in(unedited)
    assert not paste_block(unedited)
    compose_guide.run_script(recover)
    assert not paste_block(recover)
    assert [point["height"] for point in project.get("/genesis.json")["recoveries"]] == [height]
    guard = json.loads(project.shell("validator-2", "psephos guard show validator-2 --json"))
    assert guard["floor"] == height > 0
    until(lambda: project.get("/ready")["journal_depth"] == 0, "the lost vote is delivered again")
    project.vote()


def for_gateway(heading: str) -> str:
    """The guide's block under this heading, changed for the volume `gateway` as its table says."""
    (block,) = blocks_under(heading)
    return block.replace("validator-2", "gateway").replace("node.key", "gateway.toml")


def lose_pending_votes(project: Project, election: int, back_up: str) -> None:
    """Back the gateway's volume up, lose it with pending votes, and restore it. The result must admit the loss."""
    url = project.urls["gateway"]

    def vote(voter: str, choice: int, wait_s: int) -> int:
        ballot = {"election_id": election, "voter_id": voter, "choice": choice}
        return HTTP.post(f"{url}/api/votes/submit", json=ballot, headers={"prefer": f"wait={wait_s}"}).status_code

    body = {"election_id": election, "title": "Lost", "options": ["a", "b"], "kinds": "open", "delivery_grace_s": 4}
    HTTP.post(f"{url}/api/elections", json=body).raise_for_status()
    assert [vote(voter, 0, wait_s=30) for voter in ("ada", "bo")] == [200, 200]
    assert paste_block(back_up)
    project.kill_all(list(VALIDATORS))  # one that ran on would have the votes, too
    assert [vote(voter, 1, wait_s=0) for voter in ("cy", "di", "ed")] == [202, 202, 202]
    compose("rm", "--stop", "--force", "gateway", "init")
    docker("volume", "rm", f"{compose_guide.PROJECT}_gateway")
    assert paste_block(compose_guide.filled_in(for_gateway("A lost volume")))

    def reports_the_loss() -> bool:
        conditions = project.get("/ready")["conditions"]
        return any(one["code"] == "journal-loss" and str(election) in one["message"] for one in conditions)

    until(reports_the_loss, "the gateway reports `journal-loss`")
    HTTP.post(f"{url}/api/elections/{election}/close").raise_for_status()
    path = f"/api/votes/results?election_id={election}"
    until(lambda: not project.get(path)["preliminary"], "the result is final")
    assert (project.get(path)["delivery"], project.get(path)["total"]) == ("timed-out", 2)


def check_lost_journal(project: Project) -> None:
    """A gateway that is restored by the guide reports its lost votes, also if an older archive holds a journal."""

    def packed_folders() -> set[str]:
        with tarfile.open(max(Path("backups").glob("gateway-[0-9]*.tar"))) as archive:
            return {Path(member.name).name for member in archive if member.isdir()}

    back_up = for_gateway("A backup of a volume")
    lose_pending_votes(project, 6001, back_up)
    assert not packed_folders() & {"journal", "spool", "callbacks"}
    lose_pending_votes(project, 6002, re.sub("--exclude (journal|spool|callbacks) ", "", back_up))  # as in 2.5.3
    assert "journal" in packed_folders()


def check_other_projects(_: Project) -> None:
    """The guide's API key, second cluster, four validators and CI job work."""
    follow_guide("Settings")
    settings, key = Path(".env").read_text(), Path("backend.key").read_text()
    assert paste_block(compose_guide.blocks("sh")["Settings"].partition("vote() {")[0])
    assert (Path(".env").read_text(), Path("backend.key").read_text()) == (settings, key)
    Path(".env").unlink()
    follow_guide("A second cluster")
    compose("down", "--volumes", "--timeout", "0")
    follow_guide("Four validators")
    (backend := Path("../backend")).mkdir()
    (backend / "compose.yaml").write_text(compose_guide.blocks("yaml")["A backend's own compose file"])
    follow_guide("A CI job", backend)


def replace_release(project: Project, folder: Path, version: str) -> None:
    """Start the volumes with the release in `folder`, while a vote is pending. It must count, without any alarm."""
    project.kill_all(list(VALIDATORS))
    ballot = {"voter_id": str(uuid.uuid4()), "election_id": ELECTION, "choice": 0}
    response = HTTP.post(f"{project.urls['gateway']}/api/votes/submit", json=ballot, headers={"prefer": "wait=0"})
    assert response.json()["status"] == "pending", response.text
    project.votes += 1
    os.chdir(folder)
    compose(*PROFILES, *UP)
    for service in (*SERVICES, *EXTRAS):
        assert project.shell(service, "psephos --version") == f"psephos {version}", service
    until(lambda: project.get("/ready")["journal_depth"] == 0, "the pending vote is delivered")
    project.vote((*VALIDATORS, "observer"))
    until(lambda: project.get("/ready?max_level=1")["concerns"] == [], "the gateway has no concern")


def check_upgrade(project: Project) -> None:
    """The last release's volumes start with this one, go back, and are upgraded again; no vote is lost."""
    last = Path.cwd()
    this = last.with_name("psephos")
    assert project.shell("gateway", "psephos --version") == f"psephos {LAST_RELEASE}"
    until(lambda: project.get(f"/api/elections/{ELECTION}")["state"] == "open", "the demonstration is open")
    project.vote()
    replace_release(project, this, VERSION)
    replace_release(project, last, LAST_RELEASE)
    replace_release(project, this, VERSION)
    HTTP.post(f"{project.urls['gateway']}/api/elections/{ELECTION}/close").raise_for_status()
    path = f"/api/votes/results?election_id={ELECTION}"
    until(lambda: project.get(path)["delivery"] == "complete", "the election is complete")
    assert project.get(path)["total"] == project.votes


def prepare(folder: Path) -> None:
    """Work in a clone of the checkout, with a name, ports and settings that disturb nothing of the user's."""
    os.chdir(folder)
    Path("publish.toml").write_text('endpoints = ["http://validator-1:8001"]\nchain_id = 7770\n')
    Path("publish.toml").chmod(0o644)
    Path(".env").write_text(f"PSEPHOS_EVM=1\nPSEPHOS_MIRROR_URL=sqlite:////network/mirror/{MIRROR_MARK}.db\n")
    for name in [name for name in os.environ if name.startswith(("PSEPHOS_", "COMPOSE_"))]:
        if name != "PSEPHOS_COMMAND":  # it names this checkout's command, and is no setting
            del os.environ[name]
    os.environ["COMPOSE_PROJECT_NAME"] = compose_guide.PROJECT
    first_port = free_ports(compose_guide.SECOND_PORTS + len(PORTS))
    os.environ.update({f"PSEPHOS_{name}": str(port) for port, name in enumerate(PORTS, first_port)})


def remove_projects() -> None:
    """Remove the containers and volumes of the check's project, and of those that the guide starts."""
    for suffix in ("", "-second", "-four"):
        name = compose_guide.PROJECT + suffix
        compose(*FOUR, "--project-name", name, *PROFILES, "down", "--volumes", "--remove-orphans", "--timeout", "0")


def run_checks(checks: list[Callable[[Project], None]], *profiles: str) -> None:
    """Start the project, run the checks, and remove all projects. A failed check raises."""
    began_s = time.monotonic()
    remove_projects()  # what a killed run has left
    try:
        compose(*profiles, *UP)
        project = Project()
        for check in checks:
            check(project)
            check_log(compose(*profiles, "logs", "--no-color"))
            say(f"{time.monotonic() - began_s:4.0f} s ✓ {check.__doc__}")
    except Exception:
        say(compose(*profiles, "logs", "--no-color", "--tail", "30"))
        raise
    finally:
        remove_projects()


def main(clone: Path, mode: str) -> None:
    """Run all checks in `clone`, or those of a `mode` of compose-check.sh: "arm64" or "upgrade"."""
    prepare(clone)
    if mode == "arm64":  # an emulated processor is too slow for more than a vote
        run_checks([check_arm64])
    elif mode == "upgrade":
        prepare(clone.with_name("last"))
        run_checks([check_upgrade], *PROFILES)
    else:
        checks: list[Callable[[Project], None]] = [check_like_make_up, check_hardening, check_secrets, check_profiles]
        checks += [check_monitoring_files, check_crash, check_pause, check_by_hand, check_down_and_up, check_tools]
        checks += [check_lost_site, check_fork_alarm]
        checks += [check_lost_volume, check_recovery, check_plan, check_large_record]
        checks += [check_lost_journal, check_other_projects]
        with witness("scripts/compose_check.py"):
            run_checks(checks, *PROFILES)
    say("passed")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
