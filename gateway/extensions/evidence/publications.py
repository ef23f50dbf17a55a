"""Routes for publications. They are submitted by `psephos publish`, and read by mirrors and verifiers."""

from typing import Annotated, Any, Literal

import orjson
from aiohttp import web
from pydantic import Field, GetPydanticSchema

from gateway.api.common import GATEWAY, Json, number_of, read_body, respond
from gateway.api.operations import Admission, Reply, example_of, number, operation
from gateway.messages.bodies import Body
from gateway.messages.problems import Problem
from gateway.messages.requests import Count, FirstVersion, Integer, Size
from gateway.messages.responses import PublicationKept, Response
from light.checking.identifiers import JSON_SAFE_MAX
from light.checking.publication import DOCUMENT_BYTES_MAX, PROOF_NODES_MAX, parse_publication
from light.checking.receipt import InvalidReceipt

PAGE_MAX = 100
_Data = Annotated[str, Field(pattern="^0x([0-9a-f]{2})*$")]


class PublicationBody(Body):
    """Proof that one of this network's block hashes is on a public chain. `psephos publish` writes this document.

    The gateway refuses a header that cannot be decoded, and a proof that does not lead to that header.
    """

    bytes_max = DOCUMENT_BYTES_MAX

    format: Literal["psephos-publication"] = Field(examples=["psephos-publication"])
    version: FirstVersion
    network: Size = Field(description="the public chain's id", examples=[137])
    header: _Data = Field(description="the public block's header, as RLP (shortened here)", examples=["0xf90200"])
    index: Integer = Field(ge=0, le=1 << 32, description="the transaction's position in that block", examples=[0])
    proof: list[_Data] = Field(
        min_length=1,
        max_length=PROOF_NODES_MAX,
        description="the trie nodes on the path from the block's transactions root to the transaction",
        examples=[["0xf8"]],
    )
    gas_used: Count = Field(description="as reported by the public chain's nodes", examples=[24_160])


class PublicationPage(Response):
    """Publications, oldest first. `latest_height` is the highest published block, or null if there is none."""

    publications: Annotated[
        list[dict[str, Any]], GetPydanticSchema(lambda _, schema_of: schema_of(list[PublicationBody]))
    ]
    latest_height: Annotated[int | None, Field(examples=[1000])]


_NETWORK = number("network", (0, JSON_SAFE_MAX), 137, "list only publications on the public chain with this id")
_AFTER = number("after", (0, JSON_SAFE_MAX), 1000, "only publications of blocks above this height")
_KEPT = {
    200: Reply(PublicationKept, "The gateway already had this publication.", {"status": "known"}),
    201: Reply(PublicationKept, "The publication was verified and stored durably."),
}


@operation(
    "POST /api/publications",
    "admin",
    "publications",
    _KEPT,
    problems=(409, 503),
    body=PublicationBody,
    example=example_of(PublicationBody),
)
async def submit(request: web.Request) -> Json[PublicationKept]:
    """Check a publication, and keep it: 201 if it is new, 200 if it is known."""
    gateway = request.app[GATEWAY]
    body = await read_body(request, PublicationBody)
    try:
        publication = parse_publication(orjson.dumps(body.model_dump()))
    except InvalidReceipt as error:
        raise Problem(422, "not-valid", f"{error.reason}.") from None
    try:
        is_new = await gateway.publications.add(publication, gateway.chain)
    except OSError as error:
        raise Problem(503, "not-durable", f"The publication could not be stored: {error.strerror}.") from None
    if is_new:
        gateway.anchors.on_published()
    return respond({"status": "kept" if is_new else "known"}, 201 if is_new else 200)


@operation(
    "GET /api/publications",
    "read",
    "publications",
    PublicationPage,
    _NETWORK,
    _AFTER,
    problems=(503,),
    admission=Admission.BULK_READ,
)
async def listing(request: web.Request) -> Json[PublicationPage]:
    """List up to 100 publications, oldest first. Use `after` to get the next page."""
    network = number_of(request, _NETWORK, 0) or None
    after = number_of(request, _AFTER, 0)
    request.app[GATEWAY].pool.require()  # else a publisher would go on after a lost block's height
    publications = request.app[GATEWAY].publications
    page = publications.page(network, after, PAGE_MAX)
    return respond({"publications": page, "latest_height": publications.latest_height(network)})
