"""Whichever of two gateways a backend asks, it hears the truth.

A seed generates requests, outages and restarts. Once all is delivered:
1. each read route gives the same response at both gateways, but for OWN_ROUTES and OWN_FIELDS;
2. that response agrees with the blocks, and the blocks with a model of what was accepted;
3. nothing that was said on the way has turned out false;
4. no attempt of a call of `psephos-client` that was `Refused` counts.

A seed fixes the requests, but not their timing. So a failure prints all that was asked and answered.
"""
# ruff: noqa: T201

import itertools
import random
import time
import uuid
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import pytest

from chain.contracts.elections import storage
from chain.election.question import marks_of
from gateway.api.operations import Operation
from gateway.elections.contents import voter_key
from light.checking.identifiers import batch_text
from light.checking.records import Ballot
from light.reading.contents import read_anchored, read_cast
from light.reading.definitions import ProvenElection
from psephos_client import OutcomeUnknown, Refused, calls
from psephos_client.pool import Gateway, NoResponse, Pool, Response, Send, SendAlone, Share
from tests.support.chain.meeting import Meeting
from tests.support.gateway.network import OPERATIONS, Network, until
from tests.support.gateway.two_gateways import WITHIN_S, Site, two_sites

OWN_ROUTES = {
    "/api/admin/validators/health": "its own links to the validators",
    "/api/votes/verify-blockchain/{job_id}": "a job runs at the gateway that began it",
    "/api/live": "a stream of what happens from now on",
    "/health": "its own health",
}
NEVER_FOUND = {  # routes of which only the refusals are compared
    "/api/elections/{election_id}/voters/{credential}": "these elections have no roll",
    "/api/elections/{election_id}/ballots": "none of them ranks or scores",
}
OWN_FIELDS = {
    "request_id": "each request has another",
    "refused": "only the gateway that accepted an attempt knows of it",
    **dict.fromkeys(("created_at", "updated_at", "retry_count"), "only the gateway that delivered an anchor knows"),
    "checks.merkle_root": "without `?merkle_root`, it compares with the root that this gateway was given, if any",
    **dict.fromkeys(("seconds_to_final", "completed_per_minute"), "they measure its own deliveries"),
    "/v1/anchors/stats.timestamp": "the time of the request",
    **{
        f"/api/votes/verify-blockchain.{name}": "a job runs at the gateway that began it"
        for name in ("job_id", "progress_url", "started_at", "validators", "whole_chain")
    },
    "/api/network.validators": "its own links to the validators",
}

PLAIN, REVOTE, SECRET = 1, 2, 3
ELECTIONS: dict[int, dict[str, Any]] = {
    PLAIN: {"kinds": "open", "blank": True},
    REVOTE: {"kinds": "open", "revote": True},
    SECRET: {"kinds": "secret"},
}
ROOTS = ("aa" * 32, "bb" * 32)
SHARED_ID = "taken-by-several"


class Vote(NamedTuple):
    election_id: int
    voter_id: str
    choice: int
    transaction_id: str | None


class AnchorRequest(NamedTuple):
    batch_id: str
    merkle_root: str
    product_count: int


class Said(NamedTuple):
    """A gateway's response to a request, or to a question about it. `was_open`: no close had been asked for before."""

    site: str
    verb: str
    request: Any
    status: int
    body: dict[str, Any]
    was_open: bool

    @property
    def is_accepted(self) -> bool:
        return self.verb in ("vote", "anchor") and self.status in (200, 202)


class Logged(NamedTuple):
    """A ballot in a block."""

    ballot: Ballot
    place: dict[str, Any]  # as responses show it


class Backend:
    """Takes generated steps at two gateways, and writes down what they say."""

    def __init__(self, sites: tuple[Site, Site], chance: random.Random) -> None:
        self._sites, self._chance = sites, chance
        self._serial = itertools.count()
        self.said: list[Said] = []
        self.votes: list[Vote] = []
        self.anchors: list[AnchorRequest] = []
        self.closed: set[int] = set()
        self.refused: list[Vote | AnchorRequest] = []  # the client's calls that ended so

    async def run(self, steps: int) -> None:
        weights: dict[Callable[[Site], Awaitable[None]], int] = {
            self.vote: 5,
            self.retry_vote: 5,
            self.contradict_vote: 5,
            self.ask_for_vote: 3,
            self.anchor: 2,
            self.repeat_or_contradict_anchor: 5,
            self.ask_for_anchor: 3,
            self.change_links: 4,
            self.stop: 3,
            self.call_client: 8,
        }
        closing_at = dict(
            zip(self._chance.sample(range(steps // 2, steps), 2), self._chance.sample([*ELECTIONS], 2), strict=True)
        )
        for number in range(steps):
            site = self._chance.choice(self._sites)
            (step,) = self._chance.choices(list(weights), list(weights.values()))
            if not site.is_up:
                print(site.name, "starts")
                await site.start()
            if number in closing_at:
                await self.close(site, closing_at[number])
            await step(site)

    def _note(self, site: Site, verb: str, request: Any, response: httpx.Response) -> None:
        was_open = not isinstance(request, Vote) or request.election_id not in self.closed
        self.said.append(Said(site.name, verb, request, response.status_code, response.json(), was_open))
        print(site.name, verb, request, response.status_code, response.text)
        assert response.status_code in (200, 202, 404, 409, 503)

    def _wait(self, site: Site) -> str:
        """Half of the callers wait for the outcome, if it can come."""
        is_patient = self._chance.random() < 0.5
        return "wait=2" if is_patient and all(proxy.alive for proxy in site.proxies) else "wait=0"

    def _transaction_id(self, election: int) -> str | None:
        new = f"vote-{next(self._serial)}"
        return self._chance.choice([new, new, new, SHARED_ID, new if election == REVOTE else None])

    async def _send(self, site: Site, vote: Vote) -> None:
        self.votes.append(vote)
        body = {name: value for name, value in vote._asdict().items() if value is not None}
        self._note(site, "vote", vote, await site.api.post("/api/votes/submit", body, Prefer=self._wait(site)))

    async def vote(self, site: Site) -> None:
        election, voter = self._chance.choice([*ELECTIONS]), f"voter-{next(self._serial)}"
        await self._send(site, Vote(election, voter, self._chance.randrange(2), self._transaction_id(election)))

    async def retry_vote(self, site: Site) -> None:
        if self.votes:
            await self._send(site, self._chance.choice(self.votes[-4:]))

    async def contradict_vote(self, site: Site) -> None:
        if self.votes:
            vote = self._chance.choice(self.votes[-4:])
            transaction_id = self._chance.choice([vote.transaction_id, self._transaction_id(vote.election_id)])
            await self._send(site, vote._replace(choice=1 - vote.choice, transaction_id=transaction_id))

    async def ask_for_vote(self, site: Site) -> None:
        if named := [vote for vote in self.votes if vote.transaction_id]:
            await self.status_of(site, self._chance.choice(named))

    async def status_of(self, site: Site, vote: Vote) -> None:
        query = {"election_id": vote.election_id, "transaction_id": vote.transaction_id}
        self._note(site, "status", vote, await site.api.get("/api/votes/transaction-status", **query))

    async def _post(self, site: Site, anchor: AnchorRequest) -> None:
        self.anchors.append(anchor)
        self._note(site, "anchor", anchor, await site.api.post("/v1/anchor", anchor._asdict()))

    async def anchor(self, site: Site) -> None:
        await self._post(site, AnchorRequest(str(uuid.UUID(int=self._chance.getrandbits(128))), ROOTS[0], 1))

    async def repeat_or_contradict_anchor(self, site: Site) -> None:
        if self.anchors:
            anchor = self._chance.choice(self.anchors[-3:])
            others = [anchor._replace(merkle_root=root) for root in ROOTS] + [anchor._replace(product_count=2)]
            await self._post(site, self._chance.choice(others))

    async def ask_for_anchor(self, site: Site) -> None:
        if self.anchors:
            anchor = self._chance.choice(self.anchors)
            path = self._chance.choice(["/v1/anchor/{}", "/v1/verify/{}"]).format(anchor.batch_id)
            self._note(site, "show", anchor, await site.api.get(path))

    async def close(self, site: Site, election: int) -> None:
        self.closed.add(election)
        path = f"/api/elections/{election}/close"
        self._note(site, "close", election, await site.api.post(path, Prefer=self._wait(site)))

    async def change_links(self, site: Site) -> None:
        count = self._chance.choice([0, 0, 1, 3, 3])
        print(site.name, "reaches", count)
        if count == 3:
            await site.catch_up()
        else:
            site.reach(count)

    async def stop(self, site: Site) -> None:
        how = self._chance.choice([site.stop, site.kill, site.forget])
        print(site.name, how.__name__)
        await how()

    async def call_client(self, site: Site) -> None:
        """Send a new, known or contradicting record by the client's rules. Its clock leaves time for a few attempts."""
        chance, now_s = self._chance, 0.0
        sites = {Gateway(one.name): one for one in sorted(self._sites, key=lambda one: one is not site)}
        pool, wait = Pool(list(sites), 5, lambda: now_s, chance.random), chance.random() < 0.5
        name = f"client-{next(self._serial)}"
        known: list[Vote | AnchorRequest] = [*self.votes[-2:], *self.anchors[-1:]]
        record = chance.choice([Vote(chance.choice([*ELECTIONS]), name, 0, name), *known])
        steps: Any
        if isinstance(record, AnchorRequest):
            self.anchors.append(record := record._replace(merkle_root=chance.choice(ROOTS)))
            steps = calls.anchor(pool, *record, wait=wait)
        else:
            name = chance.choice([name, record.transaction_id or name])
            self.votes.append(record := record._replace(choice=chance.randrange(2), transaction_id=name))
            steps = calls.submit_choice(pool, record.voter_id, record.election_id, record.choice, name, wait=wait)
        result: object = None
        try:
            while True:
                step = steps.send(result)
                if isinstance(step, Share):  # this client has only one caller
                    result = SendAlone(may_be_kept=False)
                    continue
                result = await self._attempt(sites[step.gateway], step, record) if isinstance(step, Send) else None
                now_s += 1 if isinstance(step, Send) else step.seconds
        except (StopIteration, OutcomeUnknown, Refused) as end:
            print("client", record, repr(end))
            if isinstance(end, Refused):
                self.refused.append(record)

    async def _attempt(self, site: Site, step: Send, record: Vote | AnchorRequest) -> Response | NoResponse:
        """Make one attempt of the client. Its response may be lost, and a rival may reach the other gateway first."""
        if not site.is_up:
            return NoResponse("down", was_sent=False)
        if step.request.method == "GET":
            url = httpx.URL(step.request.path)
            response = await site.api.get(url.path, **url.params)
            return Response(response.status_code, response.content)
        response = await site.api.post(step.request.path, step.request.body, Prefer=self._wait(site))
        self._note(site, "vote" if isinstance(record, Vote) else "anchor", record, response)
        if self._chance.random() < 0.6:
            return Response(response.status_code, response.content)
        (other,) = (one for one in self._sites if one is not site)
        if other.is_up and isinstance(record, Vote):
            await self._send(other, record._replace(choice=1 - record.choice))
        return NoResponse("lost", was_sent=True)


class Blocks:
    """The ballots and anchors in the node's own blocks. `site` lends its keys, and the elections' definitions."""

    def __init__(self, network: Network, site: Site) -> None:
        self._elections = site.gateway.elections
        self.logs: dict[int, list[Logged]] = {id_: [] for id_ in ELECTIONS}
        self.anchors: dict[str, AnchorRequest] = {}
        self.transactions: list[str] = []
        chain = network.node.chain
        self.height = chain.head.number
        for block in filter(None, map(chain.block, range(1, self.height + 1))):
            for transaction, receipt in zip(block.transactions, chain.receipts(block.header.number) or (), strict=True):
                self.transactions.append("0x" + transaction.hash.hex())
                for one in read_anchored(receipt):
                    batch = batch_text(one.batch_id)
                    self.anchors[batch] = AnchorRequest(batch, one.merkle_root.hex(), one.leaf_count)
                cast = read_cast(transaction, receipt, block.header.timestamp)
                for index, ballot in cast.accepted() if cast else ():
                    place = {
                        "record_id": "0x" + ballot.record_id.hex(),
                        "ballot_index": index,
                        "block_number": block.header.number,
                        "transaction_hash": self.transactions[-1],
                    }
                    self.logs[ballot.election].append(Logged(ballot, place))

    def _election(self, id_: int) -> ProvenElection:
        election = self._elections.known(id_)
        assert election is not None
        return election

    def of_voter(self, vote: Vote) -> list[Logged]:
        key = voter_key(self._elections.key(vote.election_id), self._election(vote.election_id).paper, vote.voter_id)
        return [one for one in self.logs[vote.election_id] if one.ballot.nullifier == key]

    def with_id(self, vote: Vote) -> Logged | None:
        """The ballot that has this vote's transaction id, whoever has cast it."""
        if vote.transaction_id is None:
            return None
        record_id = self._elections.key(vote.election_id).record_id(vote.transaction_id)
        return next((one for one in self.logs[vote.election_id] if one.ballot.record_id == record_id), None)

    def choice_of(self, logged: Logged) -> int | None:
        """None if it is encrypted."""
        questions = self._election(logged.ballot.election).definition.questions
        return next((one for one in (0, 1) if marks_of(questions, [bytes([one])]) == logged.ballot.content), None)

    def stands_for(self, vote: Vote) -> Logged | None:
        """The logged ballot that this vote is, or is a retry of."""
        for one in self.of_voter(vote):
            if vote.election_id == PLAIN:
                if self.choice_of(one) == vote.choice:
                    return one
            elif vote.transaction_id is None or one == self.with_id(vote):
                return one
        return None


# -- 1. both gateways give the same responses


def urls_of(operation: Operation, values: dict[str, list[Any]]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Paths and queries for a route: all values of its required parameters, and with them those of each other one."""
    required = [one for one in operation.parameters if one.required]
    extras: list[dict[str, Any]] = [{}]
    for optional in (one for one in operation.parameters if not one.required):
        extras += [{optional.name: value} for value in values.get(optional.name, ())]
    for chosen in itertools.product(*(values.get(one.name, [one.example]) for one in required)):
        given = {one.name: value for one, value in zip(required, chosen, strict=True)}
        query = {name: value for name, value in given.items() if f"{{{name}}}" not in operation.path}
        for extra in extras:
            yield operation.path.format(**given), query | extra


def shared_part(value: Any, parent: str) -> Any:
    """A response without OWN_FIELDS."""
    if isinstance(value, list):
        return [shared_part(item, parent) for item in value]
    if not isinstance(value, dict):
        return value
    shared = [name for name in value if name not in OWN_FIELDS and f"{parent}.{name}" not in OWN_FIELDS]
    return {name: shared_part(value[name], name) for name in shared}


async def compare(sites: tuple[Site, Site], method: str, path: str, fields: dict[str, Any]) -> tuple[int, Any]:
    """Ask both gateways, with `fields` as the query or the body. Returns the status, and what the responses share."""
    responses = []
    for site in sites:
        if method == "GET":
            response = await site.api.get(path, **fields)
        else:
            response = await site.api.post(path, fields, Prefer="wait=30")
        assert response.status_code < 500, (site.name, path, fields, response.text)
        is_json = "json" in response.headers["content-type"]
        content = response.content.replace(response.url.netloc, b"")  # the curl lines of /docs name the gateway
        responses.append((response.status_code, shared_part(response.json(), path) if is_json else content))
    assert responses[0] == responses[1], (path, fields)
    return responses[0]


async def same_response(sites: tuple[Site, Site], path: str, **query: Any) -> Any:
    return (await compare(sites, "GET", path, query))[1]


async def check_all_routes(sites: tuple[Site, Site], backend: Backend, blocks: Blocks) -> None:
    """Ids that are not on the chain are left to `check_status`: only their own gateway knows what became of them."""
    batches, transactions = sorted({one.batch_id for one in backend.anchors}), blocks.transactions[-4:]
    values: dict[str, list[Any]] = {
        "election_id": [*ELECTIONS],
        "record_id": [log[0].place["record_id"] for log in blocks.logs.values() if log],
        "batch_id": batches,
        "merkle_root": [*ROOTS],
        "status": ["pending", "processing", "completed", "failed"],
        "limit": [2],
        "log": ["anchors", *ELECTIONS],
        "address": [site.address for site in sites],
        "q": [*ELECTIONS, *batches, *transactions],
        **dict.fromkeys(("tx_id", "hash"), transactions),
        **{name: [blocks.height] for name in ("height", "block")},
        **{name: [0] for name in ("index", "from")},
    }
    bodies: dict[str, list[dict[str, Any]]] = {
        "/api/votes/verify-blockchain": [{"election_id": id_} for id_ in ELECTIONS],
        "/v1/verify/proof": [
            {"batch_id": batch, "leaf_hash": root, "index": 0, "tree_size": 1, "proof": []}
            for batch, root in itertools.product(batches, ROOTS)
        ],
    }
    reads = [one for one in OPERATIONS if one.method == "GET" or one.need == "read"]
    assert OWN_ROUTES.keys() <= {one.path for one in reads}
    never_found = set()
    for operation in (one for one in reads if one.path not in OWN_ROUTES):
        if operation.method == "GET":
            requests = list(urls_of(operation, values))
        else:
            requests = [(operation.path, body) for body in bodies[operation.path]]
        if 200 not in [(await compare(sites, operation.method, *request))[0] for request in requests]:
            never_found.add(operation.path)
    assert never_found <= NEVER_FOUND.keys(), "two equal refusals say little of a route"


# -- 2. the responses agree with the blocks, and these with the model


async def check_elections(sites: tuple[Site, Site], backend: Backend, blocks: Blocks) -> None:
    for id_, log in blocks.logs.items():
        last = {one.ballot.nullifier: one for one in log}
        assert id_ == REVOTE or len(last) == len(log), "a voter is counted twice"
        results = await same_response(sites, "/api/votes/results", election_id=id_)
        assert (results["total"], results["pending"], results["waiting_for_gateways"]) == (len(last), 0, [])
        if id_ != SECRET:
            counts = Counter(map(blocks.choice_of, last.values()))
            assert [one["count"] for one in results["results"]] == [counts[0], counts[1]]
        for one in log:
            names = [{"record_id": one.place["record_id"]}]
            names += [
                {"transaction_id": vote.transaction_id} for vote in set(backend.votes) if blocks.with_id(vote) == one
            ]
            for name in names[:2]:
                status = await same_response(sites, "/api/votes/transaction-status", election_id=id_, **name)
                assert status | one.place | {"status": "confirmed"} == status
                assert status.get("superseded", False) == (one is not last[one.ballot.nullifier])
                assert "record" in await same_response(sites, "/api/votes/receipt", election_id=id_, **name)


async def check_anchors(sites: tuple[Site, Site], backend: Backend, blocks: Blocks) -> None:
    listed = (await same_response(sites, "/v1/anchors", limit=100))["anchors"]
    assert [anchor_in(one) for one in listed] == list(blocks.anchors.values())[::-1]
    stats = await same_response(sites, "/v1/anchors/stats")
    assert stats["completed"] == stats["total"] == len(blocks.anchors)
    for anchor in set(backend.anchors):
        stands = blocks.anchors[anchor.batch_id]
        verdict = await same_response(sites, f"/v1/verify/{anchor.batch_id}", merkle_root=anchor.merkle_root)
        assert (anchor_in(verdict), verdict["valid"]) == (stands, anchor.merkle_root == stands.merkle_root)


def anchor_in(response: dict[str, Any]) -> AnchorRequest:
    return AnchorRequest(*(response[name] for name in AnchorRequest._fields))


def check_model(backend: Backend, blocks: Blocks) -> None:
    """Only what was accepted is on the chain, and nothing that was accepted in time is lost."""
    accepted = [one for one in backend.said if one.is_accepted]
    anchors = {one.request for one in accepted if one.verb == "anchor"}
    assert set(blocks.anchors.values()) <= anchors
    assert blocks.anchors.keys() == {one.batch_id for one in anchors}
    votes = [one for one in accepted if one.verb == "vote"]
    explained = [blocks.stands_for(one.request) for one in votes]
    for logged in itertools.chain(*blocks.logs.values()):
        assert logged in explained, "no gateway has accepted this ballot"
    for one in votes:
        vote = one.request
        if one.was_open and vote.transaction_id != SHARED_ID:
            assert blocks.of_voter(vote), f"the voter has no ballot: {one}"


# -- 3. nothing that was said has turned out false


def is_at(shown: dict[str, Any], logged: Logged | None) -> bool:
    return logged is not None and shown | logged.place == shown


def check_vote(said: Said, blocks: Blocks) -> None:
    vote, body, detail = said.request, said.body, said.body.get("detail", "")
    standing = blocks.stands_for(vote)
    if said.status == 200 and body["ballot_index"] is None:
        assert body["superseded"], "only a ballot that a later one has overtaken is in no log"
    elif said.status == 200:
        assert is_at(body, standing)
    elif said.status == 409 and body["final"]:
        if body["code"] == "already-cast":
            (first,) = blocks.of_voter(vote)
            assert "standing" not in body or is_at(body["standing"], first)
            assert "different" not in detail or blocks.choice_of(first) == 1 - vote.choice
        elif body["code"] == "record-id-taken":
            assert standing is None or standing != blocks.with_id(vote)
        else:
            assert standing is None, "it was refused for good, and counts"


def check_status(said: Said, backend: Backend, blocks: Blocks) -> None:
    vote, body = said.request, said.body
    if body["status"] == "confirmed" and body["ballot_index"] is not None:
        assert is_at(body, blocks.logs[vote.election_id][body["ballot_index"]])
    elif body["status"] == "rejected" and not any(hint in body["reason"] for hint in ("another gateway", "again")):
        sent = {one.request for one in backend.said if one.verb == "vote" and one.site == said.site}
        named = [
            one for one in sent if (one.election_id, one.transaction_id) == (vote.election_id, vote.transaction_id)
        ]
        assert any(blocks.stands_for(one) is None for one in named), "each vote with this id counts"


def check_anchor(said: Said, blocks: Blocks) -> None:
    body, stands = said.body, blocks.anchors.get(said.request.batch_id)
    if said.status == 409 and body["final"]:
        assert stands not in (None, said.request)
    elif body["status"] == "completed":
        assert stands == (said.request if said.verb == "anchor" else anchor_in(body))
        assert body.get("valid", True)
        assert "background" not in body.get("message", "")
    else:
        assert body["status"] != "failed"
        assert not body.get("valid")


def check_what_was_said(backend: Backend, blocks: Blocks) -> None:
    for said in backend.said:
        try:
            if said.verb == "vote":
                check_vote(said, blocks)
            elif said.verb == "status":
                check_status(said, backend, blocks)
            elif said.verb in ("anchor", "show"):
                check_anchor(said, blocks)
        except AssertionError as error:
            error.add_note(f"This has turned out false: {said}")
            raise


# -- 4. what the client has called refused does not count


def check_refused(backend: Backend, blocks: Blocks) -> None:
    for record in backend.refused:
        if isinstance(record, Vote):
            logged = blocks.with_id(record)
            assert logged is None or logged != blocks.stands_for(record), f"{record} was refused, and counts"
        else:
            assert blocks.anchors[record.batch_id] != record, f"{record} was refused, and stands"


async def deliver_all(network: Network, sites: tuple[Site, Site], backend: Backend) -> None:
    """End all faults, wait until the chain has everything, and then keep it still."""
    for site in sites:
        if not site.is_up:
            await site.start()
        await site.catch_up()
    chain = network.node.chain
    closed = [one.request for one in backend.said if one.verb == "close" and one.status in (200, 202)]

    def all_are_closed() -> bool:
        return all(storage.read_awaited_end(chain.state(), id_, chain.head.timestamp) is None for id_ in closed)

    await until(all_are_closed, "both gateways have said `delivered`", WITHIN_S)
    for site in sites:
        await site.catch_up()
    network.mining = False
    for site in sites:
        assert await site.gateway.follower.wait_for(chain.head.number, WITHIN_S)


@pytest.fixture(autouse=True)
def _overdue_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each gateway times the trustees by itself. Without that wait, `waiting_for` depends on the chain alone."""
    monkeypatch.setattr("gateway.elections.overdue.OVERDUE_S", float("-inf"))


async def play(folder: Path, seed: int, steps: int) -> None:
    print("seed", seed)
    async with two_sites(folder) as (network, first, second):
        sites = first, second
        Meeting(network.node).make_key()
        await first.start()
        closes_at = int(time.time()) + 86_400
        for id_, fields in ELECTIONS.items():
            body = {"election_id": id_, "title": "t", "options": ["a", "b"], "closes_at": closes_at, **fields}
            assert (await first.api.post("/api/elections", body, Prefer="wait=30")).status_code == 201
        backend = Backend(sites, random.Random(seed))
        await backend.run(steps)
        await deliver_all(network, sites, backend)
        for site, vote in itertools.product(sites, dict.fromkeys(backend.votes)):
            if vote.transaction_id is not None:
                await backend.status_of(site, vote)
        blocks = Blocks(network, first)
        await check_elections(sites, backend, blocks)
        await check_anchors(sites, backend, blocks)
        await check_all_routes(sites, backend, blocks)
        check_model(backend, blocks)
        check_what_was_said(backend, blocks)
        check_refused(backend, blocks)


async def start_with_an_election(first: Site, second: Site) -> None:
    await first.start()
    await second.start()
    body = {"election_id": 1, "title": "t", "options": ["a", "b"], "kinds": "open"}
    assert (await first.api.post("/api/elections", body, Prefer="wait=30")).status_code == 201
    await second.catch_up()


async def status_and_receipt(site: Site, **name: str) -> tuple[dict[str, Any], httpx.Response]:
    status = await site.api.get("/api/votes/transaction-status", election_id=1, **name)
    return status.json(), await site.api.get("/api/votes/receipt", election_id=1, **name)


@pytest.mark.slow
async def test_the_id_of_a_copy_yields_to_the_ballot_that_has_it_on_the_chain(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, first, second):
        await start_with_an_election(first, second)
        original = (await first.api.vote("ann", 0, transaction_id="own")).json()
        await first.api.vote("ann", 0, transaction_id="shared")
        status, receipt = await status_and_receipt(first, transaction_id="shared")
        assert (status["record_id"], receipt.json()["log"]["index"]) == (original["record_id"], 0)

        other = (await second.api.vote("bob", 1, transaction_id="shared")).json()
        await first.catch_up()

        async def check_the_other_is_shown() -> None:
            for name in ({"record_id": other["record_id"]}, {"transaction_id": "shared"}):
                status, receipt = await status_and_receipt(first, **name)
                assert (status["record_id"], receipt.json()["log"]["index"]) == (other["record_id"], 1)

        await check_the_other_is_shown()
        network.mining = False
        await first.api.post("/api/votes/submit", {"election_id": 1, "voter_id": "cy", "choice": 0}, Prefer="wait=0")
        await until(lambda: first.gateway.health.level() == 3, "the stall", WITHIN_S)
        await check_the_other_is_shown()
        await first.cut_off()
        _, kept = await status_and_receipt(first, transaction_id="shared")
        assert kept.json()["log"]["index"] == 1, "the other ballot is a proven fact by now"
        first.gateway.chain.facts.shrink_to(0)
        assert (await status_and_receipt(first, transaction_id="shared"))[1].status_code == 503


@pytest.mark.slow
async def test_the_copy_of_a_refused_ballot_does_not_pass_for_another_ballot(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (_, first, second):
        await start_with_an_election(first, second)
        await first.api.vote("zed", 0)
        await first.cut_off()
        for voter, transaction_id in (("ann", "own"), ("ann", "shared"), ("cy", "taken"), ("cy", "again")):
            assert (await first.api.vote(voter, 0, transaction_id=transaction_id)).json()["status"] == "pending"
        for voter, transaction_id in (("ann", "shared"), ("dan", "taken")):
            assert (await second.api.vote(voter, 1, transaction_id=transaction_id)).json()["status"] == "confirmed"
        await first.catch_up()
        assert "refused" in (await status_and_receipt(first, transaction_id="shared"))[0]
        status, receipt = await status_and_receipt(first, transaction_id="again")
        assert (status["status"], receipt.status_code) == ("rejected", 404)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_two_gateways_tell_the_same_truth(tmp_path: Path, seed: int) -> None:
    await play(tmp_path, seed, steps=100)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3, 23))
async def test_two_gateways_tell_the_same_truth_after_many_more_steps(tmp_path: Path, seed: int) -> None:
    await play(tmp_path, seed, steps=200)
