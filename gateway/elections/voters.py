"""Reads and caches the credential lists of elections that use voter codes. The lists are verified with proofs."""

import asyncio
from bisect import bisect_left
from collections import OrderedDict

from light.reads import ChainReader

BYTES_MAX = 64 << 20  # limit on the total size of cached lists; the newest list is always kept
_SIZE = 32


class Voters:
    """Caches each election's list of public credentials. Use it only once the election's list is complete."""

    def __init__(self, chain: ChainReader) -> None:
        self._chain = chain
        # Maps each election to its credentials: big-endian, sorted in ascending order, and concatenated.
        self._lists: OrderedDict[int, bytes] = OrderedDict()
        self._reading = asyncio.Lock()

    async def may_vote(self, election: int, credential: bytes) -> bool:
        """Whether a public credential is on the election's credential list. Raises NoValidator."""
        if election not in self._lists:
            async with self._reading:  # read the list only once, even if many voters arrive at the same time
                if election not in self._lists:
                    points = await self._chain.credentials(election)
                    self._keep(election, b"".join(point[::-1] for point in points))
        listed = self._lists[election]
        self._lists.move_to_end(election)
        places, wanted = range(0, len(listed), _SIZE), credential[::-1]
        place = bisect_left(places, wanted, key=lambda at: listed[at : at + _SIZE])
        return listed[place * _SIZE : (place + 1) * _SIZE] == wanted

    def _keep(self, election: int, listed: bytes) -> None:
        self._lists[election] = listed
        while len(self._lists) > 1 and sum(map(len, self._lists.values())) > BYTES_MAX:
            self._lists.popitem(last=False)
