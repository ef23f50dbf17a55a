"""Helpers of `psephos bench votes --kind secret`: wait for the election's key, encrypt ballots, check the counts."""

import asyncio
import base64
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Any

import httpx

from chain.errors import CommandError
from chain.genesis import domain_of
from chain.secret.ballot import derive_credential, read_election
from chain.secret.packed import encrypt_and_pack, packed_text
from gateway.elections.nullifier import ElectionKey, election_key
from laboratory.bench.testbed import Testbed
from laboratory.workers import CORES, workers
from serving.disk.keyfiles import random_scalar, read_secret
from serving.network.authorities import HTTPS
from serving.settings import load_genesis

OPTIONS = ("red", "green", "blue", "white", "black")
FORMS = ("packed", "json", "choice")
BATCH = 200
OPEN_S = 86_400
KEY_S = COUNTED_S = 120.0
ASK_S = 0.1


def definition() -> dict[str, object]:
    """Additional fields of the request that creates the election."""
    return {"kinds": "secret", "closes_at": int(time.time()) + OPEN_S}


async def wait_for_key(gateway_url: str, election: int) -> None:
    """Wait until the election accepts ballots. Raises CommandError."""
    url = f"{gateway_url}/api/elections/{election}"
    if not await _poll_until(url, "takes_ballots", KEY_S):
        raise CommandError(f"the trustees did not generate the election key within {KEY_S:.0f} s")


class Encrypter:
    """Encrypts votes on the client side, as a voting service might. This work is not timed."""

    def __init__(self, bed: Testbed, election: int, *, is_packed: bool) -> None:
        """Read the gateway's master secret, from which the voters' codes are derived.

        Raises CommandError if the network was given by URLs, because the secret is then unavailable.
        """
        self._is_packed = is_packed
        network, table = bed.own
        folder = table.folder(next(process for process in network if process.kind == "gateway"))
        domain = domain_of(load_genesis(folder / "genesis.json"))
        secret = read_secret(folder / "master.secret", "the master secret")
        self._key = ElectionKey(election_key(secret, domain, election), election)
        self._text = httpx.get(f"{bed.gateway_url}/api/elections/{election}", trust_env=False, verify=HTTPS).json()[
            "encryption"
        ]

    def __call__(self, votes: list[dict[str, object]]) -> None:
        """Replace each vote's choice with an encrypted ballot."""
        question = read_election(self._text).questions[0]
        marks = [question.marks_of([int(str(vote.pop("choice")))]) for vote in votes]
        for vote, ballot in zip(votes, self.ballots([str(vote["voter_id"]) for vote in votes], marks), strict=True):
            vote["encrypted_vote"] = ballot

    def ballots(self, voter_ids: Sequence[str], marks: Sequence[bytes]) -> list[str]:
        """Encrypt the marks of each voter."""
        choices = zip(map(self._key.voter_code, voter_ids), marks, strict=True)
        with workers(CORES) as pool:
            return pool.starmap(partial(_encrypt, self._text, self._is_packed), choices, chunksize=100)


def _encrypt(text: str, is_packed: bool, code: str, marks: bytes) -> str:
    """Encrypt the ballot of the voter with this code. Returns it packed in Base64, or as Belenios' JSON."""
    election = read_election(text)
    credential = derive_credential(election.uuid, code)
    packed = encrypt_and_pack(election, credential, marks, random_scalar)
    return base64.b64encode(packed).decode() if is_packed else packed_text(election, packed)


async def check(bed: Testbed, election: int, expected: Counter[int]) -> list[str]:
    """Close the election, and check that the decrypted counts match the votes cast."""
    wanted = [expected[option] for option in range(len(OPTIONS))]
    async with httpx.AsyncClient(timeout=COUNTED_S, trust_env=False, verify=HTTPS) as client:
        await client.post(f"{bed.gateway_url}/api/elections/{election}/close", headers={"prefer": "wait=20"})
    told = await _poll_until(f"{bed.gateway_url}/api/votes/results?election_id={election}", "counted", COUNTED_S)
    if not told:
        return [f"the trustees did not decrypt the counts within {COUNTED_S:.0f} s"]
    counts = [int(option["count"]) for option in told["results"]]
    return [] if counts == wanted else [f"the decrypted tally is {counts}, expected {wanted}"]


async def _poll_until(url: str, name: str, within_s: float) -> dict[str, Any]:
    """Poll `url` until the response's field `name` is true. Returns that response, or an empty dict after a timeout."""
    end_s = time.monotonic() + within_s
    async with httpx.AsyncClient(timeout=within_s, trust_env=False, verify=HTTPS) as client:
        while time.monotonic() < end_s:
            response: dict[str, Any] = (await client.get(url)).json()
            if response.get(name):
                return response
            await asyncio.sleep(ASK_S)
    return {}
