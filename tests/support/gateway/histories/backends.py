"""The two ways in which a history's votes reach the gateways: by plain HTTP, or through psephos-client and proxies."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from psephos_client import AsyncClient, OutcomeUnknown, Refused
from tests.support.gateway.histories.record import ClientCall, Vote
from tests.support.gateway.histories.stage import Stage, say
from tests.support.gateway.two_gateways import Site

SendVotes = Callable[[Site, Sequence[Vote]], Awaitable[None]]  # the site is a running one that the generator suggests
Backend = Callable[[Stage, Sequence[Site], random.Random], AbstractAsyncContextManager[SendVotes]]

PROXY_STATUSES = (200, 302, 403, 404, 499, 502, 504)
HOPELESS_TIMEOUT_S = 3  # for calls that may find no gateway. The default of a minute would only cost CPU time


@contextlib.asynccontextmanager
async def plain_http(stage: Stage, _sites: Sequence[Site], chance: random.Random) -> AsyncIterator[SendVotes]:
    """A backend that sends each vote once, to the suggested gateway."""

    async def send(site: Site, votes: Sequence[Vote]) -> None:
        headers = chance.choice([{}, {"Prefer": "wait=0"}])
        await stage.post_votes(site, votes, headers, as_batch=len(votes) > 1)

    yield send


class Proxy:
    """A reverse proxy in front of one gateway. It forwards each request, but may then answer for itself."""

    def __init__(self, stage: Stage, site: Site) -> None:
        self._stage = stage
        self.site = site
        self.votes: dict[str, Vote] = {}  # those that may come, by transaction id
        self.own_status: int | None = None  # if set, it replaces the gateway's responses
        self.kills_gateway = False  # whether the gateway dies right after its next response to a vote
        self._last_request = asyncio.Lock()  # concurrent callers must not kill the gateway twice

    async def handle(self, request: web.BaseRequest) -> web.Response:
        async with self._last_request if self.kills_gateway else contextlib.nullcontext():
            return await self._forward(request)

    async def _forward(self, request: web.BaseRequest) -> web.Response:
        if not self.site.is_up:
            return web.Response(status=self.own_status or 502, text="No upstream")
        headers = {name: value for name, value in request.headers.items() if name == "Prefer"}
        if request.method == "GET":
            response = await self.site.api.get(request.path, headers=headers, **request.query)
        else:
            body = await request.json()
            votes = [self.votes[item["transaction_id"]] for item in body.get("votes", [body])]
            response = await self._stage.post_votes(self.site, votes, headers, as_batch="votes" in body)
            if self.kills_gateway:
                await self._stage.stop(self.site, kill=True)
        if self.own_status is not None:
            say("the proxy of", self.site.name, "answers", self.own_status)
            return web.Response(status=self.own_status, text="<h1>Please sign in</h1>", content_type="text/html")
        passed = {name: value for name, value in response.headers.items() if name in ("content-type", "retry-after")}
        return web.Response(status=response.status_code, body=response.content, headers=passed)


@contextlib.asynccontextmanager
async def through_client(stage: Stage, sites: Sequence[Site], chance: random.Random) -> AsyncIterator[SendVotes]:
    """A backend with one long-lived client, which chooses the gateways itself. Proxies fail anew for each call."""
    proxies = [Proxy(stage, site) for site in sites]
    under_way: set[asyncio.Task[web.Response]] = set()

    async def serve(proxy: Proxy, request: web.BaseRequest) -> web.Response:
        """Finish a request even if the client hangs up, so that the history has the gateway's response."""
        await request.read()
        task = asyncio.create_task(proxy.handle(request))
        under_way.add(task)
        return await asyncio.shield(task)

    async def send(_site: Site, votes: Sequence[Vote]) -> None:
        faulty_share = chance.choice([0, 0, 0, 0, 0.3, 0.3, 1])
        status = chance.choice(PROXY_STATUSES)
        for proxy in proxies:
            proxy.votes.update((vote.transaction_id, vote) for vote in votes)
            proxy.own_status = status if chance.random() < faulty_share else None
            proxy.kills_gateway = chance.random() < 0.02
        sound = frozenset(proxy.site.name for proxy in proxies if not (proxy.own_status or proxy.kills_gateway))
        wait = chance.random() < 0.7
        election = votes[0].election
        now = stage.history.now
        able = [site for site in sites if site.name in sound and now.can_cast(site.name, election)]
        has_hope = bool(able) and now.is_open(election) and not election.revote
        # The hardest case is rare among the generator's faults: all gateways answer, and only the last can deliver.
        cut_off = able[:-1] if has_hope and wait and chance.random() < 0.6 else []
        for site in cut_off:
            stage.connect(site, 0)
        began_s = time.time()
        # Several votes go into one call, or each has its own caller. Concurrent callers share a request.
        calls = [votes] if len(votes) == 1 or chance.random() < 0.3 else [[vote] for vote in votes]
        submit = partial(_submit, client, wait=wait, timeout_s=None if has_hope else HOPELESS_TIMEOUT_S)
        outcomes = [outcome for ended in await asyncio.gather(*map(submit, calls)) for outcome in ended]
        for vote, outcome in zip(votes, outcomes, strict=True):
            say("the client", "with" if wait else "without", "wait:", *vote, outcome)
            stage.history.client_calls.append(ClientCall(vote, wait, began_s, time.time(), sound, outcome))
        while under_way:
            await under_way.pop()
        for site in cut_off:
            stage.connect(site, 3)

    async with contextlib.AsyncExitStack() as stack:
        servers = [await stack.enter_async_context(RawTestServer(partial(serve, proxy))) for proxy in proxies]
        client = await stack.enter_async_context(AsyncClient([str(server.make_url("")) for server in servers]))
        client._pool.chance = random.Random(chance.random()).random  # so that the seed fixes its jitter, too
        yield send


async def _submit(client: AsyncClient, votes: Sequence[Vote], **options: Any) -> list[str]:
    """Make one call of the client. Returns the outcome of each vote, as `ClientCall` names it."""
    bodies: list[Any] = [vote.body() for vote in votes]
    election, voter, choice, transaction_id = votes[0]
    responses: Sequence[Any]
    try:
        if len(votes) > 1:
            responses = (await client.submit_votes(bodies, **options))["results"]
        elif sealed := bodies[0].get("encrypted_vote"):
            responses = [await client.submit_vote(voter, election.id, sealed, transaction_id, **options)]
        else:
            responses = [await client.submit_choice(voter, election.id, choice, transaction_id, **options)]
    except Refused:
        return ["rejected"] * len(votes)
    except OutcomeUnknown as error:
        responses = error.outcomes or [None] * len(votes)
    return [response["status"] if response else "unknown" for response in responses]
