"""HTTP routes of the block explorer. They show verified blocks, transactions and accounts, and search by id."""

import re
from collections import OrderedDict
from collections.abc import Iterable

from aiohttp import web

from gateway.access import charge
from gateway.api.common import GATEWAY, Json, hash_of, may_read, number_of, reader_of, respond
from gateway.api.operations import Admission, Parameter, in_path, number, number_or_name, operation
from gateway.config import LEAVES
from gateway.messages.problems import Problem, not_valid
from gateway.messages.responses import ADDRESS, HASH
from light.checking.identifiers import ADDRESS_PATTERN, HASH_PATTERN, hash_or_none, number_of_text
from light.checking.proofs import FinalBlock
from portal.explorer import responses
from portal.explorer.addresses import address_view
from portal.explorer.blocks import block_view, summarise_block
from portal.explorer.search import LOOKUPS, ROOTS_NOTE, search
from portal.explorer.transactions import whole_transaction
from serving.admission.fairness import CLIENT
from serving.admission.pacing import Pace
from serving.admission.rate_limit import RateLimiter
from serving.admission.reads import take_slot

HEIGHT_MAX = 999_999_999
CACHED_BLOCKS_MAX = 2_000  # cache entries need no expiry time, because final blocks never change
# Lookups are rate-limited, because the gateway spends about a millisecond on each block, and because searches put
# load on the validators. Each caller has a token bucket that gains PRICE_PER_S tokens per second.
PRICE_PER_S = 100.0
PRICE_BURST = 2_000
TRANSACTION_PRICE = 5
SEARCH_PRICE = 20
ADDRESS_PRICE = 20

_BEFORE = number("before", (1, HEIGHT_MAX), 1208, "only blocks below this height: `next_before` of the previous page")
_LIMIT = number("limit", (1, 60), 25, "maximum number of blocks to return")
_EMPTY = Parameter("empty", {"type": "string", "enum": ["show", "skip"]}, "skip", "`skip` leaves out empty blocks")
_ADDRESS = in_path("address", ADDRESS_PATTERN, ADDRESS, "0x and 40 hex digits")
_BLOCK_EXPECTED = "a block's height (decimal or 0x hex) or its hash"
_BLOCK_PATTERN = f"^([0-9]{{1,9}}|0[xX][0-9a-fA-F]{{1,8}}|{HASH_PATTERN[1:-1]})$"
_BLOCK = number_or_name("block", _BLOCK_PATTERN, "1207", _BLOCK_EXPECTED, maximum=HEIGHT_MAX)
_FIRST = number("first", (0, HEIGHT_MAX), 0, "index of the first transaction to show")
_FIRST_BALLOT = number("first", (0, HEIGHT_MAX), 0, "position of the first ballot to show, from 0")
_HASH = in_path("hash", HASH_PATTERN, HASH, "the transaction's hash")
_WANTED = Parameter(
    "q", {"type": "string", "minLength": 1, "maxLength": 256}, "1207", "any id, hash or number", required=True
)


class ExplorerState:
    """The explorer's state: cached summaries of recent blocks, and how many lookups each caller may still make."""

    def __init__(self) -> None:
        self._lines: OrderedDict[int, responses.BlockLine] = OrderedDict()
        self._prices = RateLimiter(PRICE_PER_S, PRICE_BURST)

    def charge(self, request: web.Request, price: int, *, is_voter: bool = False) -> None:
        """Charge a request to its caller's budget, which a voter may overdraw. Raises Problem 429."""
        detail = "This caller has made too many lookups in a short time."
        charge(self._prices, CLIENT.get(), detail, price, is_voter=is_voter)

    def cached(self, heights: Iterable[int]) -> dict[int, responses.BlockLine]:
        """Return the cached summaries of these blocks, keyed by height. Uncached blocks are left out."""
        return {height: self._lines[height] for height in heights if height in self._lines}

    def cache(self, height: int, line: responses.BlockLine) -> None:
        """Add a block's summary to the cache."""
        self._lines[height] = line
        while len(self._lines) > CACHED_BLOCKS_MAX:
            self._lines.popitem(last=False)


EXPLORER: web.AppKey[ExplorerState] = web.AppKey("explorer", ExplorerState)


@operation(
    "GET /api/blocks",
    "read",
    "network",
    responses.BlockPage,
    _BEFORE,
    _LIMIT,
    _EMPTY,
    problems=(503,),
    admission=Admission.READ,
)
async def blocks(request: web.Request) -> Json[responses.BlockPage]:
    """Final blocks, newest first, each with a summary of its contents.

    With `empty=skip`, the cost does not depend on how many empty blocks lie between those that are listed.
    """
    gateway = request.app[GATEWAY]
    explorer = request.app[EXPLORER]
    head = gateway.follower.head.header.number
    before = number_of(request, _BEFORE, min(head + 1, HEIGHT_MAX))
    limit = number_of(request, _LIMIT, 25)
    last = min(before - 1, head)
    gateway.pool.require(last)
    empty = request.query.get("empty", "show")
    if empty not in _EMPTY.schema["enum"]:
        raise not_valid("empty", empty, "show or skip")
    if empty == "skip":
        filled = await _filled(request, last, limit)
        next_before = filled[-1]["height"] if len(filled) == limit else None
        return respond({"blocks": filled, "next_before": next_before, "height": head})
    first = max(last - limit + 1, 1)
    heights = range(first, last + 1)
    lines = explorer.cached(heights)  # a copy, because the cache may evict these blocks while others are fetched
    if len(lines) < len(heights):
        # Many browsers request a new block at the same time. Check the cache again after waiting, because another
        # request may have fetched the block in the meantime.
        await take_slot(is_bulk=True)
        lines |= explorer.cached(heights)
        if missing := [height for height in heights if height not in lines]:
            explorer.charge(request, missing[-1] - missing[0] + 1)
            pace = Pace()
            async for block in gateway.chain.blocks(missing[0], missing[-1]):
                lines[block.header.number] = line = await summarise_block(gateway, block, pace)
                explorer.cache(block.header.number, line)
    shown = [lines[height] for height in reversed(heights)]
    return respond({"blocks": shown, "next_before": first if first > 1 else None, "height": head})


async def _filled(request: web.Request, last: int, limit: int) -> list[responses.BlockLine]:
    """The summaries of the newest `limit` blocks up to `last` that have transactions, newest first."""
    gateway = request.app[GATEWAY]
    explorer = request.app[EXPLORER]
    explorer.charge(request, 1)
    found: list[responses.BlockLine] = []
    await take_slot(is_bulk=True)
    pace = Pace()
    for height in await gateway.chain.reported_filled_heights(last, limit):
        if (line := explorer.cached([height]).get(height)) is None:
            explorer.charge(request, 1)
            line = await summarise_block(gateway, await gateway.chain.block(height), pace)
            explorer.cache(height, line)
        if not line["empty"]:
            found.append(line)
        if len(found) == limit:
            break
    return found


@operation(
    "GET /api/blocks/{block}",
    "read",
    "network",
    responses.ShownBlock,
    _BLOCK,
    _FIRST,
    problems=(404, 503),
    admission=Admission.BULK_READ,
)
async def block(request: web.Request) -> Json[responses.ShownBlock]:
    """Get a final block by height or hash, with its header, certificate, and up to 100 transaction summaries."""
    gateway = request.app[GATEWAY]
    explorer = request.app[EXPLORER]
    first = number_of(request, _FIRST, 0)
    explorer.charge(request, TRANSACTION_PRICE)
    found = await _block(request, request.match_info["block"])
    return respond(await block_view(gateway, found, first))


async def _block(request: web.Request, name: str) -> FinalBlock:
    chain = request.app[GATEWAY].chain
    height = number_of_text(name)
    if height is not None and len(name) < 64:  # a longer text is a hash
        found = await chain.find_block_at(height)
        detail = f"There is no final block {height}; the last final one is {chain.head.number}."
    else:
        found = await chain.find_block(hash_of(name, "block", _BLOCK_EXPECTED))
        detail = "No final block has this hash."
    if found is None:
        raise Problem(404, "unknown-block", detail)
    return found


@operation(
    "GET /api/transactions/{hash}",
    "read",
    "network",
    responses.ShownTransaction,
    _HASH,
    _FIRST_BALLOT,
    problems=(404, 503),
    admission=Admission.BULK_READ,
)
async def transaction(request: web.Request) -> Json[responses.ShownTransaction]:
    """Get a transaction of a final block, with its ballots, input, events, created contract, revert reason and bytes.

    Its bytes may hold ballots, and a contract may repeat them. So the caller gets them, in any form, only if it may
    also read `/log/{log}/leaves`.
    """
    gateway = request.app[GATEWAY]
    explorer = request.app[EXPLORER]
    hash_ = hash_of(request.match_info["hash"], "hash")
    first = number_of(request, _FIRST_BALLOT, 0)
    explorer.charge(request, TRANSACTION_PRICE)
    located = await gateway.chain.find_transaction(hash_)
    if located is None:
        raise Problem(
            404, "unknown-transaction", "According to a quorum of validators, no final block has this transaction."
        )
    with_bytes = may_read(request, LEAVES)
    return respond(await whole_transaction(gateway, *located, first_ballot=first, with_bytes=with_bytes))


@operation("GET /api/addresses/{address}", "read", "network", responses.ShownAddress, _ADDRESS, problems=(503,))
async def address(request: web.Request) -> Json[responses.ShownAddress]:
    """Get an account's balance, nonce, code and roles, as of the last final block."""
    explorer = request.app[EXPLORER]
    text = request.match_info["address"]
    if not re.fullmatch(ADDRESS_PATTERN, text):
        raise not_valid("address", text, _ADDRESS.text)
    explorer.charge(request, ADDRESS_PRICE)
    return respond(await address_view(request.app[GATEWAY], bytes.fromhex(text[2:])))


@operation(
    "GET /api/search",
    "read",
    "network",
    responses.SearchResult,
    _WANTED,
    problems=(503,),
    admission=Admission.BULK_READ,
)
async def find(request: web.Request) -> Json[responses.SearchResult]:
    """Search by id for an address, block, transaction, batch, election or ballot.

    To find a ballot, give its record id or your own transaction id. Only the newest 100 elections are searched for
    ballots. A search finds only what the caller may also look up directly, so finding a ballot needs the same
    permission as `/api/votes/transaction-status`. A transaction id is looked for only in the elections of organisers
    for whom the API key acts.
    """
    text = request.query.get("q", "")
    if not text:
        raise not_valid("q", text, "1 to 256 characters")
    kinds = [kind for kind, path in LOOKUPS.items() if may_read(request, path)]
    explorer = request.app[EXPLORER]
    explorer.charge(request, SEARCH_PRICE)
    found = await search(request.app[GATEWAY], text.strip(), kinds, reader_of(request, LOOKUPS["ballot"]))
    if not found and (root := hash_or_none(text.strip())) is not None:
        return respond({"found": found, "note": ROOTS_NOTE.format(root=root.hex())})
    return respond({"found": found})


def setup(app: web.Application) -> None:
    """Add the explorer's state to the application."""
    app[EXPLORER] = ExplorerState()
