"""Upgrades a running network of the real last release under load, goes back, upgrades again, and changes the rules."""

import json
import re
import secrets
import shutil
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

import httpx
import pytest
from playwright.sync_api import expect, sync_playwright

from chain.secret.ballot import derive_credential
from chain.secret.codes import write_code
from chain.secret.group import multiply_base, point_text
from cluster.network import require
from light.checking.records import election_call
from serving.version import VERSION
from tests.e2e import client_tour
from tests.support.cluster.kept_network import CHOOSE, TREES, done
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, until
from tests.support.cluster.releases import CHECKOUT, WITHIN_S, Release, Services, install_last_release
from tests.support.pages.browser import chromium, launch_chromium
from tests.support.pages.election_pages import COUNTED, SLOW_MS, cast
from tests.support.readers.publishing import KEY

pytestmark = [pytest.mark.upgrade, pytest.mark.timeout(1200)]

CODES, LOAD, RANKED, EARLIER, LATER, LARGE = range(10, 16)
VOTERS_WITH_CODES = 3
SEALED_BYTES, SEALED_AT_ONCE = 4_000, 1_000
LARGE_BLOCK_BYTES = 1 << 20
VALIDATORS = ("validator-1", "validator-2", "validator-3")
# by key's name
SCOPES = {"backend": ("vote", "anchor", "read", "organise"), "secretary": ("organise",), "publisher": ("admin",)}
# No option makes a network with older rules. This one is like a network of 2.0.0 whose validators have not voted yet.
WITH_RULES_2 = "import sys, cluster.creation, psephos.cli; cluster.creation.NEWEST = 2; sys.exit(psephos.cli.main())"


@contextmanager
def callback_receiver(port: int) -> Iterator[list[str]]:
    """Take callbacks meanwhile. Yields the ids of the batches that they call completed."""
    completed: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response_only(204)
            self.end_headers()
            if event["status"] == "completed":
                completed.append(event["batch_id"])

    with HTTPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield completed
        finally:
            server.shutdown()


def say(step: str) -> None:
    print(time.strftime("%X"), step, flush=True)  # noqa: T201


def wait(what: str, condition: Callable[[], object]) -> None:
    """Wait for a condition that asks a process which may still be starting."""

    def holds() -> bool:
        with suppress(httpx.TransportError, sqlite3.OperationalError):
            if condition():
                return True
        time.sleep(0.2)
        return False

    until(holds, WITHIN_S, what)


def roll_of(election: Organiser, voters: int) -> list[dict[str, str]]:
    """The entries of a roll whose codes are `write_code` of 0, 1, …"""
    secrets_ = (derive_credential(election.show()["uuid"], write_code(voter)) for voter in range(voters))
    return [{"credential": point_text(multiply_base(secret))} for secret in secrets_]


class Upgrade:
    """A network with every kind of process, and all that it has acknowledged."""

    def __init__(self, cluster: Cluster, folder: Path, old: Release) -> None:
        self.cluster, self.folder, self.old, self.data = cluster, folder, old, cluster.data_dir
        self.services, self.api = Services(self.data / "logs"), Organiser(cluster, LOAD)
        self.votes = self.anchors = self.rankings = 0
        self.small_elections: dict[int, int] = {}  # the number of ballots in each, by its id
        self.choices_with_codes: list[int] = []  # in the order of their casting, by voters who take turns
        self.delivering: list[int] = []  # those of them that wait for the other registrar
        self.other_anchors = 0  # those that the load has not sent
        self.keys: dict[str, str] = {}  # by name
        self.callback_port = cluster.first_port + 17
        self.gateway_settings = self.data / "gateway" / "gateway.toml"
        self.documents: list[tuple[str, ...]] = []  # the commands that verify them
        self.nodes = dict(zip(VALIDATORS, cluster.rpc_urls, strict=True)) | {"trustee": cluster.rpc_url(16)}

    def begin(self, public_url: str) -> None:
        """Make and start the network with the old release. No secret election is counted without the trustee's node."""
        data, folder, port, where = self.data, self.folder, self.cluster.first_port, ("--data-dir", self.data)
        self.old.run_python("-c", WITH_RULES_2, "init", *self.cluster.up_arguments[1:], "--dev")
        self.configure_gateway()
        joins = "--genesis", data / "genesis.json", "--bootnode", f"http://127.0.0.1:{port + 15}"
        ports = "--rpc-port", port + 16, "--p2p-port", port + 18
        said = self.old.run("trustee", "init", "--folder", data / "trustee", *joins, *ports)
        (folder / "publisher.key").touch(0o600)
        (folder / "publisher.key").write_text("0x" + KEY.secret.hex())
        (folder / "publish.toml").write_text(
            f'endpoints = ["{public_url}"]\nchain_id = 137\ninterval_s = 2\ngateways = ["{self.cluster.gateway_url}"]\n'
            'api_key = "api.key"\n'
        )
        commands: dict[str, tuple[object, ...]] = {
            **{name: (name, "--config", data / name / f"{name}.toml") for name in ("bootnode", "gateway")},
            **{name: ("node", "--config", data / name / "node.toml") for name in self.nodes},
            "mirror": ("mirror", f"sqlite:///{folder}/mirror.db", *where),
            "publisher": ("publish", "--config", folder / "publish.toml", *where),
        }
        for name, words in commands.items():
            self.services.lines[name] = "-m", "psephos", *words
            self.services.start(name, self.old)
        for name in VALIDATORS:
            self.await_work(name, self.old)
        wait("the first key", lambda: "Key 1 is in force" in in_process(self.cluster, "trustees", "list"))
        members = self.cluster.call(1, "poa_status")["address"], *re.findall(r"^  (0x[0-9a-f]{40})$", said, re.M)
        self.old.run("trustees", "propose", *members, *where)
        wait("the trustees' key", lambda: "Key 2 is in force" in in_process(self.cluster, "trustees", "list"))
        wait("the gateway is ready", lambda: self.api.get("/ready?max_level=2").is_success)
        done(self.api.post("/api/elections", election_id=LOAD, **CHOOSE), 201)
        question = CHOOSE | {"type": "rank", "method": "schulze"}
        Organiser(self.cluster, RANKED).create(options=None, questions=[question])
        with_codes = Organiser(self.cluster, CODES).create(credentials="codes", revote=True)
        done(with_codes.post(f"{with_codes.path}/roll", add=roll_of(with_codes, VOTERS_WITH_CODES)))

    def configure_gateway(self) -> None:
        """Allow callbacks, and add API keys as the old release writes them. Requests use the backend's by default."""
        with self.gateway_settings.open("a") as settings:
            settings.write(f'\n[callbacks]\nhosts = ["127.0.0.1:{self.callback_port}"]\n')
        for name, scopes in SCOPES.items():
            options = [*(f"--scope={scope}" for scope in scopes), *["--for=*"] * (name == "backend")]
            self.keys[name] = self.old.run("api-key", name, *options, "--data-dir", self.data).split()[0]
        self.cluster.http.headers["X-API-Key"] = self.keys["backend"]
        (self.folder / "api.key").touch(0o600)
        (self.folder / "api.key").write_text(self.keys["publisher"])

    def as_secretary(self, path: str, body: object = None, wait_s: int = 25) -> httpx.Response:
        headers = {"X-API-Key": self.keys["secretary"], "Prefer": f"wait={wait_s}"}
        method = "GET" if body is None else "POST"
        return self.cluster.http.request(method, self.cluster.gateway_url + path, json=body, headers=headers)

    def acknowledge(self, path: str, **body: Any) -> httpx.Response:
        """Send a record until a gateway answers. It is never sent again, so nothing hides its loss."""
        url, deadline = self.cluster.gateway_url + path, time.monotonic() + WITHIN_S
        while time.monotonic() < deadline:
            with suppress(httpx.TransportError):
                response = self.cluster.http.post(url, json=body, headers={"prefer": "wait=0"})
                if response.status_code != 503:
                    assert response.is_success, response.text
                    return response
            time.sleep(0.2)
        raise AssertionError(f"no gateway takes {body}")

    def vote(self, election: int, number: int, **ballot: Any) -> httpx.Response:
        ids = {"election_id": election, "voter_id": f"voter {number}", "transaction_id": f"t{number}"}
        return self.acknowledge("/api/votes/submit", **ids, **ballot)

    def rank(self) -> httpx.Response:
        """Cast a secret ranked ballot. Two of three put the elm first."""
        self.rankings += 1
        ranks = (2, 3, 1) if self.rankings % 3 else (1, 2, 3)
        return self.vote(RANKED, self.rankings, answers=[dict(zip(TREES, ranks, strict=True))])

    def vote_again(self) -> httpx.Response:
        """Cast a secret ballot with the next code. It replaces that code's last ballot, which had another choice."""
        number = len(self.choices_with_codes)
        turn, voter = divmod(number, VOTERS_WITH_CODES)
        self.choices_with_codes.append((turn + voter // 2) % len(TREES))
        ballot = {"code": write_code(voter), "answers": [self.choices_with_codes[-1:]], "transaction_id": f"c{number}"}
        return self.acknowledge(f"/api/elections/{CODES}/ballot", **ballot)

    @contextmanager
    def load(self) -> Iterator[None]:
        """Send votes and anchors meanwhile, in bursts."""
        stop = threading.Event()

        def send() -> None:
            while not stop.wait(0.4):
                for _ in range(3):
                    for choice in range(len(TREES)):
                        self.vote(LOAD, self.votes, choice=choice)
                        self.votes += 1
                batch = str(UUID(int=self.anchors + 1))
                self.acknowledge("/v1/anchor", batch_id=batch, merkle_root="ab" * 32, product_count=7)
                self.anchors += 1

        with ThreadPoolExecutor(1) as thread:
            sending = thread.submit(send)
            try:
                yield
            finally:
                stop.set()
            sending.result()

    def mirrored(self, query: str, file: str = "mirror.db") -> list[Any]:
        with closing(sqlite3.connect(self.folder / file, timeout=WITHIN_S)) as database:
            return database.execute(query).fetchall()

    def await_work(self, name: str, release: Release) -> None:
        """Wait until a process that was just started does its work."""
        http, height = self.cluster.http, self.cluster.height(2)
        if name in self.nodes:
            wait(f"{name} is ready", lambda: http.get(f"{self.nodes[name]}/ready").is_success)
            told = http.post(self.nodes[name], json={"jsonrpc": "2.0", "id": 1, "method": "web3_clientVersion"}).json()
            assert told["result"].split("/")[1] == (VERSION if release is CHECKOUT else release.name)
        elif name == "gateway":
            votes = self.votes
            wait("the gateway delivers", lambda: self.api.results().get("total", 0) > votes)
        elif name == "mirror":
            wait("the mirror goes on", lambda: self.mirrored(f"SELECT 1 FROM blocks WHERE number > {height}"))
        elif name == "publisher":
            files = self.folder / "publications"
            wait("a new block is published", lambda: any(int(one.stem) > height for one in files.glob("*.json")))
        else:
            wait("the bootnode answers", lambda: http.get(f"{self.cluster.rpc_url(15)}/health").is_success)

    def replace(self, release: Release, *names: str) -> None:
        """Replace processes one at a time, each followed by a ranked ballot and one with a code."""
        for name in names:
            say(f"{name} goes to {release.name}")
            if name == "gateway":
                self.replace_gateway(release)
            else:
                self.services.stop(name)
                self.services.start(name, release)
            self.await_work(name, release)
            self.rank()
            self.vote_again()

    def replace_gateway(self, release: Release) -> None:
        """Hand a journal with pending records to `release`. Two elections also end meanwhile.

        Each of them has a pending ballot. The `close` of one is in the journal, too, and is held: no final block has
        reached its second. The other is closed by a second registrar while no gateway runs, and stays `delivering`
        until `end_delivery`. A third election, the secretary's, has a pending roll call, and a callback waits.
        """
        gateway = require(self.data).of_kind("gateway")[0].address
        closing_here = self.create_small_election(revote=True)
        closing_elsewhere = self.create_small_election(registrars=[gateway, self.other_registrar])
        with_roll = Organiser(self.cluster, self.expect_small_election(1))
        done(self.as_secretary("/api/elections", {"election_id": with_roll.id, "roll": True, **CHOOSE}), 201)
        roll = {"add": [{"voter_id": f"member {number}"} for number in range(10)], "freeze": True}
        batch = str(uuid4())

        def add_records() -> None:
            done(self.as_secretary(f"{with_roll.path}/roll", roll, wait_s=0), 202)
            url = f"http://127.0.0.1:{self.callback_port}/"
            self.acknowledge("/v1/anchor", batch_id=batch, merkle_root="cd" * 32, product_count=7, callback_url=url)
            self.other_anchors += 1
            stopped_s = int(time.time())
            wait("the clock has left the last block behind", lambda: time.time() > stopped_s + 1)
            for election in (closing_here, closing_elsewhere):
                assert done(self.vote(election.id, 1, choice=1), 202)["status"] == "pending"
            assert done(self.acknowledge(f"{closing_here.path}/close"), 202)["status"] == "pending"

        self.stop_with_pending_ballots(add_records)
        self.call_as_other_registrar("close", closing_elsewhere.id)
        self.delivering.append(closing_elsewhere.id)
        with callback_receiver(self.callback_port) as completed:
            self.services.start("gateway", release)
            wait("the waiting callback is made", lambda: batch in completed)
        done(self.as_secretary(f"{with_roll.path}/roll", roll))
        confirm(with_roll, "member 3")
        wait("the pending `close` ends its election", lambda: closing_here.results().get("state") == "closed")
        for id_ in self.delivering:
            wait(f"the gateway has delivered election {id_}", partial(self.awaits_only_other_registrar, id_))
        assert [closing_here.results()["total"], closing_elsewhere.results()["total"]] == [2, 2]

    def expect_small_election(self, ballots: int) -> int:
        """Return an unused id. `check_counts` will expect that many ballots in its election."""
        id_ = LARGE + 1 + len(self.small_elections)
        self.small_elections[id_] = ballots
        return id_

    def create_small_election(self, **settings: Any) -> Organiser:
        """Create an election for two ballots, and cast the first."""
        election = Organiser(self.cluster, self.expect_small_election(2))
        done(election.post("/api/elections", election_id=election.id, **CHOOSE, **settings), 201)
        confirm(election, "ada")
        return election

    @property
    def other_registrar(self) -> str:
        """A development account. It plays a second gateway, which never says that it has delivered."""
        return str(self.cluster.call(1, "eth_accounts")[0]).lower()

    def call_as_other_registrar(self, function: str, *arguments: object) -> None:
        call = election_call(function, *arguments)
        fields = {"from": self.other_registrar, "to": "0x" + call.to.hex(), "data": "0x" + call.data.hex()}
        sent = self.cluster.call(1, "eth_sendTransaction", fields)
        receipt = partial(self.cluster.call, 1, "eth_getTransactionReceipt", sent)
        wait(f"`{function}` is final", receipt)
        assert receipt()["status"] == "0x1"

    def awaits_only_other_registrar(self, id_: int) -> bool:
        results = Organiser(self.cluster, id_).results()
        return results.get("state") == "delivering" and results["waiting_for_gateways"] == [self.other_registrar]

    def end_delivery(self) -> None:
        """The other registrar declares that it has no journal. The gateway must then repeat its `delivered`."""
        self.call_as_other_registrar("markClient", True)
        elections = [Organiser(self.cluster, id_) for id_ in self.delivering]
        wait("no election waits", lambda: all(election.results()["state"] == "closed" for election in elections))

    def change_rules(self) -> None:
        """Vote for version 3 of the rules, while elections of version 2 are open or delivering."""
        say("the validators vote for version 3 of the rules")
        wait("all validators are ready", lambda: in_process(self.cluster, "rules").count("  ready") == 3)
        assert "decided" in in_process(self.cluster, "rules", "propose")
        wait("the rules change", lambda: "version 3 of the rules is in force" in in_process(self.cluster, "rules"))
        self.rank()

    def use_client(self, release: Release) -> None:
        """Hold an election and anchor a batch with the `psephos_client` of `release`."""
        say(f"the client of {release.name} calls the gateway of {self.services.releases['gateway'].name}")
        election = self.expect_small_election(client_tour.BALLOTS)
        release.run_python(
            client_tour.__file__, release.source, self.cluster.gateway_url, election, self.keys["backend"]
        )
        self.other_anchors += 1

    def stop_with_pending_ballots(self, add_records: Callable[[], None]) -> None:
        """Stop the gateway with records that only its journal has. A validator that ran would have them, too."""
        for name in VALIDATORS:
            self.services.stop(name)
        add_records()
        anchors = self.anchors
        assert done(self.rank(), 202)["status"] == "pending"
        assert done(self.vote_again(), 202)["status"] == "pending"
        wait("more records are pending", lambda: self.anchors > anchors + 1)
        self.services.stop("gateway")
        for name in VALIDATORS:
            self.services.start(name, self.services.releases[name])
        for name in VALIDATORS:
            self.await_work(name, self.services.releases[name])

    def keep(self, path: str, *command: str) -> None:
        """Save a document, which `command` must verify at the end."""
        wait(f"{path} is served", lambda: self.api.get(path).status_code == 200)
        (file := self.folder / f"document-{len(self.documents)}").write_bytes(self.api.get(path).content)
        self.documents.append((*command, str(file), "--genesis", str(self.data / "genesis.json")))

    def keep_receipts(self) -> None:
        for query in (f"{LOAD}&choice=1", f"{LOAD}&choice=1&checkpoint=published", RANKED):
            self.keep(f"/api/votes/receipt?transaction_id=t1&election_id={query}", "verify")
        self.keep(f"/v1/anchor/{UUID(int=1)}/receipt", "verify")
        self.keep(f"/api/elections/{EARLIER}/record", "election", "verify")

    def hold(self, id_: int) -> None:
        """Hold a whole secret election."""
        election = Organiser(self.cluster, id_).create()
        self.vote(id_, 0, choice=1)
        assert election.count() == [0, 1, 0]

    def tables(self, file: str = "mirror.db") -> list[list[Any]]:
        names = "mirror", "elections", "options", "ballots", "anchors"
        return [sorted(self.mirrored(f"SELECT * FROM {name}", file), key=repr) for name in names]

    def check_counts(self) -> None:
        """Each acknowledged record counts once, on the chain and in the mirror."""
        totals = {LOAD: self.votes, RANKED: self.rankings, EARLIER: 1, LATER: 1, CODES: VOTERS_WITH_CODES}
        totals |= self.small_elections
        anchors = self.anchors + self.other_anchors
        self.cluster.http.headers["X-API-Key"] = self.keys["publisher"]  # it may close everybody's elections
        for id_, total in totals.items():
            election = Organiser(self.cluster, id_)
            result = election.final()
            assert (result["total"], result["verified"], result["delivery"]) == (total, True, "complete"), result
            self.keep(f"{election.path}/record", "election", "verify")
        assert [row["count"] for row in self.api.results()["results"]] == [self.votes // 3] * 3
        last = self.choices_with_codes[-VOTERS_WITH_CODES:]
        counts = [row["count"] for row in Organiser(self.cluster, CODES).results()["results"]]
        assert counts == [last.count(choice) for choice in range(len(TREES))]
        (question,) = Organiser(self.cluster, RANKED).results()["questions"]
        assert (question["order"], question["invalid_count"]) == ([["elm"], ["ash"], ["birch"]], 0)
        wait("all anchors are final", lambda: self.mirrored("SELECT count(*) FROM anchors") == [(anchors,)])
        self.cluster.verb("mirror", f"sqlite:///{self.folder}/new.db", "--until", "head")
        wait("the upgraded mirror equals a new one", lambda: self.tables() == self.tables("new.db"))
        assert dict(self.mirrored("SELECT CAST(election AS integer), count(*) FROM ballots GROUP BY 1")) == totals
        say(f"{sum(totals.values())} ballots and {anchors} anchors count once")


def test_a_running_network_is_upgraded_and_loses_nothing(cluster: Cluster, tmp_path: Path, public_url: str) -> None:
    old = install_last_release()
    network = Upgrade(cluster, tmp_path, old)
    say(f"starting a network of {old.name}; its logs are in {cluster.data_dir / 'logs'}")
    with closing(network.services):
        network.begin(public_url)
        with network.load():
            network.hold(EARLIER)
            network.rank()
            network.keep_receipts()

            # Helm and compose keep no order, so each release meets the other one's validators.
            readers = "gateway", "mirror", "publisher"
            nodes = "bootnode", *VALIDATORS, "trustee"
            network.replace(CHECKOUT, *readers, *nodes)
            network.use_client(old)
            network.replace(old, *readers, *nodes)  # the whole network goes back
            network.use_client(CHECKOUT)
            network.replace(CHECKOUT, *nodes, *readers)  # in the order of docs/guides/upgrades.md
            network.change_rules()
            network.use_client(old)
            network.end_delivery()
            network.hold(LATER)
        network.check_counts()
        assert [Organiser(cluster, id_).show()["rules_version"] for id_ in (LOAD, RANKED, LATER)] == [2, 2, 3]
        network.keep_receipts()
        assert [name for name, one in network.services.running.items() if one.poll() is not None] == []
    for command in network.documents:
        in_process(None, *command)


@pytest.mark.skipif(chromium() is None, reason="NOT RUN: chromium is not installed (Debian: apt install chromium)")
def test_each_releases_page_works_with_the_others_gateway(cluster: Cluster) -> None:
    """Voters have the page open while its gateway is replaced. Their first request is lost, so each sends a retry."""
    old, where = install_last_release(), ("--data-dir", cluster.data_dir)
    old.run(*cluster.up_arguments, "--detach")
    secret = Organiser(cluster, CODES).create(credentials="codes", revote=True)
    signed = Organiser(cluster, LOAD)
    done(signed.post("/api/elections", election_id=LOAD, credentials="codes", revote=True, kinds="open", **CHOOSE), 201)
    for election in (secret, signed):
        done(election.post(f"{election.path}/roll", add=roll_of(election, 2)))
    with sync_playwright() as playwright, launch_chromium(playwright) as browser:
        for voter, release in enumerate((CHECKOUT, old)):
            say(f"the gateway goes to {release.name}, while the other release's pages are open")
            pages = [browser.new_page() for _ in range(2)]
            for page, election in zip(pages, (secret, signed), strict=True):
                page.goto(f"{cluster.gateway_url}/v/{election.id}#{write_code(voter)}")
                page.get_by_role("radio", name=TREES[voter], exact=True).check()
            release.run("kill", "gateway", *where)
            release.run("start", "gateway", *where)
            for page in pages:
                page.route("**/ballot", lambda route: route.abort(), times=1)
                with page.expect_response("**/ballot", timeout=SLOW_MS) as retry:
                    cast(page)
                assert "ballot-age" in retry.value.request.headers
                expect(page.get_by_text(COUNTED)).to_be_visible(timeout=SLOW_MS)
                page.close()
    for election in (secret, signed):
        assert [row["count"] for row in election.final()["results"]] == [1, 1, 0]


def cast_sealed(network: Upgrade, first: int) -> None:
    """Cast four megabytes of ballots at once, and wait until they count."""
    election, numbers = Organiser(network.cluster, LARGE), range(first, first + SEALED_AT_ONCE)
    texts = {f"v{number}": secrets.token_hex(SEALED_BYTES // 2) for number in numbers}
    votes = [
        {"election_id": LARGE, "voter_id": name, "transaction_id": name, "encrypted_vote": text}
        for name, text in texts.items()
    ]
    summary = network.acknowledge("/api/votes/batch", votes=votes).json()["summary"]
    assert (summary["rejected"], summary["not_taken"]) == (0, 0), summary
    wait("the sealed ballots count", lambda: election.results().get("total") == numbers.stop)


def test_large_blocks_pass_while_the_releases_are_mixed(cluster: Cluster, tmp_path: Path, public_url: str) -> None:
    """Each release must agree on large blocks with the other one alone, and fetch those that it has missed."""
    old = install_last_release()
    network, firsts = Upgrade(cluster, tmp_path, old), count(0, SEALED_AT_ONCE)
    with closing(network.services):
        network.begin(public_url)
        done(network.api.post("/api/elections", election_id=LARGE, kinds="sealed", **CHOOSE), 201)
        with network.load():
            network.replace(CHECKOUT, "validator-1")
            for away, release in (("validator-2", CHECKOUT), ("validator-1", CHECKOUT), ("validator-3", old)):
                say(f"large blocks without {away}, which then catches up as {release.name}")
                began = cluster.height(VALIDATORS.index(away) + 1)
                network.services.stop(away)
                cast_sealed(network, next(firsts))
                network.services.start(away, release)
                network.await_work(away, release)
                wait(f"{away} has caught up", partial(has_block, cluster, away, max(map(cluster.height, (1, 2, 3)))))
                sizes = [size_of(cluster, height) for height in range(began, cluster.height(1) + 1)]
                say(f"the largest block had {max(sizes):,} bytes")
                assert max(sizes) > LARGE_BLOCK_BYTES
                if away == "validator-2":
                    network.replace(CHECKOUT, "gateway", "mirror")
            cast_sealed(network, next(firsts))
        total = next(firsts)
        assert Organiser(cluster, LARGE).final()["total"] == total
        query = f"SELECT count(*) FROM ballots WHERE CAST(election AS integer) = {LARGE}"
        wait("the mirror has them all", lambda: network.mirrored(query) == [(total,)])
        wait("all other votes count", lambda: network.api.results().get("total") == network.votes)


def has_block(cluster: Cluster, validator: str, height: int) -> bool:
    return cluster.height(VALIDATORS.index(validator) + 1) >= height


def size_of(cluster: Cluster, height: int) -> int:
    return int(cluster.call(1, "eth_getBlockByNumber", hex(height), False)["size"], 16)


def confirm(api: Organiser, voter: str) -> None:
    assert done(api.vote(voter_id=voter, transaction_id=voter, choice=1))["status"] == "confirmed"


def save_receipt(api: Organiser, voter: str, file: Path) -> str:
    path = f"/api/votes/receipt?election_id={api.id}&transaction_id={voter}&choice=1"
    wait(f"{voter} gets a receipt", lambda: api.get(path).status_code == 200)
    file.write_bytes(api.get(path).content)
    return str(file)


def timestamp_of(cluster: Cluster, height: int) -> int:
    return int(cluster.call(1, "eth_getBlockByNumber", hex(height), False)["timestamp"], 16)


def lose_blocks(cluster: Cluster, old: Release, api: Organiser, folder: Path) -> int:
    """Lose Bo's ballot, and recover without a recovery point. Returns a time between the two histories."""
    data, where = cluster.data_dir, ("--data-dir", cluster.data_dir)
    old.run(*cluster.up_arguments, "--detach")
    wait("the gateway is ready", lambda: api.get("/ready?max_level=1").is_success)
    done(api.post("/api/elections", election_id=api.id, **CHOOSE), 201)
    confirm(api, "ada")
    old.run("backup", folder / "backup", "--node", data / "validator-1")
    confirm(api, "bo")
    save_receipt(api, "bo", folder / "lost.json")
    old.run("down", *where)
    stopped_s = int(time.time())  # no lost block is later
    for name in VALIDATORS:
        shutil.rmtree(data / name / "chain")
        old.run("restore", folder / "backup", "--node", data / name)
        (data / name / "guard").unlink()
        old.run("guard", "resume", data / name, "--yes")
    wait("the clock has left the lost blocks behind", lambda: time.time() > stopped_s + 1)
    for name in ("bootnode", *VALIDATORS):  # not `up`, which would wait for the gateway to accept the other history
        old.run("start", name, *where)
    wait("the validators sign", lambda: all(cluster.http.get(f"{url}/ready").is_success for url in cluster.rpc_urls))
    old.run("rewind", data / "gateway", "--yes")
    old.run("start", "gateway", *where)
    wait("the lost ballot is delivered again", lambda: api.results().get("total") == 2)
    return stopped_s


def test_an_earlier_loss_gets_its_recovery_point_after_the_upgrade(cluster: Cluster, tmp_path: Path) -> None:
    api, data = Organiser(cluster, LOAD), cluster.data_dir
    lost_until = lose_blocks(cluster, install_last_release(), api, tmp_path)
    lost, genesis = str(tmp_path / "lost.json"), ("--genesis", str(data / "genesis.json"))
    in_process(None, "verify", lost, *genesis)  # without a point, nothing tells it from a true receipt
    first_new = next(height for height in range(cluster.height(1) + 1) if timestamp_of(cluster, height) > lost_until)
    point = "--height", str(first_new - 1), "--timestamp", str(timestamp_of(cluster, first_new))

    say("this checkout takes over the folder, while the processes of the last release still run")
    assert {process["state"] for process in cluster.status().values()} == {"running"}
    cluster.verb("down")
    assert [cluster.height(number) for number in (1, 2, 3)] == [-1, -1, -1]
    cluster.up()
    confirm(api, "cy")

    say("the point is declared; the gateway gets it first, and then the validators, one by one")
    in_process(None, "recovery", *map(str, (data / "genesis.json", *data.glob("*/genesis.json"))), *point, "--yes")
    for name in ("gateway", *VALIDATORS):
        cluster.verb("kill", name)
        cluster.verb("start", name)
        wait("the gateway reaches all validators", lambda: api.get("/ready?max_level=1").is_success)
        confirm(api, f"after {name}")
    assert "lost in a recovery" in in_process(None, "verify", lost, *genesis, code=1)
    for voter in ("ada", "bo", "cy"):
        in_process(None, "verify", save_receipt(api, voter, tmp_path / "true.json"), *genesis)
    result = api.final()
    assert (result["total"], result["verified"]) == (7, True)
    wait("the gateway has no concern", lambda: api.get("/ready").json()["concerns"] == [])
