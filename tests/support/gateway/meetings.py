"""Calls with which tests hold a meeting, election 1, through a gateway's HTTP API."""

import asyncio
import base64
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import httpx

from chain.contracts.elections.records import Record
from chain.secret.group import prove_knowledge
from tests.support.chain.meeting import Meeting
from tests.support.gateway.network import Caller
from tests.support.node.lone_node import VALIDATOR_KEYS

_BOARD = ["Ada", {"name": "Bo", "description": "Treasurer"}, "Cy"]
MEETING: dict[str, Any] = {
    "election_id": 1,
    "title": "General meeting",
    "closes_at": int(time.time()) + 86_400,
    "questions": [
        {"title": "Board", "options": _BOARD, "min": 0, "max": 2, "seats": 2},
        {"title": "Change the statutes?", "options": ["Yes", "No"], "blank": True, "majority": "2/3"},
    ],
}


async def create(api: Caller, **fields: object) -> dict[str, Any]:
    made = await api.post("/api/elections", MEETING | fields, Prefer="wait=20")
    assert made.status_code == 201, made.text
    return dict(made.json())


async def change(api: Caller, name: str, body: object = None, *, wait: float = 20) -> httpx.Response:
    return await api.post(f"/api/elections/1/{name}", body, Prefer=f"wait={wait}")


async def roll(
    api: Caller, add: Mapping[str, int] | None = None, revoke: Iterable[str] = (), *, freeze: bool = False
) -> httpx.Response:
    added = [{"voter_id": voter, "weight": weight} for voter, weight in (add or {}).items()]
    return await change(api, "roll", {"add": added, "revoke": [{"voter_id": one} for one in revoke], "freeze": freeze})


async def answer(
    api: Caller, voter: str, answers: object, transaction_id: str | None = None, *, wait: float = 20
) -> httpx.Response:
    return await api.vote(voter, None, answers=answers, transaction_id=transaction_id, wait=wait)


def signed_age(meeting: Meeting, ballot: Record, age_ms: int, signer: int = 0) -> str:
    """The header Ballot-Age, as protocol.md defines it."""
    proof = prove_knowledge(f"age|{age_ms}|{meeting.tracker(ballot)}|", meeting.secret_of(signer), meeting.draw)
    return f"{age_ms} {proof.challenge} {proof.response}"


async def send_ballot(
    api: Caller, meeting: Meeting, ballot: Record, age: str | None = None, *, wait: float = 20
) -> httpx.Response:
    """Send a ballot as the voting page does. `age` is the header Ballot-Age."""
    body = {"encrypted_vote" if meeting.stored.is_secret else "signed_vote": base64.b64encode(ballot.content).decode()}
    headers = {} if age is None else {"Ballot-Age": age}
    return await api.post("/api/elections/1/ballot", body, Prefer=f"wait={wait}", **headers)


async def results(api: Caller, **expected: object) -> dict[str, Any]:
    """The results, as soon as they have the `expected` fields."""
    async with asyncio.timeout(30):
        while True:
            shown = dict((await api.get("/api/votes/results", election_id=1)).json())
            if shown | expected == shown:
                return shown
            await asyncio.sleep(0.05)


async def final_results(api: Caller, trustees: Meeting | None = None, counts: Sequence[int] = ()) -> dict[str, Any]:
    """Close the election, and let the trustees count it if it is secret. Giving the `counts` saves their search."""
    assert (await change(api, "close")).status_code == 200
    await results(api, state="closed")
    if trustees is not None and trustees.stored.is_secret:
        assert not (await results(api, counted=False))["verified"]
        assert trustees.decrypt(0)
        assert trustees.decrypt(2)
        trustees.do("count", counts or trustees.true_counts(), key=VALIDATOR_KEYS[0])
    return await results(api, preliminary=False)
