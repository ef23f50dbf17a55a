"""A gateway serves before it has done the slow work that few callers need."""

import asyncio
import threading
from typing import Any

import pytest

from gateway.api import documentation
from tests.support.gateway_network import Network, openapi_checker, until


async def test_the_document_is_built_once_at_first_use_while_votes_go_on(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    openapi_checker()  # builds a document of its own
    build, may_end = documentation.openapi, threading.Event()
    builds: list[object] = []

    def slowly(*arguments: Any, **named: Any) -> dict[str, Any]:
        assert threading.current_thread() is not threading.main_thread()
        builds.append(arguments)
        assert may_end.wait(60)
        return build(*arguments, **named)

    monkeypatch.setattr(documentation, "openapi", slowly)
    async with network.gateway() as (_, api):
        assert (await api.get("/ready")).is_success
        assert len(builds) == 0
        asking = asyncio.gather(api.get("/openapi.json"), api.get("/docs"))
        await until(lambda: builds, "the build begins")
        assert (await api.vote("alice")).is_success
        may_end.set()
        assert all("/api/votes/submit" in answer.text for answer in await asking)
        assert len(builds) == 1
