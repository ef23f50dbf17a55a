"""Another party's API key tries to learn or change how an organiser's voters have voted.

Each attack has a control: the same request succeeds with a key that acts for the organiser.
"""

import logging
import re
from typing import Any

import httpx
import pytest

from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text
from gateway.access import hash_api_key, warn_of_keys_without_list
from gateway.api.operations import Operation
from gateway.config import PUBLIC, ApiKeyConfig, ElectionsConfig, PagesConfig
from tests.support.chain.meeting import Meeting
from tests.support.gateway.fixtures import *  # noqa: F403  # pytest finds fixtures by their names in this module
from tests.support.gateway.meetings import MEETING
from tests.support.gateway.network import OPERATIONS, Caller, Network, until
from tests.support.node.lone_node import BOB, GATEWAY_KEY

STATUS = "/api/votes/transaction-status"
RECEIPT = "/api/votes/receipt"
ELECTION = {"election_id": 1, "title": "Trees", "options": ["ash", "elm"], "closes_at": MEETING["closes_at"]}
VOTE = {"election_id": 1, "voter_id": "ann-the-voter", "transaction_id": "her-own-id", "choice": 1}
REFUSED = (403, "not-organiser")


def entry(name: str, organisers: list[str] | None, scopes: str = "vote organise anchor read") -> ApiKeyConfig:
    """The entry of an API key whose secret is its name."""
    fields = {"name": name, "sha256": hash_api_key(name), "scopes": scopes.split(), "organisers": organisers}
    return ApiKeyConfig.model_validate(fields)


ENTITLED = (
    entry("club", []),
    entry("app", ["club"]),
    entry("all", ["*"]),
    entry("old", None),
    entry("root", [], "admin"),
)
KEYS = (*ENTITLED, entry("rival", ["rival", "Club"]))


async def post(api: Caller, name: str, path: str, body: object = None, wait_s: float = 20) -> httpx.Response:
    return await api.post(path, body, Authorization=f"Bearer {name}", Prefer=f"wait={wait_s}")


async def get(api: Caller, name: str, path: str, **query: object) -> httpx.Response:
    return await api.get(path, headers={"X-API-Key": name}, **query)


async def hold_election(api: Caller, vote: dict[str, Any] = VOTE, **fields: object) -> dict[str, Any]:
    """Let the club create its election and cast one vote. Returns that vote's response."""
    created = await post(api, "club", "/api/elections", ELECTION | fields)
    assert created.status_code == 201, created.text
    cast = await post(api, "club", "/api/votes/submit", vote)
    assert cast.status_code == 200, cast.text
    return dict(cast.json())


def verdict(response: httpx.Response) -> tuple[int, str | None]:
    return response.status_code, response.json().get("code")


NAMES_VOTERS = {
    "POST /api/votes/submit": VOTE,
    "POST /api/votes/batch": {"votes": [VOTE]},
    "POST /api/elections/{election_id}/credential": {"voter_id": VOTE["voter_id"]},
    f"GET {STATUS}": None,
    f"GET {RECEIPT}": None,
}
CHANGES = [f"POST /api/elections/{{election_id}}/{name}" for name in ("roll", "extend", "close", "cancel")]
FOR_ADMINS = ["POST /api/publications", "GET /api/admin/validators/health", "POST /api/admin/validators/refresh-status"]
SEARCH = "GET /api/search"
WITH_CODE = "POST /api/elections/{election_id}/ballot"
NAMES_NOBODY = [
    *("POST /api/elections", "GET /api/elections", "GET /api/elections/{election_id}", "GET /api/trustees"),
    *(f"GET /api/elections/{{election_id}}/{part}" for part in ("record", "archive", "ballots", "board", "voters")),
    *("GET /api/elections/{election_id}/voters/{credential}", "GET /api/votes/results"),
    *("POST /api/votes/verify-blockchain", "GET /api/votes/verify-blockchain/{job_id}"),
    *(f"GET /log/{{log}}/{part}" for part in ("head", "block", "leaves", "proof/inclusion", "proof/consistency")),
    *("POST /v1/anchor", "GET /v1/anchor/{batch_id}", "POST /v1/anchor/{anchor_id}/retry", "GET /v1/anchors"),
    *("GET /v1/anchor/{batch_id}/receipt", "GET /v1/anchors/stats", "POST /v1/merkle/build", "POST /v1/verify/proof"),
    *("GET /v1/verify/{batch_id}", "GET /v1/verify/transaction/{tx_id}", "GET /api/publications"),
    *("GET /api/blocks", "GET /api/blocks/{block}", "GET /api/transactions/{hash}", "GET /api/addresses/{address}"),
    *("GET /api/traces/{height}", "GET /api/network", "GET /api/live"),
    *("GET /health", "GET /ready", "GET /genesis.json", "GET /openapi.json", "GET /docs"),
]
ROUTES = {f"{one.method} {one.path}": one for one in OPERATIONS}


async def call(api: Caller, name: str, one: Operation, body: object = None) -> httpx.Response:
    """Call a route with the club's election and ids wherever they fit, and otherwise with its examples."""
    known = {"election_id": 1, "log": 1} | dict.fromkeys(("transaction_id", "q", "tx_id"), VOTE["transaction_id"])
    given = {it.name: known.get(it.name, it.example) for it in one.parameters if it.required or it.name in known}
    path = re.sub(r"\{(\w+)\}", lambda found: str(given.pop(found[1])), one.path)
    if one.method == "GET":
        return await get(api, name, path, **given)
    return await post(api, name, path, body or one.body_example)


def test_every_route_is_classified() -> None:
    """A new route belongs into one of these lists. If it takes a voter's id, it must call `admit_to_election`."""
    assert sorted(ROUTES) == sorted([*NAMES_VOTERS, *CHANGES, *FOR_ADMINS, SEARCH, WITH_CODE, *NAMES_NOBODY])
    for route in NAMES_NOBODY:
        one = ROUTES[route]
        inputs = str([it.name for it in one.parameters]) + str(one.body and one.body.model_json_schema())
        assert not re.search("'(voter_id|transaction_id)'", inputs), route


@pytest.mark.slow
async def test_no_route_serves_the_key_of_another_organiser(network: Network) -> None:
    Meeting(network.node).make_key()
    async with network.gateway(api_keys=KEYS) as (_, api):
        cast = await hold_election(api, kinds="secret", revote=True)
        for route, one in ROUTES.items():
            response = await call(api, "rival", one, NAMES_VOTERS.get(route))
            assert cast["record_id"] not in response.text, route
            is_refused = '"code":"not-organiser"' in response.text
            assert is_refused == (route in NAMES_VOTERS or route in CHANGES), route
            assert ('"code":"scope-missing"' in response.text) == (route in FOR_ADMINS), route
        assert (await call(api, "rival", ROUTES[SEARCH])).json() == {"found": []}
        for key in ENTITLED:
            for route, body in NAMES_VOTERS.items():
                response = await call(api, key.name, ROUTES[route], body)
                assert (response.status_code, "not-organiser" in response.text) == (200, False), (key.name, route)
            assert cast["transaction_hash"] in (await call(api, key.name, ROUTES[SEARCH])).text
        for route in CHANGES:
            assert verdict(await call(api, "app", ROUTES[route])) == REFUSED, "a list gives no right to change"

        other_choice = VOTE | {"choice": 0, "transaction_id": "new"}
        for name, is_replaced in (("rival", False), ("app", True)):
            await post(api, name, "/api/votes/submit", other_choice)
            assert ("superseded" in (await call(api, "club", ROUTES[f"GET {STATUS}"])).json()) == is_replaced


@pytest.mark.slow
async def test_a_refusal_tells_nothing_of_the_voter(
    network: Network, fast_lane: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway(api_keys=KEYS) as (_, api):
        await hold_election(api)
        assert fast_lane == [VOTE["voter_id"]], "the fast lane takes a limited key's votes"
        await post(api, "rival", "/api/elections", ELECTION | {"election_id": 2})
        guesses = [VOTE, VOTE | {"choice": 0}, VOTE | {"voter_id": "nobody", "transaction_id": None}]
        for _ in ("while voting is open", "after the close"):
            singles = [(await post(api, "rival", "/api/votes/submit", vote)).json() for vote in guesses]
            assert len({str(one | {"request_id": ""}) for one in singles}) == 1
            assert (singles[0]["status"], singles[0]["code"]) == REFUSED
            assert "--for" in singles[0]["detail"]
            batch = await post(api, "rival", "/api/votes/batch", {"votes": [VOTE | {"election_id": 2}, *guesses]})
            own, *rows = batch.json()["results"]
            assert own["status"] == "confirmed"
            assert {(row["status"], row["code"]) for row in rows} == {("rejected", "not-organiser")}
            assert not any({"final", "standing", "ballot_index"} & set(one) for one in (*singles, *rows))
            await post(api, "club", "/api/elections/1/close")
        control = await post(api, "old", "/api/votes/batch", {"votes": guesses[1:2]})
        assert control.json()["results"][0]["standing"]["ballot_index"] == 0
        assert "'old'" not in (await api.get("/ready")).text
    assert caplog.text.count("refused the API key 'rival'") == 1
    assert caplog.text.count("every organiser: 'old'.") == 1
    assert str(VOTE["voter_id"]) not in caplog.text


@pytest.mark.slow
async def test_for_other_keys_a_hash_is_never_a_transaction_id(network: Network) -> None:
    hashed = "0x" + "5a" * 32
    async with network.gateway(api_keys=KEYS) as (_, home), network.gateway("b", key=BOB, api_keys=KEYS) as (_, away):
        cast = await hold_election(home, VOTE | {"transaction_id": hashed})
        for api in (home, away, away):  # from memory, from the chain, and from the cache of facts
            for parameter in ("transaction_id", "record_id"):
                guess: dict[str, Any] = {"election_id": 1, parameter: hashed}
                assert (await get(api, "rival", STATUS, **guess)).json()["status"] == "unknown"
                assert (await get(api, "rival", RECEIPT, **guess)).status_code == 404
                assert (await get(api, "app", STATUS, **guess)).json()["status"] == "confirmed"
                for public in ("transaction_hash", "record_id"):
                    guess[parameter] = cast[public]
                    assert (await get(api, "rival", STATUS, **guess)).json()["status"] == "confirmed"
                assert (await get(api, "rival", RECEIPT, **guess)).json()["record"] is None
                assert (await get(api, "rival", RECEIPT, choice=1, **guess)).status_code == 409
            assert not (await get(api, "rival", "/api/search", q=hashed)).json()["found"]
            assert (await get(api, "app", "/api/search", q=hashed)).json()["found"]
            assert (await get(api, "rival", "/api/search", q=cast["record_id"])).json()["found"]


@pytest.mark.slow
@pytest.mark.parametrize("auto_create", [False, True])
async def test_a_twin_of_an_election_gives_no_right_in_an_outage(network: Network, auto_create: bool) -> None:
    fields = {"revote": True, "registrars": ["0x" + key.address.hex() for key in (GATEWAY_KEY, BOB)]}
    async with network.gateway(api_keys=KEYS) as (_, api):
        await hold_election(api, VOTE, **fields)
        network.kill_all()
        late = VOTE | {"voter_id": "bo", "transaction_id": "his"}
        assert (await post(api, "app", "/api/votes/submit", late, 0)).status_code == 202, "this gateway has read it"
    elections = ElectionsConfig(auto_create=auto_create)
    async with network.gateway("cut off", key=BOB, api_keys=KEYS, elections=elections) as (gateway, api):
        other_choice = VOTE | {"choice": 0, "transaction_id": "new"}
        assert (await post(api, "rival", "/api/votes/submit", other_choice, 0)).status_code == 503
        assert (await post(api, "rival", "/api/elections", ELECTION | fields, 0)).status_code == 202
        for route in (*NAMES_VOTERS, *CHANGES):
            assert (await call(api, "rival", ROUTES[route], NAMES_VOTERS.get(route))).status_code == 503, route
        assert gateway.outbox.pending_count == 1
        assert (await post(api, "old", "/api/votes/submit", other_choice, 0)).status_code == 202, "the control"
        assert (await get(api, "rival", STATUS, election_id=1, transaction_id="new")).status_code == 503
        network.revive_all()
        await until(lambda: not gateway.outbox.pending_count, "the journal is delivered", 30)
        assert verdict(await post(api, "rival", "/api/votes/submit", other_choice)) == REFUSED


@pytest.mark.slow
async def test_a_limited_key_waits_for_its_own_creation(network: Network) -> None:
    async with network.gateway(api_keys=KEYS, elections=ElectionsConfig()) as (gateway, api):
        assert (await post(api, "club", "/api/votes/submit", VOTE)).status_code == 404
        assert (await call(api, "club", ROUTES[f"GET {STATUS}"])).json()["status"] == "unknown"
        assert (await call(api, "club", ROUTES[f"GET {RECEIPT}"])).status_code == 404
        network.mining = False
        assert (await post(api, "club", "/api/elections", ELECTION, 0)).status_code == 202
        for route, body in NAMES_VOTERS.items():
            assert (await call(api, "club", ROUTES[route], body)).status_code == 503, route
        network.mining = True
        await until(lambda: gateway.elections.known(1), "the election is read", 30)
        assert (await post(api, "club", "/api/votes/submit", VOTE)).status_code == 200


@pytest.mark.slow
async def test_no_list_limits_codes_public_reads_or_elections_without_an_organiser(network: Network) -> None:
    pages = PagesConfig(public=(*PUBLIC, STATUS))
    async with network.gateway(api_keys=KEYS, pages=pages) as (gateway, api):
        await post(api, "club", "/api/elections", ELECTION | {"credentials": "codes"})
        code = write_code(17)
        uuid = (await gateway.elections.require(1)).definition.uuid
        voter = {"credential": point_text(public_credential(uuid, code))}
        await post(api, "club", "/api/elections/1/roll", {"add": [voter]})
        ballot = {"code": code, "choice": 0, "transaction_id": VOTE["transaction_id"]}
        assert (await call(api, "rival", ROUTES[WITH_CODE], ballot)).status_code == 200
        assert (await call(api, "rival", ROUTES[f"GET {STATUS}"])).json()["status"] == "confirmed"
        assert await gateway.elections.ensure(2)
        assert (await post(api, "rival", "/api/votes/submit", VOTE | {"election_id": 2})).status_code == 200


@pytest.mark.parametrize(
    ("keys", "named"),
    [
        ([entry("a", None), entry("a", None)], []),
        ([entry("a", None), entry("b", None, "read"), entry("c", None, "anchor")], ["b"]),
        ([entry("a", None), entry("b", None, "admin"), entry("c", ["*"]), entry("d", None, "organise")], ["a", "d"]),
    ],
)
def test_one_warning_names_the_keys_that_reach_other_organisers(
    keys: list[ApiKeyConfig], named: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    warn_of_keys_without_list(keys)
    assert [record.levelno for record in caplog.records] == [logging.WARNING] * bool(named)
    assert re.findall(r"'(\w)'", caplog.text) == named
