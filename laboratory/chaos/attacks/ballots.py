"""An attack by a dishonest validator, with secret ballots that must be checked although they never count."""

import asyncio
import contextlib
import time
from functools import partial
from itertools import cycle
from typing import Any

import aiohttp

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import pack_record
from chain.contracts.elections.storage import ABI
from chain.election.content import KIND_SECRET
from chain.election.question import Option, Question
from chain.secret.ballot import read_election
from chain.secret.packed import encrypt_and_pack
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from laboratory.chaos.attacks.target import REQUESTS_MAX, RETRY_S, AttackTarget
from light.checking.records import cast_batch
from light.following.rpc_client import hex_bytes, hex_int, rpc_call
from serving.disk.keyfiles import random_scalar

BALLOTS = 4  # in each transaction: too few to gain from being checked together
QUESTION = Question("Chaos", tuple(map(Option, "abcde")))
PENDING_MAX = 18  # enough for two blocks; more would only wait in the mempools, and go on after the attack's end
GAS = 200_000_000
OPENS_IN_S = 86_400


class _Validator:
    """Calls the nodes in turn, and signs with a validator's key."""

    def __init__(self, target: AttackTarget, session: aiohttp.ClientSession) -> None:
        self._target = target
        self._session = session
        self._urls = cycle(node.url for node in target.nodes)
        self.key = SigningKey(target.validator)
        self._next_nonce = 0

    async def _post(self, calls: list[dict[str, object]]) -> list[Any]:
        """The result of each call; None where there is none."""
        try:
            async with self._session.post(next(self._urls), json=calls, allow_redirects=False) as response:
                responses = await response.json()
        except (OSError, aiohttp.ClientError, TimeoutError):
            responses = None
        return [each.get("result") for each in responses] if isinstance(responses, list) else [None] * len(calls)

    async def ask(self, method: str, *parameters: object) -> Any:
        """The result of a call; None if there is none."""
        return (await self._post([rpc_call(method, *parameters)]))[0]

    async def keep_pending(self, to: bytes, data: bytes, pending: int) -> int:
        """Send copies of a call until `pending` of them are not final. Returns how many were sent."""
        told = await self.ask("eth_getTransactionCount", "0x" + self.key.address.hex(), "latest")
        nonces = range(max(self._next_nonce, hex_int(told)), hex_int(told) + pending) if told else range(0)
        sign = partial(
            sign_transaction, self.key, chain_id=self._target.domain.chain_id, gas_limit=min(GAS, self._target.gas_max)
        )
        raws = {nonce: sign(nonce=nonce, to=to, data=data).raw for nonce in nonces}
        calls = [rpc_call("eth_sendRawTransaction", "0x" + raw.hex(), number=nonce) for nonce, raw in raws.items()]
        if calls and all(await self._post(calls)):
            self._next_nonce = nonces.stop
        return len(calls)


async def send_small_secret_batches(target: AttackTarget) -> None:
    """Cast small batches of valid ballots in a secret election that is not open, with a validator's key.

    In a network without trustees, no election has a key. The attack then only keeps asking for one.
    """
    async with target.session(len(target.nodes)) as session:
        validator = _Validator(target, session)
        id_ = time.time_ns() // 1_000_000
        election = read_election(await _create_election(target, session, validator, id_))
        ballots = [
            encrypt_and_pack(election, random_scalar(), QUESTION.marks_of([0]), random_scalar) for _ in range(BALLOTS)
        ]
        data = cast_batch(id_, [pack_record(ballot[:32], ballot[:32], 0, KIND_SECRET, ballot) for ballot in ballots])
        for _ in range(REQUESTS_MAX):
            if sent := await validator.keep_pending(ELECTIONS, data, PENDING_MAX):
                target.sent["transactions"] += sent
            await asyncio.sleep(RETRY_S)


async def _create_election(
    target: AttackTarget, session: aiohttp.ClientSession, validator: _Validator, id_: int
) -> str:
    """Have the gateway create the election, with the validator as a registrar. Returns its Belenios text."""
    opens_at = int(time.time()) + OPENS_IN_S
    body = {
        "election_id": id_,
        "title": QUESTION.title,
        "options": [option.name for option in QUESTION.options],
        "kinds": "secret",
        "ballots_min": 1_000,
        "opens_at": opens_at,
        "closes_at": opens_at + 1,
        "registrars": [target.gateway_account, "0x" + validator.key.address.hex()],
    }
    question = {"to": "0x" + ELECTIONS.hex(), "data": "0x" + ABI.encode_call("text", id_).hex()}
    text = ""
    while not text:
        if (told := await validator.ask("eth_call", question, "latest")) is None:
            with contextlib.suppress(OSError, aiohttp.ClientError, TimeoutError):
                async with session.post(f"{target.gateway.url}/api/elections", json=body, allow_redirects=False):
                    target.sent["requests for an election"] += 1
        elif not (text := ABI.decode_result("text", hex_bytes(told))[0]):
            target.sent["requests for a key"] += 1
        await asyncio.sleep(RETRY_S)
    return text
