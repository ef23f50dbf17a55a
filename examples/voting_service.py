"""A voting service in front of Psephos, with FastAPI. From a checkout:

    pip install ./client fastapi uvicorn
    export ID_SECRET=$(openssl rand -hex 32)
    GATEWAYS=http://127.0.0.1:8000 uvicorn --app-dir examples voting_service:app --port 9000 --workers 4
    curl -H 'X-Voter: ada' --json '{"choice": 0, "vote_id": "1"}' http://127.0.0.1:9000/elections/1/votes

GATEWAYS has URLs with commas between them. If they ask for a key, API_KEY needs the scopes `vote` and `read`.
Make ID_SECRET once, and give the same to all workers: with another, a retry would look like a second vote.
"""

import hmac
import os
from typing import Annotated, Any

from fastapi import FastAPI, Header, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel

from psephos_client import AsyncClient, NotFound, OutcomeUnknown, Refused

ID_SECRET = os.environ["ID_SECRET"].encode()

psephos = AsyncClient(os.environ["GATEWAYS"].split(","), api_key=os.environ.get("API_KEY"), timeout_s=25)
app = FastAPI()

# Whoever can set this header votes in that name. So let your login proxy set it, or put your own login here.
Voter = Annotated[str, Header(alias="X-Voter")]


class Vote(BaseModel):
    choice: int | str
    vote_id: str  # the voter's page makes it once, and sends the same one with each retry


@app.post("/elections/{election_id}/votes")
async def cast(election_id: int, vote: Vote, voter: Voter) -> Any:
    """Cast a vote. `pending` means that it is on a gateway's disk; sending it again shows its outcome."""
    ballot = await psephos.submit_choice(voter, election_id, vote.choice, transaction_id(voter, vote.vote_id))
    return {"status": ballot["status"], "record_id": ballot["record_id"], "tracker": ballot["tracker"]}


@app.get("/elections/{election_id}/votes/{vote_id}/receipt")
async def receipt(election_id: int, vote_id: str, voter: Voter) -> Any:
    return await psephos.get_vote_receipt(transaction_id(voter, vote_id), election_id)


@app.get("/elections/{election_id}/results")
async def results(election_id: int) -> Any:
    return await psephos.get_election_results(election_id)


def transaction_id(voter: str, vote_id: str) -> str:
    """The vote's idempotency key. It appears in URLs, and so in traces and proxies' logs: it must not name the voter.

    A plain hash would not do, since names can be guessed. No two voters share a key, as a header has no line break.
    """
    return hmac.new(ID_SECRET, f"{voter}\n{vote_id}".encode(errors="surrogatepass"), "sha256").hexdigest()[:32]


@app.exception_handler(NotFound)
async def not_found(_: Request, error: NotFound) -> JSONResponse:
    """This is no refusal: the vote may be pending at a gateway that is down."""
    return JSONResponse({"code": error.code, "detail": "Not found. If you have voted, ask again later."}, 404)


@app.exception_handler(Refused)
async def refused(_: Request, error: Refused) -> JSONResponse:
    return JSONResponse({"code": error.code, "detail": error.problem["detail"]}, error.problem["status"])


@app.exception_handler(OutcomeUnknown)
async def unknown(_: Request, error: OutcomeUnknown) -> JSONResponse:
    return JSONResponse({"code": error.code, "detail": "Send the same again."}, 503, {"Retry-After": "2"})
