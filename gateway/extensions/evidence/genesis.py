"""The route that serves the network's genesis, for checkers of receipts who have no folder of the network."""

from aiohttp import web

from gateway.api.common import GATEWAY
from gateway.api.operations import Admission, Reply, operation

_DOCUMENT = Reply(
    {"type": "object"}, "The file for `psephos verify --genesis`.", example={"format": 8, "chainId": 7770}
)


@operation("GET /genesis.json", "open", "operation", _DOCUMENT, admission=Admission.READ)
async def genesis_json(request: web.Request) -> web.Response:
    """The network's genesis. If you take it from here, you trust this gateway to name the right validators.

    So fetch it once and keep it, or use the hash of block 0 that the operators publish. Fetch it again after a
    recovery that has lost blocks: only its `recoveries` rule out the receipts of those.
    """
    return web.Response(body=request.app[GATEWAY].genesis_json, content_type="application/json")
