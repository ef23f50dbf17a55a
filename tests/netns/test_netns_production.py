"""Runs the commands of "Going to production" unchanged, behind firewalls, with real nginx and Prometheus.

It then rotates the API key and replaces a host by their guides, while votes arrive.
"""

import json
import re
import shutil
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest

from psephos_client import Client
from tests.netns.machines import TOOLS, Machines, running_machines
from tests.netns.namespaces import SUBNET
from tests.support.cluster.processes import until
from tests.support.docs.documents import section
from tests.support.docs.manual import script

LACKING = [name for name in TOOLS if not shutil.which(name)]
pytestmark = [
    pytest.mark.netns,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(LACKING), reason=f"NOT RUN: {', '.join(LACKING)} not installed"),
]

WITHIN_S = 180
VOTES_MAX = 10_000
ELECTION = 999  # the page creates it, and casts one vote
VALIDATORS = ("host-1", "host-2", "host-3", "host-4")
GATEWAYS = ("host-5", "host-6")
SECRET = "/srv/psephos/gateway/master.secret"


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    with running_machines(tmp_path) as running:
        yield running
        for file in sorted(tmp_path.glob("*.pid")):
            print(file.stem, running.run(file.stem, "tail -n 12 /run/*.log || true"))  # noqa: T201 - for a failure


def set_firewalls(machines: Machines, hosts: tuple[str, ...], validators: tuple[str, ...]) -> None:
    """Let `hosts` drop every packet that the page's table does not allow, except those of this test."""
    callers = {"the validators": validators, "the gateways": GATEWAYS, "`admin`": ("admin",)}
    rules = ["-i lo", f"-s {SUBNET}.254", "-p tcp ! --syn"]
    for ports, who in re.findall(r"(?m)^\| (\d[\d, ]*) \|.*\| (.*) \|$", section("1. Set up the firewalls")):
        sources = ",".join(callers[who.rpartition(" and ")[2]])
        rules += [f"-p tcp --dport {port} -s {sources}" for port in ports.split(", ")]
    for host in hosts:
        machines.run(
            host, "".join(f"iptables -A INPUT {rule} -j ACCEPT\n" for rule in rules) + "iptables -P INPUT DROP"
        )


def status(machines: Machines, host: str = "admin", code: int = 0) -> Any:
    return json.loads(machines.run(host, "psephos status --json" + " --data-dir network" * (host == "admin"), code))


def findings(machines: Machines, host: str = "admin") -> set[tuple[str, ...]]:
    """The code and the processes of each finding, except those that a busy test machine causes."""
    found = status(machines, host)["findings"]
    return {(one["code"], *one["processes"]) for one in found if not one["code"].startswith("slow-")}


def prometheus_finds(machines: Machines, query: str) -> None:
    line = f"curl -s http://localhost:9090/api/v1/query --data-urlencode 'query={query}' || true"
    until(lambda: '"value"' in machines.run("admin", line), WITHIN_S, f"Prometheus finds {query}")


def wait_until_healthy(machines: Machines, *hosts: str) -> None:
    for host in hosts:
        until(lambda: not findings(machines, host), WITHIN_S, f"status lists nothing on {host}")  # noqa: B023
    prometheus_finds(machines, 'sum(up{job=~"psephos-.*"}) == 8')


class Load:
    """A backend that votes through both proxies, and a watch on the validators."""

    def __init__(self, machines: Machines) -> None:
        self.key = machines.run("admin", "cat api.key").strip()
        self.count = 0
        self.is_over = threading.Event()
        self.validators = set(VALIDATORS)
        self._machines = machines

    def client(self) -> Client:
        urls = [f"https://{self._machines.addresses[host]}" for host in GATEWAYS]
        tls = ssl.create_default_context(cafile=self._machines.folder / "chain.pem")
        return Client(urls[:: -1 if self.count % 2 else 1], api_key=self.key, verify=tls, timeout_s=WITHIN_S)

    def vote(self) -> None:
        while not self.is_over.wait(0.2) and self.count < VOTES_MAX:
            with closing(self.client()) as client:
                client.submit_choice(f"voter-{self.count}", ELECTION, "no", f"vote-{self.count}")
            self.count += 1

    def goes_on(self) -> None:
        wanted = self.count + 3
        until(lambda: self.count >= wanted, WITHIN_S, "more votes are accepted")

    def watch_signers(self) -> None:
        """Fail if fewer than three are ready, in two looks in a row: a single look may span two restarts."""
        signers = set(VALIDATORS)
        with httpx.Client(timeout=30, trust_env=False) as http:
            while not self.is_over.wait(0.2):
                before = len(signers)
                signers &= self.validators
                for host in self.validators:
                    try:
                        told = http.get(f"http://{self._machines.addresses[host]}:8001/ready").json()
                    except httpx.TransportError:
                        told = {"ready": False, "reason": ""}
                    if told["ready"]:
                        signers.add(host)
                    elif not told["reason"].startswith("catching up"):  # a signer may fall two blocks behind
                        signers.discard(host)
                assert max(before, len(signers)) >= 3, f"only {signers} can sign"


def go_live(machines: Machines) -> None:
    set_firewalls(machines, VALIDATORS + GATEWAYS, VALIDATORS)
    printed = machines.run("admin", "".join(script("Going to production")))
    assert '"status":"confirmed"' in printed
    assert "warning" not in printed
    machines.run("admin", f"grep -r -e $(cat api.key) -e $(ssh host-5 cut -c 3- {SECRET}) network", code=1)
    wait_until_healthy(machines, "admin", "host-1")


def rotate_the_key(machines: Machines, load: Load) -> None:
    add, delete = script("Rotating an API key")
    machines.run("admin", add)
    load.goes_on()
    load.key = machines.run("admin", "cat new.key").strip()
    load.goes_on()
    machines.run("admin", delete)
    old = 'curl -s -H "X-API-Key: $(cat api.key)" https://vote-{1,2}.example/api/elections'
    assert machines.run("admin", old).count('"status":401') == 2


def replace_host_1(machines: Machines, load: Load) -> None:
    survivors = VALIDATORS[1:]
    validators = (*survivors, "host-8")
    load.validators = set(validators)
    load.goes_on()
    machines.destroy("host-1")
    load.goes_on()
    lost = {("unreachable", "validator-1"), ("validator-unreachable", "gateway-1", "gateway-2")}
    until(lambda: lost <= findings(machines), WITHIN_S, "status names the dead validator")

    restore, wait, *tell_the_others = script("Replacing a dead host")
    archived = machines.run("admin", "cp backup-*/host-1.tgz . && tar -tf host-1.tgz")
    assert not re.search("guard|peers.json|records.json", archived)
    set_firewalls(machines, ("host-2", "host-3"), validators)
    set_firewalls(machines, ("host-8",), ("host-2", "host-3"))  # at first, the operator forgets host-4
    machines.run("admin", script("2. Install Psephos")[0].replace("1 2 3 4 5 6", "8") + restore)

    def names_the_missing_peer() -> bool:
        told = machines.run("host-8", "curl -s http://127.0.0.1:8001/ready || true")
        return '"reason":"this node cannot reach validator-4 ' in told and "sign guard" in told

    until(names_the_missing_peer, WITHIN_S, "the restored validator says first whom it cannot reach")
    set_firewalls(machines, ("host-4", "host-8"), validators)
    machines.run("admin", wait)
    assert not re.search(r"--above \d", machines.run("host-8", "journalctl --unit psephos-validator"))
    machines.run("admin", "".join(tell_the_others))
    load.goes_on()


def status_follows_the_move(machines: Machines) -> None:
    """With ports that are open to `admin`, its old folder leads to the new host."""
    for host in (*VALIDATORS[1:], "host-8"):
        machines.run(host, "iptables -A INPUT -s admin -j ACCEPT")
    running = [row["url"] for row in status(machines)["processes"] if row["state"] == "running"]
    assert len(running) == 8
    assert {"http://host-8:8001", "http://host-8:30300"} < set(running)


def avoid_the_traps(machines: Machines) -> None:
    machines.run("host-6", f"openssl rand -hex 32 > {SECRET} && systemctl restart psephos-gateway")
    prometheus_finds(machines, 'ALERTS{alertname="PsephosSecretsDiffer",alertstate="firing",secret="master.secret"}')
    assert ("secrets-differ", "gateway-1", "gateway-2") in findings(machines)
    machines.run("admin", "curl -fsS https://vote-2.example/ready")

    machines.run("host-6", r"sed -i '/^\[\[api_keys/,$d' /srv/psephos/gateway/gateway.toml")
    machines.run("host-6", "systemctl restart psephos-gateway")
    log = "journalctl --unit psephos-gateway"
    until(lambda: "but api_keys is empty" in machines.run("host-6", log), WITHIN_S, "it refuses to start")
    query = "https://vote-2.example/api/votes/transaction-status?transaction_id=telltale"
    assert "502 Bad Gateway" in machines.run("admin", f"curl -s -H 'Host: localhost' '{query}'")
    machines.run("host-6", "grep -r telltale /var/log/nginx /run/nginx.log", code=1)


def test_a_network_goes_live_rotates_its_key_and_replaces_a_host(machines: Machines) -> None:
    go_live(machines)
    load = Load(machines)
    with ThreadPoolExecutor() as threads:
        tasks = [threads.submit(load.vote), threads.submit(load.watch_signers)]
        try:
            rotate_the_key(machines, load)
            replace_host_1(machines, load)
        finally:
            load.is_over.set()
            for task in tasks:
                task.result()
    with closing(load.client()) as client:
        client.close_election(ELECTION)  # the old key has created it
        until(lambda: not client.get_election_results(ELECTION)["preliminary"], WITHIN_S, "the result is final")
        result = client.get_election_results(ELECTION)
    assert (result["delivery"], [row["count"] for row in result["results"]]) == ("complete", [1, load.count])
    wait_until_healthy(machines, "admin", "host-5")
    prometheus_finds(machines, "sum(psephos_equivocations_total) == 0")
    status_follows_the_move(machines)
    avoid_the_traps(machines)
