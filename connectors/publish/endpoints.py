"""Several JSON-RPC endpoints of one public chain: a response counts if more than half of them agree."""

import asyncio
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from typing import Any, TypeVar
from urllib.parse import urlsplit

from light.following.call_meter import Transfer
from light.following.rpc_client import RpcClient, RpcFailure, gather_responses, hex_int
from serving.network.link_estimate import SLOWEST_BYTES_PER_S

TIMEOUT_S = 10.0
RESPONSE_BYTES_MAX = 32 << 20  # the largest blocks, with their transactions, are a few megabytes in size
LARGE_WITHIN_S = TIMEOUT_S + RESPONSE_BYTES_MAX / SLOWEST_BYTES_PER_S

T = TypeVar("T", bound=Hashable)


class NoMajority(RuntimeError):
    """Too few endpoints gave the same response. The caller should try again later."""


class Endpoints:
    """Asks all endpoints at once, so that no single slow, broken or dishonest endpoint can determine the result."""

    def __init__(self, urls: Sequence[str]) -> None:
        self.urls = tuple(urls)
        self.majority = len(self.urls) // 2 + 1
        self._rpc = RpcClient(
            connections_max=4 * len(self.urls),
            hosts=len(self.urls),
            uses_proxy=True,
            user_agent="psephos",
            response_bytes_max=RESPONSE_BYTES_MAX,
        )

    async def close(self) -> None:
        """End all connections."""
        await self._rpc.close()

    async def ask(self, url: str, method: str, *parameters: object) -> Any:
        """One endpoint's response. Raises RpcFailure or ValidatorRefusal."""
        return await self._rpc.call(url, method, parameters, TIMEOUT_S)

    async def ask_large(self, url: str, method: str, *parameters: object) -> Any:
        """Like `ask`, for a response that may need long on a low-bandwidth link."""
        try:
            async with asyncio.timeout(LARGE_WITHIN_S):
                return await self._rpc.call(url, method, parameters, TIMEOUT_S, Transfer())
        except TimeoutError:
            raise RpcFailure(f"has not finished its answer within {LARGE_WITHIN_S:.0f} s") from None

    async def ask_all(self, method: str, *parameters: object) -> list[Any]:
        """Call all endpoints. Returns the response of each, or the RpcFailure or ValidatorRefusal that it caused."""
        return await gather_responses(self.ask(url, method, *parameters) for url in self.urls)

    async def number(self, method: str, *parameters: object, field: str | None = None) -> int:
        """The largest N for which a majority of the endpoints report at least N. Raises NoMajority.

        A minority cannot inflate this number.
        """
        found = []
        errors = []
        for url, response in zip(self.urls, await self.ask_all(method, *parameters), strict=True):
            value = response.get(field) if field is not None and isinstance(response, dict) else response
            try:
                found.append(hex_int(value))
            except RpcFailure as error:
                errors.append(f"{host_of(url)}: {response if isinstance(response, Exception) else error}")
        if len(found) < self.majority:
            raise NoMajority(f"only {len(found)} of {len(self.urls)} endpoints answer {method} ({'; '.join(errors)})")
        return sorted(found, reverse=True)[self.majority - 1]

    async def agreed(self, method: str, *parameters: object, read: Callable[[Any], T]) -> T:
        """The value that `read` finds in the responses of a majority. Raises NoMajority.

        Null, an error, and a response that `read` fails on are no responses: the endpoint may just be behind or busy.
        """
        said: Counter[T] = Counter()
        errors = []
        for url, response in zip(self.urls, await self.ask_all(method, *parameters), strict=True):
            try:
                said[read(response)] += 1
            except (RpcFailure, KeyError, TypeError):
                errors.append(
                    f"; {host_of(url)}: {response if isinstance(response, Exception) else 'does not have it'}"
                )
        for value, count in said.items():
            if count >= self.majority:
                return value
        raise NoMajority(f"fewer than {self.majority} of {len(self.urls)} endpoints agree on {method}{''.join(errors)}")


def host_of(url: str) -> str:
    """An endpoint's name in logs: only its host, since the path or user name in a URL often holds a secret."""
    return urlsplit(url).netloc.rpartition("@")[2]
