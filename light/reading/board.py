"""Reads the board of a shuffled election from the validators, and applies the rule (`chain.secret.board`) to it.

The contract's slots prove which uploads are complete, in which order, and their hashes. Views serve their bytes.
"""

import asyncio
from functools import partial

from chain.contracts.elections import board
from chain.contracts.elections.board import Upload
from chain.contracts.elections.records import unpack_record
from chain.election.result import Sums
from chain.secret.ballot import InvalidBallot
from chain.secret.board import Count, begin
from light.checking.proofs import NotProven
from light.checking.record_format import BoardCount, Disputed, Facts, read_facts
from light.checking.records import ELECTIONS_ABI
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool, Validator
from light.reading.definitions import ProvenElection
from light.reading.logs import Logs
from light.reading.reads import ChainReader


class BoardReader:
    """Verified reads of boards. Its methods raise NoValidator. They compute in a thread, for seconds at a time."""

    def __init__(self, pool: Pool, follower: Follower, chain: ChainReader) -> None:
        self._pool = pool
        self._follower = follower
        self._chain = chain

    async def check(self, election: ProvenElection) -> Sums:
        """Verify the whole count of a counted election, from its ballots on, and return the decrypted ballots.

        Raises Disputed if the board does not give the count that the trustees have attested.
        """
        header = self._follower.head.header
        form = election.paper.form
        facts = await self._chain.read_storage(lambda slots: read_facts(slots, election.id, header.timestamp), header)
        if facts is None or form is None or facts.board is None or facts.board.attested is None:
            raise NoValidator(f"the block in which election {election.id} was counted has not arrived yet")
        group, _ = await self._chain.trustees(facts.stored.ceremony)
        try:
            first = await asyncio.to_thread(begin, form, group, await self._last_ballots(facts))
        except InvalidBallot as error:
            raise Disputed(f"the chain has taken an invalid ballot: {error}") from None
        return await asyncio.to_thread((await self.follow(first, facts)).attested_sums, facts)

    async def _last_ballots(self, facts: Facts) -> list[bytes]:
        last: dict[bytes, bytes] = {}
        logs = Logs(self._pool, self._follower, self._chain, self._follower.domain)
        async for records in logs.records(facts.stored.id, facts.log_size, facts.log_root):
            last.update((record.nullifier, record.content) for record in map(unpack_record, records))
        return list(last.values())

    async def follow(self, first: Count, facts: Facts) -> BoardCount:
        """Apply the rule to the board of `facts`, fetching only the uploads that it wants.

        Until the election is counted, the board can still change, and none of it is read.
        """
        if facts.board is None or facts.board.attested is None:
            return BoardCount(first, first, (), {})
        id_ = facts.stored.id
        count = first
        contents = {}
        uploads = await self._pool.first_proof("the board", partial(self._uploads, id_, facts.board.hash))
        for upload in uploads:
            if count.wants(upload):
                data = contents[upload] = await self._pool.first_proof("an upload", partial(self._content, id_, upload))
                count = await asyncio.to_thread(count.after, upload, data)
        return BoardCount(first, count, uploads, contents)

    async def _uploads(self, id_: int, hash_: bytes, validator: Validator) -> tuple[Upload, ...]:
        listed, _, _ = await self._chain.view_at(validator, ELECTIONS_ABI, "board", id_)
        uploads = tuple(Upload(*fields) for fields in listed)
        if board.board_hash(uploads) != hash_:
            raise NotProven("the served list of uploads does not match the hash on the chain")
        return uploads

    async def _content(self, id_: int, upload: Upload, validator: Validator) -> bytes:
        view = partial(self._chain.view_at, validator, ELECTIONS_ABI, "chunk")
        chunks = list[bytes]()
        for index in range(upload.chunks):
            chunks += await view(id_, upload.trustee, upload.step, index)
            if len(chunks[-1]) != min(board.CHUNK_BYTES, upload.size - index * board.CHUNK_BYTES):
                raise NotProven(f"it does not serve chunk {index} of trustee {upload.trustee}'s upload")
        if board.upload_hash(data := b"".join(chunks)) != upload.hash:
            raise NotProven("the served upload does not match the hash on the chain")
        return data
