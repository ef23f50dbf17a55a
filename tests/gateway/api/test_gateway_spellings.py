"""Different spellings of the same value get the same response, and ambiguous ones are refused."""

import time
import uuid
from datetime import datetime
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gateway.messages.requests import ElectionBody
from light.checking.identifiers import ELECTION_ID_MAX, JSON_SAFE_MAX, parse_election_id, parse_hash, show_election_id
from tests.support.gateway.network import Caller, Network

BOARD = "8c5f6a52-3d0f-4c77-9a34-5a5d3d1f0b1e"


@given(st.integers(0, ELECTION_ID_MAX))
@example(JSON_SAFE_MAX)
@example(JSON_SAFE_MAX + 1)
def test_an_election_id_is_read_in_each_spelling_and_as_it_is_shown(id_: int) -> None:
    for text in (str(id_), hex(id_), f"0x{id_:064X}", f"{id_:078d}"):
        assert parse_election_id(text) == id_
    assert parse_election_id(show_election_id(id_)) == id_


@given(st.uuids())
def test_a_uuid_is_an_election_id_and_shown_as_one(one: uuid.UUID) -> None:
    for text in (str(one), str(one).upper(), f"{{{one}}}", one.urn, hex(one.int)):
        assert parse_election_id(text) == one.int
    if one.variant == uuid.RFC_4122 and one.version in range(1, 9):
        assert show_election_id(one.int) == str(one)


@pytest.mark.slow
@pytest.mark.parametrize("text", ["", "x", "-1", "0x", "1.0", "1 ", "１", "0x" + "f" * 65, str(ELECTION_ID_MAX + 1)])
def test_invalid_election_id_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="expected a whole number"):
        parse_election_id(text)


@pytest.mark.parametrize("number", [JSON_SAFE_MAX + 1, 1610521604143693812, 2.0**53, 1e300])
def test_election_id_that_may_have_been_rounded_is_refused(number: float) -> None:
    with pytest.raises(ValueError, match="send the digits as a string"):
        parse_election_id(number)


def test_a_registrar_with_a_wrong_checksum_is_refused() -> None:
    body = {"election_id": 1, "title": "Board", "options": ["a", "b"]}
    right = "0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed"  # from EIP-55
    assert ElectionBody.model_validate(body | {"registrars": [right]}).registrars == [right]
    with pytest.raises(ValueError, match="wrong checksum"):
        ElectionBody.model_validate(body | {"registrars": [right.replace("aA", "AA")]})


def test_a_hash_is_read_with_0x_and_without_in_small_and_capital_letters() -> None:
    assert parse_hash("ab" * 32) == parse_hash("0x" + "AB" * 32) == parse_hash("0X" + "aB" * 32) == bytes([0xAB] * 32)


async def _elect(api: Caller, id_: Any, *options: str) -> Any:
    election = {"election_id": id_, "title": "Board", "options": options}
    made = await api.post("/api/elections", election, Prefer="wait=20")
    assert made.status_code == 201, made.text
    return made.json()


@pytest.mark.slow
async def test_an_election_is_made_found_and_voted_in_under_a_uuid(network: Network) -> None:
    async with network.gateway() as (_, api):
        assert (await _elect(api, BOARD.upper(), "Ada", "Grace"))["election_id"] == BOARD
        spellings = (BOARD, BOARD.upper(), BOARD.replace("-", ""), str(uuid.UUID(BOARD).int), hex(uuid.UUID(BOARD).int))
        for number, id_ in enumerate(spellings):
            for text in (id_, f"urn:uuid:{id_}", f"{{{id_}}}") if "-" in id_ else (id_,):
                assert (await api.get(f"/api/elections/{text}")).json()["election_id"] == BOARD, text
            vote = {"voter_id": str(number), "election_id": id_, "choice": 0, "transaction_id": f"tx-{number}"}
            voted = await api.post("/api/votes/submit", vote, Prefer="wait=20")
            assert (voted.status_code, voted.json()["election_id"]) == (200, BOARD)
        for id_ in spellings:
            found = (await api.get("/api/votes/transaction-status", election_id=id_, transaction_id="tx-0")).json()
            assert (found["status"], found["election_id"]) == ("confirmed", BOARD)
            assert (await api.get("/api/votes/results", election_id=id_)).json()["total"] == len(spellings)
            assert (await api.get(f"/log/{id_}/head")).status_code == 200


@pytest.mark.slow
async def test_a_ballot_is_found_by_hashes_in_each_spelling(network: Network) -> None:
    async with network.gateway() as (_, api):
        await _elect(api, 42, "Ada", "Grace")
        vote = (await api.post("/api/votes/submit", {"voter_id": "ann", "election_id": "0x2a", "choice": 0})).json()
        assert vote["election_id"] == 42
        for name in ("transaction_hash", "record_id"):
            for text in (vote[name], vote[name][2:], vote[name][2:].upper(), vote[name] + "\n"):
                found = await api.get("/api/votes/transaction-status", election_id="0x2A", transaction_id=text)
                assert found.json()["status"] == "confirmed", (name, text)
        place = {"transaction_hash": vote["transaction_hash"][2:].upper(), "ballot_index": vote["ballot_index"]}
        assert (await api.get("/api/votes/receipt", election_id=42, **place)).status_code == 200


@pytest.mark.slow
async def test_an_option_is_chosen_by_each_spelling_of_its_name(network: Network) -> None:
    async with network.gateway() as (_, api):
        await _elect(api, 1, "Jos\u00e9", "Zoe\u0308")
        for voter, choice in enumerate(("Jos\u00e9", "Jose\u0301", "Zo\u00eb", "Zoe\u0308")):
            voted = await api.vote(voter, choice, wait=20, transaction_id=f"tx-{voter}")
            assert voted.status_code == 200, voted.text
            named = {"election_id": 1, "transaction_id": f"tx-{voter}", "choice": choice}
            assert (await api.get("/api/votes/receipt", **named)).json()["record"] is not None
        counted = (await api.get("/api/votes/results", election_id=1)).json()["results"]
        assert [one["count"] for one in counted] == [2, 2]
        again = {"election_id": 1, "title": "Board", "options": ["Jose\u0301", "Zo\u00eb"]}
        assert (await api.post("/api/elections", again, Prefer="wait=20")).status_code == 200


@pytest.mark.slow
async def test_malformed_row_does_not_reject_the_rest_of_the_batch(network: Network) -> None:
    async with network.gateway() as (_, api):
        await _elect(api, 1, "Ada", "Grace")
        rows: list[Any] = [{"voter_id": str(number), "election_id": 1, "choice": 0} for number in range(20)]
        rows[3:3] = [{"voter_id": 1610521604143693812, "election_id": 1, "choice": 0}]
        rows[7:7] = [{"voterId": "secret", "election_id": 1, "choice": 0}, None]
        response = await api.post("/api/votes/batch", {"votes": rows}, Prefer="wait=20")
        assert response.status_code == 200, response.text
        shown = response.json()
        refused = {one["index"]: one for one in shown["results"] if one["status"] != "confirmed"}
        assert sorted(refused) == [3, 7, 8]
        assert {one["code"] for one in refused.values()} == {"not-valid"}
        assert "send the digits as a string" in refused[3]["reason"]
        assert "perhaps 'voter_id' is meant" in refused[7]["reason"]
        assert (shown["summary"]["confirmed"], shown["summary"]["rejected"]) == (20, 3)
        assert "secret" not in response.text


async def test_meaningless_query_parameters_are_refused(network: Network) -> None:
    async with network.gateway() as (_, api):
        for path, words in (
            ("/api/elections?limits=5", "limits: unknown; perhaps 'limit' is meant."),
            ("/api/votes/results?electionId=5", "electionId: unknown; perhaps 'election_id' is meant."),
            ("/api/votes/results?election_id=1&election_id=2", "election_id: expected once (given: 2 times)."),
            ("/health?verbose", "verbose: unknown; no names are accepted here."),
            ("/ready?max_levels=4", "perhaps 'max_level' is meant"),
            ("/log/anchors/head?size=1", "size: unknown"),
        ):
            refused = await network.client.get(api.url + path)
            assert (refused.status_code, refused.json()["code"]) == (422, "not-valid"), path
            assert words in refused.json()["detail"]


@pytest.mark.slow
async def test_unexpected_request_body_is_refused(network: Network) -> None:
    async with network.gateway() as (_, api):
        await _elect(api, 1, "Ada", "Grace")
        refused = await api.post("/api/elections/1/close", {"election_id": 7})
        assert (refused.status_code, refused.json()["code"]) == (422, "not-valid")
        assert (await api.get("/api/elections/1")).json()["state"] == "open"
        assert (await api.post("/api/elections/1/close", {}, Prefer="wait=20")).status_code == 200


async def test_election_that_has_already_ended_is_not_created(network: Network) -> None:
    async with network.gateway() as (_, api):
        election = {"election_id": 1, "title": "Board", "options": ["Ada", "Grace"]}
        tomorrow = int(time.time()) + 86_400
        past = "1700000000 = 2023-11-14T22:13:20Z"
        future = f"{tomorrow} = {time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime(tomorrow))}"
        for times, words in (
            ({"closes_at": 1_700_000_000}, f"closes_at: expected a time in the future (given: {past}; this gateway's"),
            ({"closes_at": 1_700_000_000, "opens_at": tomorrow}, f"({past}) is not after 'opens_at' ({future})"),
            ({"closes_at": tomorrow, "opens_at": tomorrow}, f"'closes_at' ({future}) is not after"),
        ):
            refused = await api.post("/api/elections", election | times, Prefer="wait=0")
            assert refused.status_code == 422
            assert refused.json()["code"] == "not-valid"
            assert words in refused.json()["detail"]
        detail = (await api.post("/api/elections", election | {"closes_at": 1})).json()["detail"]
        told = datetime.fromisoformat(detail.rpartition(" = ")[2].removesuffix(")."))
        assert tomorrow - 86_400 <= told.timestamp() <= time.time()
        await api.post("/api/elections", election | {"closes_at": tomorrow}, Prefer="wait=20")
        refused = await api.post("/api/elections/1/extend", {"closes_at": 1_700_000_000})
        assert f"can only be moved later; it is {future}" in refused.json()["detail"]


async def test_get_endpoints_also_answer_head(network: Network) -> None:
    async with network.gateway() as (_, api):
        for path in ("/health", "/ready", "/openapi.json", "/docs", "/api/elections", "/v1/anchors"):
            shown, head = await network.client.get(api.url + path), await network.client.head(api.url + path)
            assert (head.status_code, head.content) == (200, b"")
            assert head.headers["content-type"] == shown.headers["content-type"]
