"""The types of the requests' JSON bodies. A gateway's page `/docs` describes each field.

They serve type checkers only: the client sends any mapping as it is. A test holds their fields against the OpenAPI
document. Python 3.10 lacks `NotRequired`, so the required fields are in a private base class.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict
from uuid import UUID

from psephos_client.responses import Receipt, TreeStep

ElectionId = int | str | UUID
Id = int | str | UUID
Answers = Sequence[Sequence[int | str] | Mapping[str, int]]


class _VoteBody(TypedDict):
    election_id: ElectionId
    transaction_id: Id


class VoteBody(_VoteBody, total=False):
    """One vote, with exactly one of `choice`, `choices`, `answers`, `encrypted_vote` and `signed_vote`."""

    voter_id: Id | None
    choice: int | str | None
    choices: Sequence[int | str] | None
    answers: Answers | None
    encrypted_vote: str | Mapping[str, Any] | None
    signed_vote: str | None


class _OptionBody(TypedDict):
    name: str


class OptionBody(_OptionBody, total=False):
    """An option with a description."""

    description: str
    ratio: str | None


class _QuestionFields(TypedDict, total=False):
    description: str
    min: int
    max: int
    blank: bool


class _QuestionBody(_QuestionFields):
    title: str
    options: Sequence[str | OptionBody]


class QuestionBody(_QuestionBody, total=False):
    """One question of an election."""

    type: Literal["choose", "rank", "score"]
    method: Literal["schulze", "stv", "star"] | None
    unranked: Literal["last", "ignored"] | None
    seats: int
    majority: str | None
    majority_to_win: str | None
    none_of_the_above: int | None
    random_order: bool


class _ElectionBody(_QuestionFields):
    election_id: ElectionId
    title: str


class ElectionBody(_ElectionBody, total=False):
    """A new election, with either `options` or `questions`. Times are seconds since 1970."""

    options: Sequence[str | OptionBody] | None
    questions: Sequence[QuestionBody] | None
    kinds: Literal["open", "sealed", "both", "secret"]
    credentials: Literal["derived", "codes"]
    roll: bool | None
    revote: bool
    quorum: str | None
    ballots_min: int | None
    opens_at: int | None
    closes_at: int | None
    delivery_grace_s: int | None
    registrars: Sequence[str]
    texts: Mapping[str, str]
    voter_key: Literal["shared", "random"]


class RevokedVoter(TypedDict, total=False):
    """A voter: by `credential` if the voters have codes, and by `voter_id` otherwise."""

    voter_id: Id | None
    credential: str | None


class AddedVoter(RevokedVoter, total=False):
    """A voter, and the weight of the voter's ballot."""

    weight: int


class _ProofBody(TypedDict):
    proof: Sequence[TreeStep] | Sequence[str]


class ProofBody(_ProofBody, total=False):
    """A proof, with `leaf`, `leaf_hash` or `product_id`; and with `root`, `batch_id` or `anchor_receipt`."""

    leaf: Any
    leaf_hash: str | None
    product_id: str | None
    root: str | None
    batch_id: str | UUID | None
    anchor_receipt: Receipt | None
    index: int | None
    tree_size: int | None
    algorithm: str | None
    format: Literal["psephos-tree-proof"] | None
    version: int | None
