"""Calls the gateways of a Psephos network, with failover. The guide is docs/guides/python-client.md.

    with Client(["http://gateway-1:8000", "http://gateway-2:8000"], api_key=key) as psephos:
        vote = psephos.submit_choice("voter-17", 42, "Ada", "5b0e7c1d")

`clients` has all I/O. It runs the generators of `calls`, one for each method. These use `failover`, which repeats a
request until it has an outcome. `delivery` says what a response means and where the request goes next, `preference`
avoids gateways that cannot deliver, `batching` sizes batches, and `pool` knows the gateways' health and the timeouts.
`blockchain_client` has an `AsyncClient` that takes its settings from the environment.
"""

from psephos_client.blockchain_client import (
    BlockchainClient,
    close_blockchain_client,
    get_blockchain_client,
    get_blockchain_client_sync,
    init_blockchain_client,
)
from psephos_client.callbacks import verify_callback
from psephos_client.clients import AsyncClient, Client
from psephos_client.errors import InvalidCallback, NotFound, OutcomeUnknown, PsephosError, Refused

__all__ = [
    "AsyncClient",
    "BlockchainClient",
    "Client",
    "InvalidCallback",
    "NotFound",
    "OutcomeUnknown",
    "PsephosError",
    "Refused",
    "close_blockchain_client",
    "get_blockchain_client",
    "get_blockchain_client_sync",
    "init_blockchain_client",
    "verify_callback",
]
