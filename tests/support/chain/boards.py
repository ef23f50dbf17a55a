"""A secret election that ranks and scores on a lone node, with trustees who may lie on its board."""

from collections.abc import Sequence

from chain.contracts.elections import board, records, storage
from chain.contracts.elections.records import Outcome
from chain.election.question import Answer
from chain.secret.board import Count, begin
from chain.secret.group import multiply_base
from chain.secret.trustees import TrusteeGroup
from tests.support.chain.meeting import MOTION, Meeting
from tests.support.chain.ranked import SCHULZE, STAR
from tests.support.node.lone_node import VALIDATOR_KEYS, LoneNode

_REGRETTED: list[Answer] = [{"Cy": 1}, [1], {"Cy": 5}]
_ANSWERS: list[list[Answer]] = [
    [{"Bo": 1, "Ada": 2}, [0], {"Ada": 5, "Bo": 1}],
    [{"Bo": 1, "Ada": 2}, [0], {"Ada": 4}],
    [{"Ada": 1, "Cy": 2}, [1], {"Bo": 5, "Cy": 2}],
    [{"Bo": 1, "Cy": 1}, [0], {"Ada": 3, "Bo": 2}],
    [{}, [], {}],
]
ORDER, SCORES = [["Bo"], ["Ada"], ["Cy"]], {"Ada": 12, "Bo": 8, "Cy": 2}


class Ranking(Meeting):
    """Five have voted, one of them twice, and the election is closed. Trustees are numbers from 1."""

    def __init__(self, node: LoneNode | None = None, weights: Sequence[int] = ()) -> None:
        super().__init__(node)
        self.create(weights=weights, questions=(SCHULZE, MOTION, STAR), revote=True)
        self.vote(_REGRETTED, *_ANSWERS[1:])
        self.last = self.ballot(0, _ANSWERS[0])
        assert self.cast(self.last) == [Outcome.ACCEPTED]
        self.close()
        state, form = self.node.chain.state(), self.paper.form
        assert form is not None
        cast = [records.ballot_at(state, self.stored, at).content for at in range(storage.read_log(state, self.id)[0])]
        self.count: Count = begin(form, TrusteeGroup(2, form.key, tuple(map(multiply_base, self.shares))), cast)

    def made(self, trustee: int) -> bytes:
        """The trustee's honest upload for the next step."""
        return self.count.make_upload(self.shares[trustee - 1])

    def upload(self, trustee: int, data: bytes = b"", step: int = 0) -> None:
        """Post an upload, by default the honest one for the next step. `count` follows."""
        data, step = data or self.made(trustee), step or self.count.step
        for index, chunk in enumerate(board.chunks_of(data)):
            self.do("upload", step, index, chunk, key=VALIDATOR_KEYS[trustee - 1])
        self.count = self.count.after(board.Upload(trustee, step, len(data), board.upload_hash(data)), data)

    def attest(self, hash_: bytes = b"") -> None:
        """Let two trustees attest a hash, by default the true one."""
        for key in VALIDATOR_KEYS[:2]:
            self.do("attest", hash_ or self.count.attested_hash(), key=key)

    def shuffle_and_decrypt(self) -> "Ranking":
        """Trustee 2 lies in step 1 and in its decryption, and trustee 1 loses the race for step 1."""
        late = self.made(1)
        self.upload(2, late[32:64] + late[32:])
        self.upload(3)
        self.upload(1, late, step=1)
        self.upload(1)
        self.upload(3)
        self.upload(2, self.made(1))
        self.upload(1)
        return self
