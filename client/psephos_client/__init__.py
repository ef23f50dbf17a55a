"""Calls the gateways of a Psephos network, with failover. The guide is docs/guides/python-client.md.

    with Client(["http://gateway-1:8000", "http://gateway-2:8000"], api_key=key) as psephos:
        vote = psephos.submit_choice("voter-17", 42, "Ada", "5b0e7c1d")

A *call* is one use of a method, such as `submit_choice`. It makes one or more *attempts*, each of which is an HTTP
request to one gateway. A *record* is what a call writes: a vote, an anchor, or the creation or a change of an election.
A record is *pending* while only a gateway's disk has it, and *final* once it is in a block of the chain.

To learn how the client works, read its modules in this order. The first five follow a single call:

1. `pool` remembers the gateways' health, and sets the time limits of an attempt.
2. `delivery` decides what a response means, and which gateway gets the next attempt.
3. `failover` has the loop that repeats a request until it has an outcome.
4. `calls` builds each method from that loop.
5. `clients` does the network I/O for those methods, once by blocking and once with asyncio.

The next six deal with gateways that are cut off, and with many votes at once:

6. `preference` avoids a gateway that answers, but cannot reach the validators.
7. `pace` learns how many votes fit into one request.
8. `batching` splits the list of `submit_votes` into such requests.
9. `sharing` lets the single votes of concurrent calls share a request.
10. `groups` gathers those votes from the threads or tasks.
11. `connections` limits the open connections, and queues the attempts that wait for one.

Read the others when you need them. `errors` has the exceptions, `values` turns arguments into JSON, and `shapes`
recognises a gateway's JSON. `bodies`, `responses` and `overloads` describe types. `blockchain_client` takes its
settings from the environment, and `callbacks` checks an anchor's callback. `testing` and `pytest_plugin` start a
network for your tests.

Where a comment calls a constant's value a guess, we know of no measurement that favours it over a similar value.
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
