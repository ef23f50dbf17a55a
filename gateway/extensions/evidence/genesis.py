"""The route that serves the network's genesis, for checkers of receipts who have no folder of the network."""

from collections.abc import Callable
from functools import cache, partial

import orjson
from aiohttp import web

from chain.genesis import Genesis, genesis_document
from gateway.api.common import GATEWAY
from gateway.api.operations import Admission, Reply, operation

_DOCUMENT = Reply(
    {"type": "object"}, "The file for `psephos verify --genesis`.", example={"format": 8, "chainId": 7770}
)
_GENESIS_JSON: web.AppKey[Callable[[], bytes]] = web.AppKey("genesis_json")


def install(app: web.Application) -> None:
    """Give an application its genesis.json, which is written at the first request."""
    write_once: Callable[[], bytes] = cache(partial(genesis_file, app[GATEWAY].genesis))
    app[_GENESIS_JSON] = write_once


def genesis_file(genesis: Genesis) -> bytes:
    """The content of genesis.json."""
    return orjson.dumps(genesis_document(genesis), option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)


@operation("GET /genesis.json", "open", "operation", _DOCUMENT, admission=Admission.READ)
async def genesis_json(request: web.Request) -> web.Response:
    """The network's genesis. If you take it from here, you trust this gateway to name the right validators.

    So fetch it once and keep it, or use the hash of block 0 that the operators publish. Fetch it again after a
    recovery that has lost blocks: only its `recoveries` rule out the receipts of those.
    """
    return web.Response(body=request.app[_GENESIS_JSON](), content_type="application/json")
