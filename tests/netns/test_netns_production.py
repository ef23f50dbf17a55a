"""Runs the commands of "Going to production" unchanged, behind firewalls, with real nginx and Prometheus.

One test then rotates the API key and replaces a host by their guides, while votes arrive. The other stops the
proxies during a secret election, and restores the network from its archives onto new disks. A third pastes the
page's blocks at the wrong moments.
"""

import json
import re
import shutil
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from psephos_client import Client
from tests.netns.machines import SHARED, TOOLS, Machines, running_machines
from tests.netns.namespaces import SUBNET
from tests.support.cluster.contained_bugs import check_log
from tests.support.cluster.processes import until
from tests.support.docs.documents import section
from tests.support.docs.manual import commands, script
from tests.support.pages.browser import chromium
from tests.support.pages.election_pages import COUNTED, api_of, links_of, submit, vote

LACKING = [name for name in TOOLS if not shutil.which(name)]
pytestmark = [
    pytest.mark.netns,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(LACKING), reason=f"NOT RUN: {', '.join(LACKING)} not installed"),
]

WITHIN_S = 180
VOTES_MAX = 10_000
ELECTION = 1000
ARCHIVES = "/var/backups/psephos"
BUSY = "Psephos(FinalitySlow|DiskSlow|EventLoopLags|ManyRounds)"  # what a busy test machine may cause
VALIDATORS = ("host-1", "host-2", "host-3", "host-4")
GATEWAYS = ("host-5", "host-6")
SECRET = "/srv/psephos/gateway/master.secret"


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    with running_machines(tmp_path) as running:
        yield running
        for file in sorted(tmp_path.glob("*.pid")):
            print(file.stem, running.run(file.stem, "tail -n 12 /run/*.log || true"))  # noqa: T201 - for a failure
            check_log(running.run(file.stem, "cat /run/*.log || true"))


def set_firewalls(machines: Machines, hosts: tuple[str, ...], validators: tuple[str, ...]) -> None:
    """Let `hosts` drop every packet that the page's table does not allow, except those of this test."""
    callers = {
        "the validators": validators,
        "the gateways": GATEWAYS,
        "the trustees": ("host-7",),
        "`admin`": ("admin",),
    }
    rules = ["-i lo", f"-s {SUBNET}.254", "-p tcp ! --syn"]
    for ports, who in re.findall(r"(?m)^\| (\d[\d, ]*) \|.*\| (.*) \|$", section("1. Set up the firewalls")):
        sources = ",".join(host for name, group in callers.items() if name in who for host in group)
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


def call(machines: Machines, path: str, body: object = None) -> Any:
    """The second gateway's response to the backend."""
    line = f"curl -sS 'https://vote-2.example{path}' -H \"X-API-Key: $(cat api.key)\" -H 'Prefer: wait=60'"
    return json.loads(machines.run("admin", line if body is None else f"{line} --json '{json.dumps(body)}'"))


def wait_until_healthy(machines: Machines, *hosts: str) -> None:
    for host in hosts:
        until(lambda: not findings(machines, host), WITHIN_S, f"status lists nothing on {host}")  # noqa: B023
    prometheus_finds(machines, 'sum(up{job=~"psephos-.*"}) == 14')
    prometheus_finds(machines, "sum(probe_success) == 5 and count(process_start_time_seconds) == 9")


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
    prometheus_finds(machines, "psephos_backup_success_timestamp_seconds")
    prometheus_finds(machines, f'absent(ALERTS{{alertname!~"{BUSY}"}})')
    assert call(machines, "/api/votes/results?election_id=999&final=true")["delivery"] == "complete"


def rotate_the_key(machines: Machines, load: Load) -> None:
    add, delete = script("Rotating an API key")
    machines.run("admin", delete, code=1)  # too early
    machines.run("admin", add.replace("in 5 6", "in 5 9"), code=255)  # it fails half-way
    assert "not for shop" in machines.run("admin", add.replace("name=backend", "name=shop"), code=1)
    assert "going on with the key" in machines.run("admin", add)
    load.goes_on()
    load.key = machines.run("admin", "cat new.key").strip()
    assert "installed already" in machines.run("admin", add, code=1)
    load.goes_on()
    machines.run("admin", delete)
    old = 'curl -s -H "X-API-Key: $(cat api.key)" https://vote-{1,2}.example/api/elections'
    assert machines.run("admin", old).count('"status":401') == 2
    machines.run("admin", "mv new.key api.key")
    machines.run("admin", delete, code=1)  # too late
    assert [machines.run(host, "grep -c ^sha256 /srv/psephos/gateway/gateway.toml") for host in GATEWAYS] == ["1\n"] * 2


def replace_host_1(machines: Machines, load: Load) -> None:
    survivors = VALIDATORS[1:]
    validators = (*survivors, "host-8")
    load.validators = set(validators)
    load.goes_on()
    machines.destroy("host-1")
    load.goes_on()
    lost = {("unreachable", "validator-1"), ("validator-unreachable", "gateway-1", "gateway-2")}
    until(lambda: lost <= findings(machines), WITHIN_S, "status names the dead validator")

    machines.run("admin", "systemctl start psephos-backup", code=1)
    assert "NOT saved: host-1. " in machines.run("admin", "journalctl --unit psephos-backup")

    restore, wait, *tell_the_others = script("Replacing a dead host")
    archived = machines.run("admin", f"tar -tf {ARCHIVES}/validators/host-1.tgz")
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
    assert "host-8 has run its validator" in machines.run("admin", restore, code=1)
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
    call(machines, "/api/elections", {"election_id": ELECTION, "title": "Load", "options": ["yes", "no"]})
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
    assert (result["delivery"], [row["count"] for row in result["results"]]) == ("complete", [0, load.count])
    wait_until_healthy(machines, "admin", "host-5")
    prometheus_finds(machines, "sum(psephos_equivocations_total) == 0")
    prometheus_finds(machines, 'absent(ALERTS{alertname="PsephosProcessRestarts"})')
    status_follows_the_move(machines)
    avoid_the_traps(machines)


# It prints how many of 3,100 idle connections it could open, and whether another address is served meanwhile.
FLOOD = """ulimit -n 4096; /opt/psephos/.venv/bin/python - <<END
import contextlib, os, socket
held = []
with contextlib.suppress(ConnectionRefusedError):
    while len(held) < 3100:
        held.append(socket.create_connection(("host-5", 443)))
print(len(held), flush=True)
os.system("ssh admin curl -sm 30 -o /dev/null -w %{http_code}/%{http_version} https://vote-1.example/ready")
END"""


def flood_a_site(machines: Machines) -> None:
    machines.run("host-5", "iptables -A INPUT -p tcp --dport 443 -j ACCEPT")
    held, other = machines.run("host-8", FLOOD).split()
    assert 2980 <= int(held) <= 3020
    assert other == "200/2"
    machines.run("admin", f"BALANCER={machines.addresses['host-8']}\n{script('A load balancer')[0]}")
    assert machines.run("host-8", FLOOD).split() == ["3100", "200/2"]


@contextmanager
def voters_browser(machines: Machines) -> Iterator[Browser]:
    """A Chromium that knows the machines' names. Its own resolver would read only one address for each."""
    (machines.folder / "host.conf").write_text("multi on\n")
    program = machines.folder / "chromium"
    start = f'mount --bind {machines.folder}/hosts /etc/hosts && exec "$0" "$@" --disable-features=AsyncDns'
    program.write_text(
        f"#!/bin/sh\nexport RESOLV_HOST_CONF={machines.folder}/host.conf\n"
        f"exec unshare --mount sh -c '{start}' {chromium()} \"$@\"\n"
    )
    program.chmod(0o755)
    options = ["--no-sandbox", "--disable-gpu", "--no-proxy-server", "--ignore-certificate-errors"]
    expect.set_options(timeout=1000 * WITHIN_S)
    with (
        sync_playwright() as playwright,
        closing(playwright.chromium.launch(executable_path=program, args=options)) as one,
    ):
        yield one


def visit(browser: Browser, url: str) -> tuple[Page, str]:
    """Open a URL in a new window. Also returns the address of the host that has answered."""
    page = browser.new_page()
    page.set_default_timeout(1000 * WITHIN_S)
    response = page.goto(url)
    assert response is not None
    server = response.server_addr()
    assert server is not None
    return page, server["ipAddress"]


def appoint_trustees(machines: Machines) -> None:
    """Two validators, and a computer that a firewall shuts out at first."""
    machines.run("admin", "scp network/genesis.json host-7:")
    machines.run("host-7", "ln -s /opt/psephos/.venv/bin/psephos /usr/local/bin/; iptables -A INPUT -i eth0 -j DROP")
    printed = machines.run("host-7", "psephos trustee init --genesis genesis.json --bootnode http://host-1:30300")
    machines.run("host-7", "setsid psephos node --config trustee/node.toml &> /run/trustee.log &")

    def status_says(words: str) -> None:
        until(lambda: words in machines.run("host-7", "psephos trustee status || true"), WITHIN_S, words)

    status_says("reaches no validator")
    machines.run("host-7", "iptables -F INPUT")
    status_says("have not voted for this trustee")
    validators = json.loads(machines.run("admin", "cat network/genesis.json"))["validators"]
    members = " ".join([*validators[:2], *re.findall(r"0x\w{40}", printed)])
    (line,) = re.findall(r"`(psephos trustees propose .*)`", section("The ceremony, for three people"))
    for host in VALIDATORS[:3]:
        machines.run(host, "cd /srv/psephos\n" + re.sub("0xADA.*…", members, line))
    status_says("has its share of key 1")


def hold_a_secret_election(machines: Machines, browser: Browser) -> None:
    form, _ = visit(browser, "https://vote-1.example/elections/new")
    expect(form.get_by_text("This network has no trustees")).to_be_visible()
    appoint_trustees(machines)
    form.reload()
    submit(form, "Which tree?", ["ash", "elm"], 5, secret=True, ballots_min=5)
    form.get_by_label("API key").fill(machines.run("admin", "cat api.key").strip())
    form.get_by_role("button", name="Create the election").click()
    links = links_of(form, 5)
    assert links[0].startswith(f"https://{SHARED}/v/")

    open_page, address = visit(browser, links[0])
    assert address == machines.addresses["host-5"]
    expect(open_page.get_by_role("radio", name="elm")).to_be_visible()
    machines.run("host-5", "systemctl stop nginx psephos-gateway")
    for page in (open_page, *(visit(browser, link)[0] for link in links[1:])):
        vote(page, "elm")
        expect(page.get_by_text(COUNTED)).to_be_visible()
    id_ = api_of(links[0]).rpartition("/")[2]
    call(machines, f"/api/elections/{id_}/close", {})
    prometheus_finds(machines, 'count(ALERTS{alertname="PsephosSiteDown",alertstate="firing",route!="dns"}) == 2')
    prometheus_finds(machines, 'absent(ALERTS{alertname="PsephosNobodyCanVote"})')
    assert call(machines, f"/api/elections/{id_}")["state"] == "delivering"
    machines.run("host-5", "systemctl start psephos-gateway")
    result = call(machines, f"/api/votes/results?election_id={id_}&final=true")
    assert (result["delivery"], [row["count"] for row in result["results"]]) == ("complete", [0, 5])


def make_slips_and_find_their_election(machines: Machines) -> None:
    """The firewalls hide the validators from `admin`. A new master secret would stop this election."""
    call(
        machines, "/api/elections", {"election_id": 42, "title": "Slips", "options": ["a", "b"], "credentials": "codes"}
    )
    machines.run("admin", "printf 'Ann\\nBo\\n' > members.csv; scp members.csv api.key host-5:")
    on_admin = "psephos election codes 42 --count 1 --out slips.csv --data-dir network 2>&1"
    assert "election-commands.md#on-production-hosts" in machines.run("admin", on_admin, code=1)
    assert "slips.csv holds 2 slips" in machines.run("host-5", script("On production hosts")[0].replace(" ID ", " 42 "))
    listed = machines.run("admin", script("A leaked master secret")[0])
    assert [line.split()[0] for line in listed.splitlines()] == ["ID", "42"]


# Changes a record in the copy of host-3, and writes the right checksums.
FORGE = f"""tar -xzf {ARCHIVES}/chains/host-3.tgz
/opt/psephos/.venv/bin/python - <<END
from pathlib import Path
from node.storage.leveldb import LevelDB
from psephos.helpers.backups import checksum, read_manifest
folder = Path("backups/latest")
database = LevelDB(folder / "chain")
key, value = next(database.scan(b"z", b"~"))
database.write({{key: value + b"1"}})
database.close()
manifest = read_manifest(folder)
manifest.files = {{path.name: checksum(path.open("rb")) for path in folder.glob("chain/*")}}
(folder / "backup.json").write_text(manifest.model_dump_json())
END
tar -czf {ARCHIVES}/chains/host-3.tgz backups/latest"""


def restore_from_archives_alone(machines: Machines) -> None:
    election = {"election_id": ELECTION, "title": "Restore", "options": ["yes", "no"], "voter_key": "random"}
    ballot = {"election_id": ELECTION, "voter_id": "ada", "choice": "yes", "transaction_id": "first"}
    call(machines, "/api/elections", election)
    for _ in range(2):
        machines.run("admin", "systemctl start psephos-backup")
    machines.run("admin", f"ln -f {ARCHIVES}/chains/host-1.tgz {ARCHIVES}/chain.tgz")  # from before the election
    assert call(machines, "/api/votes/submit", ballot)["status"] == "confirmed"
    machines.run("host-6", "systemctl stop nginx")
    prometheus_finds(machines, 'ALERTS{alertname="PsephosNobodyCanVote",alertstate="firing",severity="critical"}')

    machines.destroy("host-7")
    enabled = {host: machines.run(host, "ls /etc/systemd/system/*.enabled") for host in VALIDATORS + GATEWAYS}
    for host in enabled:
        machines.destroy(host)
        machines.boot(host)
    machines.run("admin", "".join(script("2. Install Psephos")))
    unpack, verify, declare, start = script("When all hosts are lost")
    machines.run("admin", unpack + FORGE)
    assert "✗ records" in machines.run("admin", verify, code=1)
    machines.run("admin", declare, code=1)
    machines.run("admin", start, code=2)
    machines.run("host-1", "systemctl is-active psephos-validator", code=3)
    machines.run("host-1", "grep -A 3 recoveries /srv/psephos/validator/genesis.json | grep height", code=1)
    machines.run("admin", f"rm {ARCHIVES}/chains/host-3.tgz")
    for block in (verify, declare, unpack):  # each in a new shell. The last takes the point back
        machines.run("admin", block)
    machines.run("admin", start, code=2)
    printed = "".join(machines.run("admin", block) for block in (verify, declare, start))
    assert "host-1 has been started" in machines.run("admin", unpack, code=1)
    machines.run("admin", start)
    assert enabled == {host: machines.run(host, "ls /etc/systemd/system/*.enabled") for host in enabled}
    assert "share-missing" not in printed
    manifest = machines.run("admin", f"tar -xzOf {ARCHIVES}/chains/host-2.tgz backups/latest/backup.json")
    height = json.loads(manifest)["height"]
    advice = f"every record that was not confirmed at or below block {height}, in the original order"
    assert advice in printed
    until(lambda: advice in json.dumps(call(machines, "/ready")), WITHIN_S, advice)
    results = f"/api/votes/results?election_id={ELECTION}"
    assert call(machines, results)["total"] == 0
    assert call(machines, "/api/votes/submit", ballot)["status"] == "confirmed"
    assert call(machines, results)["total"] == 1


@pytest.mark.skipif(chromium() is None, reason="NOT RUN: chromium is not installed")
def test_outages_raise_alarms_slips_outlive_a_host_and_archives_restore(machines: Machines) -> None:
    go_live(machines)
    machines.run("host-1", next(line for _, line in commands("On plain hosts") if line.startswith("cp ")))
    machines.run("admin", script("Alerts, backup and proxy")[0])
    machines.run("admin", "".join(script("New files for nginx and Prometheus")))
    machines.run("admin", "for file in prometheus.yml gateway-{1,2}/nginx.conf; do cmp {network,scratch}/$file; done")
    make_slips_and_find_their_election(machines)
    flood_a_site(machines)
    with voters_browser(machines) as browser:
        hold_a_secret_election(machines, browser)
    restore_from_archives_alone(machines)


def paste(machines: Machines, *titles: str) -> str:
    """Type the sections' blocks into a new interactive bash on `admin`, where a failure does not end it."""
    blocks = "".join(block for title in titles for block in script(title))
    return machines.run("admin", f"setsid -w bash --norc -i 2>&1 <<'PASTED' || true\n{blocks}PASTED")


def settings_and_keys(machines: Machines) -> str:
    """The checksums of all machines' files that a repeated block must leave as they are."""
    patterns = "/srv/psephos/*/{*.toml,*.key,*.secret,genesis.json,guard} /etc/nginx/conf.d/* /etc/psephos/*"
    line = f"sha256sum api.key /etc/prometheus/*.yml {patterns} 2> /dev/null || true"
    return "".join(machines.run(host, line) for host in (*VALIDATORS, *GATEWAYS, "host-7", "admin"))


def monitor_beside_other_alerts(machines: Machines) -> None:
    """Step 7 meets an `alerts.yml` that is not ours, and a strict umask. All our rules must load."""
    other = "groups: []\n"
    machines.run("admin", f"printf '{other}' > /etc/prometheus/alerts.yml")
    settings = machines.run("admin", "cat /etc/prometheus/prometheus.yml")
    machines.run("admin", "umask 077\n" + script("7. Start monitoring")[0])
    prometheus_finds(machines, 'sum(up{job=~"psephos-.*"}) == 14')
    groups = json.loads(machines.run("admin", "curl -fsS http://localhost:9090/api/v1/rules"))["data"]["groups"]
    loaded = [rule["name"] for group in groups for rule in group["rules"] if rule["type"] == "alerting"]
    ours = re.findall(r"- alert: (\w+)", machines.run("admin", "cat /opt/psephos/deploy/helm/alerts.yml"))
    assert "PsephosBackupOld" in ours
    assert sorted(loaded) == sorted(ours)
    assert machines.run("admin", "cat /etc/prometheus/{alerts,prometheus}.yml.~1~") == other + settings


def back_up_one_more_host(machines: Machines) -> None:
    """Step 8 is pasted without host-6, and then with it. It must show the kept list, and where to change it."""
    (back_up,) = script("8. Make a backup")
    machines.run("admin", back_up.replace("host-5 host-6", "host-5"))
    printed = machines.run("admin", back_up)
    assert 'GATEWAYS="host-5"\n' in printed
    assert re.search("/etc/psephos/backup.env is kept.*edit that file", printed)
    machines.run("admin", f"test ! -e {ARCHIVES}/gateways/host-6.tgz")
    machines.run("admin", f"sed -i 's/host-5/& host-6/' /etc/psephos/backup.env\n{back_up}")
    machines.run("admin", f"test -s {ARCHIVES}/gateways/host-6.tgz")


def test_blocks_that_are_pasted_again_keep_keys_settings_and_guards(machines: Machines) -> None:
    prepare = ("2. Install Psephos", "3. Make the keys", "4. Write the configuration")
    start = "5. Start the processes"
    finish = ("7. Start monitoring", "8. Make a backup")
    machines.destroy("host-4")
    paste(machines, *prepare)
    machines.run("admin", "test ! -e network && test ! -e api.key")
    machines.boot("host-4")
    paste(machines, *prepare)

    machines.run("host-3", "mkdir /srv/psephos/validator/guard")  # so its copy breaks half-way
    paste(machines, start)
    machines.run("host-3", "cd /srv/psephos/validator; test ! -e node.toml; rmdir guard")
    assert "host-2 has node.toml already" in paste(machines, start)
    assert '"status":"confirmed"' in paste(machines, "6. Check the network")
    monitor_beside_other_alerts(machines)
    back_up_one_more_host(machines)

    machines.run("admin", "".join(script("Rotating an API key")))  # this revokes `api.key`
    (_, make_folder), (_, copy_gateway), (_, make_key), *_ = commands("Adding a gateway")
    machines.run("host-7", make_folder)
    make_key = f"cd /srv/psephos; /opt/psephos/.venv/bin/{make_key}"
    machines.run("host-7", make_key)  # too early
    machines.run("admin", copy_gateway, code=1)
    machines.run("host-7", "rm /srv/psephos/gateway/gateway.key")  # the guide's way to begin again
    machines.run("admin", copy_gateway)
    machines.run("host-7", f"{make_key}; echo '# ours' >> gateway/gateway.toml")
    assert machines.run("host-7", f"cat {SECRET}") == machines.run("host-5", f"cat {SECRET}")
    machines.run("host-5", "echo '# ours' >> /etc/nginx/conf.d/psephos.conf")
    machines.run("admin", "echo '# ours' | tee -a /etc/prometheus/{prometheus,alerts}.yml /etc/psephos/backup.env")
    for host in VALIDATORS:  # so that their guards stand still
        machines.run(host, "systemctl stop psephos-validator; echo >> /srv/psephos/validator/genesis.json")
    machines.run("host-4", "rm /srv/psephos/validator/guard")  # as after a restore
    before = settings_and_keys(machines)

    paste(machines, *prepare, *finish)
    machines.run("admin", copy_gateway, code=1)
    without_starts = script(start)[0].replace("enable --now psephos-validator", "stop psephos-validator")
    assert machines.run("admin", without_starts).count("so nothing is copied") == 8
    assert settings_and_keys(machines) == before
    machines.run("host-5", "systemctl restart psephos-gateway")
    revoked = 'curl -s -H "X-API-Key: $(cat api.key)" https://vote-1.example/api/elections'
    until(lambda: '"status":401' in machines.run("admin", revoked), WITHIN_S, "the revoked key is still refused")
