"""Election keys. A key is either derived from the shared master secret, or random and private to this gateway."""

import asyncio
import re
import secrets
from collections import OrderedDict
from functools import lru_cache
from itertools import islice
from pathlib import Path

from chain.domain import Domain
from gateway.elections.nullifier import MASTER_SECRET_BYTES, ElectionKey, election_key
from gateway.messages.problems import Unavailable
from serving.disk.files import delete, exists, make_folder, write_atomically
from serving.disk.keyfiles import read_secret
from serving.monitoring.warnings import WriteTimer
from serving.process.tasks import in_thread

KEPT = 1_024  # size of the cache of derived keys; an evicted key is quick to derive again
RANDOM_MAX = 10_000

KEY_FILE_NAME = re.compile(r"(\d{1,78})\.key", re.ASCII)


class ElectionKeys:
    """Finds an election's key by the key's check value, which is on the chain.

    A random key is saved to disk before its check value is published. If the file is lost, the gateway can neither
    accept votes in that election nor distinguish a retry from a second vote. Once a key is erased, nobody can link
    ballots to voters.
    """

    def __init__(self, master_secret: bytes, domain: Domain, folder: Path, writes: WriteTimer) -> None:
        """Load the random keys from `folder`. Raises SecretError, OSError."""
        self._master_secret = master_secret
        self._domain = domain
        self._folder = folder
        self._writes = writes
        self.derived = lru_cache(KEPT)(self._derive)  # the public method: `_derive` with a cache
        self._random: OrderedDict[int, ElectionKey] = OrderedDict()
        self._writing = asyncio.Lock()
        if exists(folder) and folder.is_dir():
            for path in folder.iterdir():
                if (match := KEY_FILE_NAME.fullmatch(path.name)) is not None:
                    id_ = int(match[1])
                    self._random[id_] = ElectionKey(read_secret(path, "an election's key"), id_)

    def _derive(self, id_: int) -> ElectionKey:
        """Derive the election's key from the master secret. All gateways with that secret get the same key."""
        return ElectionKey(election_key(self._master_secret, self._domain, id_), id_)

    def random(self, id_: int) -> ElectionKey | None:
        """The election's random key, if this gateway has one."""
        return self._random.get(id_)

    def next_random_ids(self, count: int) -> list[int]:
        """The ids of up to `count` elections that have a random key here. Each call continues after the last."""
        ids = list(islice(self._random, count))
        for id_ in ids:
            self._random.move_to_end(id_)
        return ids

    def matching(self, id_: int, check: bytes | None) -> ElectionKey:
        """Return the random key if it matches the check value, otherwise the derived key.

        `check` is None if the election has not been read from the chain yet. Then any stored random key is used.
        """
        random = self._random.get(id_)
        if random is not None and check in (None, random.check):
            return random
        return self.derived(id_)

    async def make(self, id_: int) -> ElectionKey:
        """Create and store a random key, or return the existing one. Raises Unavailable if a key cannot be stored."""
        async with self._writing:
            if (made := self._random.get(id_)) is not None:
                return made
            if len(self._random) >= RANDOM_MAX:
                raise Unavailable("too-many-keys", f"{RANDOM_MAX} random keys are stored already, which is the limit.")
            key = secrets.token_bytes(MASTER_SECRET_BYTES)
            try:
                await in_thread(self._writes.run, _write, self._folder / f"{id_}.key", key)
            except OSError as error:
                detail = f"The election's key cannot be stored: {error.strerror}."
                raise Unavailable("not-durable", detail) from None
            self._random[id_] = ElectionKey(key, id_)
            return self._random[id_]

    async def erase(self, id_: int) -> None:
        """Delete a random key and its file. The disk may still hold its bytes afterwards. Raises OSError."""
        key = self._random.pop(id_, None)  # at once, so that no new election gets a key that is about to vanish
        async with self._writing:
            if key is None or id_ in self._random:  # a newer key has taken the file's place
                return
            path = self._folder / f"{id_}.key"
            try:
                await in_thread(self._writes.run, delete, path)
            except OSError:
                if await in_thread(exists, path):
                    self._random[id_] = key  # for the next attempt
                raise


def _write(path: Path, key: bytes) -> None:
    make_folder(path.parent)
    write_atomically(path, key.hex() + "\n", mode=0o600)
