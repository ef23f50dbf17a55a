"""`BlockchainClient`: an `AsyncClient` that is configured by the environment, and one such client for a whole process.

    async with BlockchainClient() as client:
        await client.submit_vote("voter-17", 1, encrypted_vote, "5b0e7c1d")

It calls gateways, and trusts them. Balancing, health checks and failover among the validators are a gateway's job.
"""

import os
from collections.abc import Iterable
from typing import Any, Literal, TypedDict

from psephos_client.bodies import ElectionId
from psephos_client.clients import AsyncClient

DEFAULT_GATEWAY = "http://127.0.0.1:8000"  # that of `psephos up`


class BlockchainState(TypedDict):
    """A gateway's newest verified block and its level of degradation (1 to 4), and the totals of one election.

    The last six fields are those of `get_election_results`. They may be of an earlier block than `height`.
    """

    height: int
    block_hash: str
    level: int
    validators_taking_part: int
    election_id: int | str
    election_state: Literal["scheduled", "open", "delivering", "closed", "cancelled"]
    delivery: Literal["complete", "timed-out"] | None
    total: int
    pending: int
    stale: bool


class BlockchainClient(AsyncClient):
    """An `AsyncClient` that needs no arguments, and also has `get_blockchain_state`."""

    def __init__(
        self, gateways: str | Iterable[str] | None = None, api_key: str | None = None, **settings: Any
    ) -> None:
        """Make a client. It connects at its first call. Raises ValueError.

        Args:
            gateways: by default, the URLs in PSEPHOS_GATEWAYS, separated by commas or spaces; or else DEFAULT_GATEWAY.
            api_key: by default, the key in PSEPHOS_API_KEY, if that is set.
            settings: the other arguments of `AsyncClient`, such as `timeout_s`.
        """
        if gateways is None:
            gateways = os.environ.get("PSEPHOS_GATEWAYS", "").replace(",", " ").split() or DEFAULT_GATEWAY
        if api_key is None:
            api_key = os.environ.get("PSEPHOS_API_KEY")
        super().__init__(gateways, api_key, **settings)

    async def get_blockchain_state(self, election_id: ElectionId) -> BlockchainState:
        """Get a gateway's view of the chain, and an election's totals. This works without a quorum, too.

        Raises NotFound if there is no such election, and OutcomeUnknown if no gateway becomes ready (`GET /ready`).
        """
        results = await self.get_election_results(election_id)
        gateway = await self.get("/ready")
        return {
            "height": gateway["height"],
            "block_hash": gateway["block_hash"],
            "level": gateway["level"],
            "validators_taking_part": gateway["validators"],
            "election_id": results["election_id"],
            "election_state": results["state"],
            "delivery": results["delivery"],
            "total": results["total"],
            "pending": results["pending"],
            "stale": results["stale"],
        }


_client: BlockchainClient | None = None


async def init_blockchain_client(
    gateways: str | Iterable[str] | None = None, api_key: str | None = None, **settings: Any
) -> BlockchainClient:
    """Create the process's client with the arguments of `BlockchainClient`, and close the previous one."""
    global _client
    previous = _client
    client = _client = BlockchainClient(gateways, api_key, **settings)
    if previous is not None:
        await previous.close()
    return client


async def get_blockchain_client() -> BlockchainClient:
    """Return the client that all event loops and threads share. Creates it without arguments if there is none."""
    return _client or await init_blockchain_client()


def get_blockchain_client_sync() -> BlockchainClient:
    """Return the process's client to synchronous code. Raises RuntimeError if no client has been created yet."""
    if _client is None:
        raise RuntimeError("there is no client yet: await init_blockchain_client() when the program starts")
    return _client


async def close_blockchain_client() -> None:
    """Close the process's client, if there is one. No vote is lost: those that are pending are on a gateway's disk."""
    global _client
    client = _client
    _client = None
    if client is not None:
        await client.close()
