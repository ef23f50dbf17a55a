"""Follows the guides word for word: several hosts (a folder each), an upgrade, a new key, and a restored backup."""

import json
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from serving.monitoring.conditions import Code, has_code, read_conditions
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import ENVIRONMENT, command, free_ports, until, until_it_succeeds
from tests.support.docs.manual import backup_command, commands, script
from tests.support.harness.system import needs_loopback_addresses

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

ELECTION = 12
VALIDATORS = ("host-1", "host-2", "host-3", "host-4")
GATEWAYS = ("host-5", "host-6")


class Hosts:
    """Simulates hosts and runs processes on them. Each host is a folder with its own loopback address.

    Ports are replaced by free ones: 8001 on host-2 becomes `first_port` + 1 on 127.0.0.2.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.first_port = free_ports(20)
        self.addresses: list[str] = []
        self.key = ""
        self.processes: dict[tuple[str, str], subprocess.Popen[bytes]] = {}
        self.http = httpx.Client(timeout=20, trust_env=False)
        self._voters = 0

    def folder_of(self, host: str) -> Path:
        """Return a simulated host's folder."""
        (self.folder / host).mkdir(exist_ok=True)
        return self.folder / host

    def port(self, usual: int) -> int:
        """Return the port that this test uses instead of `usual`, a port named in the document."""
        return self.first_port + {8000: 0, 8001: 1, 30303: 2, 30300: 3}[usual]

    def for_host(self, text: str, host: str) -> str:
        """Rewrite a command to use the test's ports, and the host's address instead of 127.0.0.1."""
        return self.with_test_ports(text).replace("127.0.0.1:", f"{_address(host)}:")

    def with_test_ports(self, text: str) -> str:
        """Replace the document's hosts and ports in `text` with those of the test."""
        text = re.sub(r"host-(\d)(?=[:\"])", r"127.0.0.\1", text)
        for usual in (8000, 8001, 30303, 30300):
            text = text.replace(f":{usual}", f":{self.port(usual)}")
        return text

    def run(self, host: str, line: str) -> str:
        """Run one command of the document; return its output."""
        words = shlex.split(line)
        if "scp" in words:
            origin, target = re.findall(r"host-\d(?=:)", line)
            for name in re.findall(r"[\w.]+(?=[,}])", line):
                self._copy(self.folder_of(origin) / "gateway" / name, target, "gateway")
            return ""
        if words[0] == "systemctl":
            folder = words[-1].removeprefix("psephos-")
            verb = "node" if folder == "validator" else folder
            return self.stop(host, verb) if words[1] == "stop" else self.start(host, verb, f"{folder}/{verb}.toml")
        if "/opt/psephos" in line:
            return "there is nothing newer"
        if words[0] == "curl":
            until_it_succeeds(shlex.split(self.for_host(line, host)), 120)
            return ""
        line = self.for_host(line, host).replace("/srv/psephos/", "")
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=self.folder_of(host),
            env=ENVIRONMENT,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, f"{host}$ {line}: {done.stdout}{done.stderr}"
        if line.startswith("psephos keys new"):
            self.addresses.append(done.stdout.strip())
        return done.stdout

    def _copy(self, source: Path, host: str, folder: str) -> None:
        """Copy a file to a host. A configuration gets that host's address, and its metrics any free port."""
        (self.folder_of(host) / folder).mkdir(exist_ok=True)
        copy = Path(shutil.copy2(source, self.folder_of(host) / folder))
        if copy.suffix == ".toml":
            text = self.with_test_ports(re.sub(r':970\d"', ':0"', copy.read_text()))
            copy.write_text(re.sub(r'(?m)^bind = "[\d.]+', f'bind = "{_address(host)}', text))

    def go_live(self) -> None:
        """Build the network of "Going to production", without nginx. tests/netns runs that page word for word."""
        members = []
        for host in VALIDATORS + GATEWAYS:
            kind = "gateway" if host in GATEWAYS else "validator"
            for secret in self.folder.glob("host-5/gateway/*.secret"):
                self._copy(secret, host, kind)
            folder = self.folder_of(host) / kind
            self.addresses.append(in_process(None, "keys", "new", f"--folder={folder}", f"--kind={kind}").strip())
            members.append(f"--{kind}={self.addresses[-1]}@{host}")
        (configure,) = script("4. Write the configuration")
        self.run("admin", configure.replace('"${members[@]}"', " ".join(members)))
        self.key = (self.folder / "admin/api.key").read_text().strip()
        network = self.folder / "admin/network"
        layout = json.loads((network / "cluster.json").read_text())
        for process in layout["processes"]:
            for file in (network / process["name"]).iterdir():
                self._copy(file, process["host"], process["kind"])
            self.run(process["host"], f"systemctl start psephos-{process['kind']}")
            process |= {"host": _address(process["host"]), "port": self.port(process["port"])}
        (network / "cluster.json").write_text(json.dumps(layout | {"publicUrls": {}}))
        for host in GATEWAYS:
            self.run(host, "curl -fsS http://127.0.0.1:8000/ready?max_level=1")

    def status_finds(self, codes: set[str], *options: str) -> dict[str, Any]:
        """Wait until `status`, from the folder of `genesis`, has only these findings. Returns its rows by name."""
        told: dict[str, Any] = {}

        def is_settled() -> bool:
            told.update(
                json.loads(self.run("admin", f"psephos status --json --data-dir network {' '.join(options)}; :"))
            )
            return {finding["code"] for finding in told["findings"]} - {"slow-disk", "slow-link"} == codes

        until(is_settled, 90, f"status finds {codes}")
        assert told["has_quorum"]
        return {row["name"]: row for row in told["processes"]}

    def start(self, host: str, verb: str, config: str) -> str:
        """Start a process in the background."""
        log = (self.folder_of(host) / f"{verb}.log").open("ab")
        self.processes[host, verb] = subprocess.Popen(
            command(verb, "--config", config),
            cwd=self.folder_of(host),
            env=ENVIRONMENT,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        log.close()
        return ""

    def stop(self, host: str, verb: str, number: signal.Signals = signal.SIGTERM) -> str:
        """Send a signal to a process, and wait until it exits."""
        process = self.processes.pop((host, verb))
        process.send_signal(number)
        process.wait(30)
        return ""

    def stop_all(self) -> None:
        """Stop all processes that still run."""
        for host, verb in list(self.processes):
            self.stop(host, verb, signal.SIGKILL)
        self.http.close()

    def log(self, host: str, verb: str = "node") -> str:
        """The output of a process."""
        return (self.folder_of(host) / f"{verb}.log").read_text()

    def call(self, host: str, method: str, *parameters: object) -> Any:
        """The result of one JSON-RPC call."""
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": list(parameters)}
        return self.http.post(f"http://{_address(host)}:{self.port(8001)}", json=body).json()["result"]

    def get(self, path: str, host: str = "host-5") -> Any:
        """A gateway's JSON response to a request with the backend's API key."""
        url = f"http://{_address(host)}:{self.port(8000)}{path}"
        return self.http.get(url, headers={"authorization": f"Bearer {self.key}"}).json()

    def post(self, path: str, document: dict[str, object], host: str = "host-5", wait_s: int = 20) -> httpx.Response:
        """Send a request to the gateway, with the backend's API key."""
        headers = {"authorization": f"Bearer {self.key}", "prefer": f"wait={wait_s}"}
        url = f"http://{_address(host)}:{self.port(8000)}{path}"
        return self.http.post(url, json=document, headers=headers, timeout=30)

    def vote(self, host: str = "host-5") -> None:
        """Cast one more voter's ballot, which must become final."""
        self._voters += 1
        ballot = {"election_id": ELECTION, "voter_id": f"voter-{self._voters}", "choice": self._voters % 2}
        response = self.post("/api/votes/submit", ballot, host)
        assert (response.status_code, response.json().get("status")) == (200, "confirmed"), response.text


def _address(host: str) -> str:
    return f"127.0.0.{host[-1]}" if host[-1].isdigit() else "127.0.0.1"


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    one = Hosts(tmp_path)
    yield one
    one.stop_all()


def follow(hosts: Hosts, title: str) -> None:
    """Run every command of a section, in order."""
    lines = commands(title)
    assert len(lines) >= 3, title
    for host, line in lines:
        hosts.run(host, line)


def signs(hosts: Hosts, address: str) -> None:
    """Wait until the validator has proposed a new block that is final on host-1."""
    before = hosts.call("host-1", "poa_status")["height"]

    def proposes() -> bool:
        hosts.vote()
        latest = hosts.call("host-1", "eth_getBlockByNumber", "latest", False)
        return bool(latest["miner"] == address and int(latest["number"], 16) > int(before, 16) + 1)

    until(proposes, 60, f"{address} proposes")


@needs_loopback_addresses
def test_operations_guide_works_on_several_hosts(hosts: Hosts) -> None:
    hosts.go_live()
    election = {"election_id": ELECTION, "title": "Operations", "options": ["a", "b"], "kinds": "open"}
    created = hosts.post("/api/elections", election)
    assert created.is_success, created.text
    hosts.vote()

    follow(hosts, "On plain hosts")
    hosts.vote()
    signs(hosts, hosts.addresses[0])

    old = hosts.addresses[1]
    new_key, copied, *votes, stop, move, swap, start = commands("Rotating a key")
    for host, line in (new_key, copied):
        hosts.run(host, line)
    new = hosts.addresses[-1]
    for host, line in (*votes, stop, move, swap, start):
        hosts.run(host, line.replace("0xOLD", old).replace("0xNEW", new))
    hosts.run(swap[0], f"{swap[1]}; test -e validator/node.key")  # a repeat leaves the new key in its place
    hosts.vote()
    assert new in hosts.call("host-1", "poa_getValidators")["next"]
    assert old not in hosts.call("host-1", "poa_getValidators")["next"]
    signs(hosts, new)
    assert hosts.status_finds(set())["validator-2"]["address"] == new

    follow(hosts, "Backing up the chain")  # its head is sealed by a validator that genesis does not name
    signs(hosts, hosts.addresses[2])

    hosts.stop("host-3", "node", signal.SIGKILL)
    hosts.vote()
    (hosts.folder_of("host-3") / "node.log").unlink()
    hosts.run("host-3", f"{backup_command()} > host-3.tgz && rm -r validator")
    follow(hosts, "Backup and restore")
    signs(hosts, hosts.addresses[2])
    assert "is lost or out of date" in hosts.log("host-3")
    assert "signs above height" in hosts.log("host-3")
    hosts.stop("host-3", "node")
    assert "LOST" not in hosts.run("host-3", "psephos guard show validator")
    roll_back(hosts)
    assert hosts.call("host-1", "poa_getEvidence", "0x0", "latest") == []


def roll_back(hosts: Hosts) -> None:
    """Restart host-3's validator from an old copy of its folder. It must notice that its sign guard is outdated."""
    folder = hosts.folder_of("host-3") / "validator"
    shutil.copytree(folder, hosts.folder_of("host-3") / "backup")
    hosts.run("host-3", "systemctl start psephos-validator")
    signs(hosts, hosts.addresses[2])
    hosts.stop("host-3", "node", signal.SIGKILL)
    folder.rename(hosts.folder_of("host-3") / "gone")
    (hosts.folder_of("host-3") / "backup").rename(folder)
    (hosts.folder_of("host-3") / "node.log").unlink()
    hosts.run("host-3", "systemctl start psephos-validator")
    signs(hosts, hosts.addresses[2])
    assert "is lost or out of date" in hosts.log("host-3"), hosts.log("host-3")


@needs_loopback_addresses
def test_a_whole_network_is_restored(hosts: Hosts) -> None:
    """Three validators come back from an old backup. The newest blocks are only on the one that is started last."""
    hosts.go_live()
    hosts.post("/api/elections", {"election_id": ELECTION, "title": "Restore", "options": ["a", "b"], "kinds": "open"})
    hosts.vote()
    hosts.stop("host-3", "node", signal.SIGKILL)
    backup = shutil.copytree(hosts.folder_of("host-3") / "validator" / "chain", hosts.folder / "backup")
    for _ in range(3):
        hosts.vote()
    head = hosts.call("host-1", "eth_getBlockByNumber", "latest", False)
    hosts.stop("host-2", "node", signal.SIGKILL)
    hosts.stop("host-4", "node", signal.SIGKILL)

    def restore(host: str) -> None:
        folder = hosts.folder_of(host) / "validator"
        (folder / "guard").unlink()
        shutil.rmtree(folder / "chain")
        shutil.copytree(backup, folder / "chain")

    for host in VALIDATORS[1:]:
        restore(host)
        hosts.start(host, "node", "validator/node.toml")
    for host in VALIDATORS:
        says_too_few_sign(hosts, host, is_lost=host != "host-1")

    lines = commands("Restoring a whole network")
    for host, line in lines[:4]:
        hosts.run(host, line)
    for host in VALIDATORS[1:]:
        restore(host)
    (hosts.folder_of("host-1") / "validator" / "guard").unlink()
    for host, line in lines[4:]:
        if (host, line.split()[1]) == ("host-1", "enable"):
            until(lambda: "which may have newer blocks" in hosts.log("host-2"), 60, "host-2 waits for host-1")
        hosts.run(host, line)
    for address in hosts.addresses[:4]:
        signs(hosts, address)
    for host in VALIDATORS:
        assert hosts.call(host, "eth_getBlockByNumber", head["number"], False)["hash"] == head["hash"]
        assert hosts.call(host, "poa_getEvidence", "0x0", "latest") == []


def says_too_few_sign(hosts: Hosts, host: str, *, is_lost: bool) -> None:
    """The log, /ready and the metric of a validator must show that lost guards block the chain."""
    until(lambda: "`psephos guard resume " in hosts.log(host), 60, f"{host} names the command")
    url = f"http://{_address(host)}:{hosts.port(8001)}/ready"

    def refuses() -> bool:
        response = hosts.http.get(url)  # only one: the next may be 200, while another restored validator catches up
        return response.status_code == 503 and "too few validators can sign" in response.json()["reason"]

    until(refuses, 60, f"{url} is 503, and says why")
    metrics = re.findall(r"metrics on (\S+)", hosts.log(host))[-1]
    assert f"psephos_guard_lost {int(is_lost)}" in hosts.http.get(metrics).text


@needs_loopback_addresses
def test_a_gateway_that_has_lost_one_file_keeps_its_pending_votes(hosts: Hosts) -> None:
    """The gateway's error names a page, whose first block must restore the file, and touch nothing else."""
    hosts.go_live()
    election = {"election_id": ELECTION, "title": "Restore", "options": ["a", "b"], "kinds": "open"}
    hosts.post("/api/elections", election).raise_for_status()
    hosts.vote()
    hosts.run("host-5", f"{backup_command()} > host-5.tgz && echo '# newer' >> gateway/gateway.toml")
    for host in VALIDATORS:  # all, so that only the journal has the next votes
        hosts.stop(host, "node", signal.SIGKILL)
    for voter in ("ada", "bo", "cy"):
        ballot: dict[str, object] = {"election_id": ELECTION, "voter_id": voter, "choice": 0}
        assert hosts.post("/api/votes/submit", ballot, wait_s=0).status_code == 202
    hosts.stop("host-5", "gateway", signal.SIGKILL)
    hosts.run("host-5", "rm gateway/master.secret")
    hosts.run("host-5", "systemctl start psephos-gateway")
    until(lambda: "docs/guides/restore-gateway.md" in hosts.log("host-5", "gateway"), 60, "the error names the page")

    for host, line in commands("Restoring a gateway")[:3]:
        hosts.run(host, line)
    for host in VALIDATORS:
        hosts.run(host, "systemctl start psephos-validator")
    hosts.run("host-5", "curl -fsS http://127.0.0.1:8000/ready?max_level=1")
    assert hosts.run("host-5", "tail -n 1 gateway/gateway.toml") == "# newer\n"
    hosts.post(f"/api/elections/{ELECTION}/close", {}).raise_for_status()
    results = f"/api/votes/results?election_id={ELECTION}"
    until(lambda: hosts.get(results)["delivery"] == "complete", 60, "the result is complete")
    assert [row["count"] for row in hosts.get(results)["results"]] == [3, 1]


@needs_loopback_addresses
def test_a_gateway_is_added_and_retired(hosts: Hosts) -> None:
    """Both happen in the middle of an election, and the second while a validator is dead."""

    def is_voted_in() -> bool:
        return not has_code(read_conditions(hosts.get("/ready", "host-7")), Code.NOT_VOTED_IN)

    hosts.go_live()
    election = {"election_id": ELECTION, "title": "Gateways", "options": ["a", "b"], "kinds": "open"}
    hosts.post("/api/elections", election).raise_for_status()
    hosts.vote()
    for host, line in commands("Adding a gateway"):
        if "propose" in line:
            until(lambda: not is_voted_in(), 60, "the new gateway says that it needs the vote")
        hosts.run(host, line.replace("0xNEW", hosts.addresses[-1]))
    until(is_voted_in, 60, "the new gateway has seen the vote")
    hosts.vote("host-7")
    second_vote = {"election_id": ELECTION, "voter_id": "voter-1", "choice": 0}
    assert hosts.post("/api/votes/submit", second_vote, "host-7").status_code == 409, "it has the same master secret"
    assert "not asked" in hosts.status_finds(set())[hosts.addresses[-1]]["health"]
    url = f"http://127.0.0.7:{hosts.port(8000)}"
    assert hosts.status_finds(set(), "--gateway", url)[url]["address"] == hosts.addresses[-1]

    hosts.stop("host-4", "node", signal.SIGKILL)
    look, stop, look_again, *votes = commands("Retiring a gateway")
    hosts.post("/api/elections", election | {"election_id": 13, "voter_key": "random"}, "host-7").raise_for_status()
    assert "1 random keys, of the elections 13" in hosts.run(*look)
    hosts.post("/api/elections/13/close", {}).raise_for_status()
    until(lambda: "holds no pending" in hosts.run(*look), 60, "the gateway has erased the key")
    hosts.run(*stop)
    assert "holds no pending" in hosts.run(*look_again)
    for host, line in votes:
        assert "gives up those votes" in hosts.run(host, line.replace("0xOLD", hosts.addresses[-1]))
    hosts.vote()
    hosts.post(f"/api/elections/{ELECTION}/close", {}).raise_for_status()
    results = f"/api/votes/results?election_id={ELECTION}"
    until(lambda: hosts.get(results)["delivery"] == "complete", 60, "the result does not wait for the retired gateway")
    assert hosts.get(results)["total"] == 3

    assert hosts.status_finds({"unreachable", "validator-unreachable"})["validator-4"]["state"] == "unreachable"
    hosts.stop("host-6", "gateway", signal.SIGKILL)
    keys = " ".join(f"--key ../{host}/validator/node.key" for host in VALIDATORS[:3])
    for kind, address in (("gateways", hosts.addresses[5]), ("validators", hosts.addresses[3])):
        hosts.run("host-1", f"psephos {kind} propose remove {address} --yes --rpc http://127.0.0.1:8001 {keys}")
    assert not {"validator-4", "gateway-2"} & hosts.status_finds(set()).keys()
    hosts.run("admin", f"sed -i.old 's/: {hosts.port(8001)},/: 1,/g' network/cluster.json")  # as behind a firewall
    assert not {"validator-4", "gateway-2"} & hosts.status_finds(set()).keys()


@needs_loopback_addresses
def test_a_leaked_key_is_swapped_and_no_pending_vote_is_lost(hosts: Hosts) -> None:
    hosts.go_live()
    hosts.post("/api/elections", {"election_id": ELECTION, "title": "Leak", "options": ["a", "b"]}).raise_for_status()
    hosts.vote()
    for host in VALIDATORS:
        hosts.stop(host, "node", signal.SIGKILL)
    assert hosts.post("/api/votes/submit", {"election_id": ELECTION, "voter_id": "ada", "choice": 0}).status_code == 202
    new_key, stop, *swap, start = commands("A leaked gateway key")
    hosts.run(*new_key)
    hosts.run(*stop)
    for line in ("systemctl start psephos-validator", "curl -fsS http://127.0.0.1:8001/ready"):
        for host in VALIDATORS:
            hosts.run(host, line)
    hosts.post(f"/api/elections/{ELECTION}/close", {}, "host-6").raise_for_status()
    for host, line in (*swap, start):
        hosts.run(host, line.replace("0xOLD", hosts.addresses[4]).replace("0xNEW", hosts.addresses[-1]))
    results = f"/api/votes/results?election_id={ELECTION}"
    until(lambda: hosts.get(results, "host-6").get("delivery") == "complete", 90, "the new key has delivered")
    assert hosts.get(results, "host-6")["total"] == 2
