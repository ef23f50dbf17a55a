"""The one declaration of each of the gateway's responses.

A response is a TypedDict, so at run time it is a plain dictionary, and nothing validates it. mypy checks the code that
builds it. The OpenAPI document is made from the same type, with the descriptions and examples in its annotations.
"""

from typing import TYPE_CHECKING, Annotated, Any, Literal, NotRequired

from pydantic import Field, with_config
from typing_extensions import TypeAliasType, TypedDict

from chain.election.result import METHODS
from light.checking.completeness import DeliveryOutcome
from light.checking.identifiers import ELECTION_ID_PATTERN, JSON_SAFE_MAX

HASH = "0x3f1c9a1f6d0e4f5b8a7c6d5e4f3a2b1c0d9e8f7a6b5c4d3e2f1a0b9c8d7e6f5a"
BLOCK = "0x9d3b5c7e1f2a4b6c8d0e2f4a6b8c0d2e4f6a8b0c2d4e6f8a0b2c4d6e8f0a2b4c"
ADDRESS = "0x70997970c51812dc3a010c7d01b50e0d17dc79c8"
BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
ROOT = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
TRACKER = "n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCgg"
TIME = "2026-11-21T12:00:00Z"

Source = Literal["poa", "journal"]
ElectionKinds = Literal["open", "sealed", "both", "secret"]
ElectionStateName = Literal["scheduled", "open", "delivering", "closed", "cancelled"]
VoterKey = Literal["shared", "random", "none", "elsewhere"]
if TYPE_CHECKING:
    Method = str
else:
    Method = Literal[*METHODS]
AnchorStatus = Literal["pending", "processing", "completed", "failed"]
CallbackStatus = Literal["pending", "delivered", "failed"]

Hash = Annotated[str, Field(pattern="^0x[0-9a-f]{64}$", examples=[HASH])]
BlockHash = Annotated[str, Field(pattern="^0x[0-9a-f]{64}$", examples=[BLOCK])]
OptionalHash = Annotated[str | None, Field(examples=[HASH])]
OptionalBlockHash = Annotated[str | None, Field(examples=[BLOCK])]
Height = Annotated[int, Field(ge=0, examples=[1207])]
OptionalHeight = Annotated[int | None, Field(examples=[1207])]
Index = Annotated[int | None, Field(description="the record's position in the log, from 0", examples=[41])]
# One named type for bodies, paths, queries and responses, so that a generated client can pass an id on.
ElectionId = TypeAliasType(
    "ElectionId", Annotated[int, Field(ge=0, le=JSON_SAFE_MAX)] | Annotated[str, Field(pattern=ELECTION_ID_PATTERN)]
)
ElectionIdOut = Annotated[
    ElectionId,
    Field(description="a number up to 2^53 - 1; a larger id is a string (a UUID or decimal digits)", examples=[1]),
]
Level = Annotated[int, Field(ge=1, le=5, description="degradation level, from 1 (healthy) to 5", examples=[1])]
Cause = Literal["no_quorum", "undecided", "lagging", "undelivered", "too_large", "history"]
CauseOfWaiting = Annotated[
    Cause | None,
    Field(
        description="why records wait: no quorum answers; the validators answer but decide nothing; this gateway lags "
        "behind them; they have not taken its records; they refuse a transaction as too large; or they lack final "
        "blocks. null if nothing holds records up",
        examples=[None],
    ),
]
Warning_ = Annotated[str, Field(examples=["no quorum of validators: records wait in the journal"])]
Uuid = Annotated[str, Field(examples=["0f8e7d6c-5b4a-5f3e-8d2c-1b0a9f8e7d6c"])]
BatchId = Annotated[str, Field(examples=[BATCH])]
MerkleRoot = Annotated[str, Field(pattern="^[0-9a-f]{64}$", examples=[ROOT])]
Hashes = list[Hash]
LogName = Annotated[str, Field(examples=["anchors"])]
LogSize = Annotated[int, Field(ge=0, examples=[2])]
Time = Annotated[str, Field(description="ISO 8601, UTC", examples=[TIME])]
OptionalTime = Annotated[str | None, Field(description="ISO 8601, UTC", examples=[TIME])]


class Response(TypedDict):
    """A JSON response. Later versions may add fields, but will not remove any."""


class Degradation(Response):
    """The gateway's level of degradation. At level 3 and above, there is also a `warning`."""

    level: Level
    warning: NotRequired[Warning_ | None]


class BlockPlace(Response):
    """The transaction and the block that hold a record."""

    transaction_hash: NotRequired[OptionalHash]
    block_number: NotRequired[OptionalHeight]
    block_hash: NotRequired[OptionalBlockHash]


class SecretFields(Response):
    """Only secret elections have these. `encryption` is the definition in Belenios' format, to encrypt ballots with."""

    ballots_min: NotRequired[Annotated[int | None, Field(examples=[5])]]
    credential_count: NotRequired[
        Annotated[
            int | None,
            Field(description="number of public credentials listed, if the election uses codes", examples=[None]),
        ]
    ]
    credentials_final: NotRequired[
        Annotated[
            bool | None,
            Field(description="with codes: whether the roll is frozen", examples=[None]),
        ]
    ]
    takes_ballots: NotRequired[
        Annotated[
            bool | None,
            Field(description="whether the trustees' key is ready", examples=[True]),
        ]
    ]
    counted: NotRequired[Annotated[bool | None, Field(examples=[False])]]
    trustees: NotRequired[Annotated[int | None, Field(examples=[3])]]
    trustees_needed: NotRequired[
        Annotated[int | None, Field(description="number of trustees needed to decrypt", examples=[2])]
    ]
    trustees_done: NotRequired[
        Annotated[
            int | None,
            Field(
                description="how many trustees have finished the current step (key generation, or later decryption)",
                examples=[0],
            ),
        ]
    ]
    encryption: NotRequired[Annotated[str | None, Field(examples=[None])]]


class OptionResponse(Response):
    """Something that a voter can choose."""

    name: Annotated[str, Field(examples=["Ada"])]
    description: Annotated[str, Field(examples=[""])]
    ratio: NotRequired[Annotated[str, Field(description="by how much it must beat `none_of_the_above`")]]


class QuestionResponse(Response):
    """A question and its rule. With a `majority`, it is a motion. `max` of a `score` question is the highest score."""

    type: Annotated[Literal["choose", "rank", "score"], Field(examples=["choose"])]
    method: NotRequired[Annotated[Method, Field(description="only if the question ranks or scores")]]
    unranked: NotRequired[Annotated[Literal["last", "ignored"], Field(description="only under Schulze's method")]]
    title: Annotated[str, Field(examples=["Board 2026"])]
    description: Annotated[str, Field(examples=[""])]
    options: list[OptionResponse]
    min: Annotated[int, Field(examples=[1])]
    max: Annotated[int, Field(examples=[1])]
    blank: Annotated[bool, Field(examples=[False])]
    seats: Annotated[int, Field(examples=[1])]
    majority: Annotated[str | None, Field(examples=[None])]
    majority_to_win: NotRequired[Annotated[str, Field(description="the share that each winner needs")]]
    none_of_the_above: NotRequired[Annotated[int, Field(description="the option that each winner must beat, from 0")]]
    random_order: Annotated[bool, Field(examples=[False])]


class RollResponse(Response):
    """The size of a roll, without its revoked entries."""

    voters: Annotated[int, Field(examples=[40])]
    weight: Annotated[int, Field(examples=[40])]
    frozen: Annotated[bool, Field(examples=[False])]


class ElectionResponse(SecretFields):
    """An election's definition and state. `options`, `min`, `max` and `blank` are those of the first question."""

    election_id: ElectionIdOut
    title: Annotated[str, Field(examples=["Board 2026"])]
    options: Annotated[list[str], Field(examples=[["Ada", "Grace"]])]
    min: Annotated[int, Field(examples=[1])]
    max: Annotated[int, Field(examples=[1])]
    blank: Annotated[bool, Field(examples=[False])]
    description: Annotated[str, Field(examples=[""])]
    questions: list[QuestionResponse]
    uuid: Annotated[
        str,
        Field(
            description="the election's id in Belenios' format; it is needed to derive voters' credentials",
            examples=["6TKwCyVim829VhXXzgavSB1oPggyzCAqrSiwWaP17VXs"],
        ),
    ]
    definition_hash: Annotated[Hash, Field(description="the SHA-256 of the definition; a `signed_vote` begins with it")]
    fingerprint: Annotated[
        str | None,
        Field(
            description="the hash that each signed or secret ballot contains, in Base64; null until a secret election "
            "has its key",
            examples=[TRACKER],
        ),
    ]
    credentials: Annotated[Literal["derived", "codes"], Field(examples=["derived"])]
    roll: Annotated[RollResponse | None, Field(description="null if everybody whom a registrar admits may vote")]
    roll_changes: Annotated[int, Field(description="changes to the roll after the opening", examples=[0])]
    revote: Annotated[bool, Field(description="whether a voter's last ballot counts", examples=[False])]
    quorum: Annotated[str | None, Field(examples=[None])]
    extensions: Annotated[int, Field(description="how often the end was moved later", examples=[0])]
    kinds: Annotated[ElectionKinds, Field(examples=["both"])]
    opens_at: Annotated[int | None, Field(description="seconds since 1970; null: at once", examples=[None])]
    closes_at: Annotated[int | None, Field(description="seconds since 1970; null: never", examples=[1_798_761_600])]
    planned_closes_at: Annotated[int | None, Field(description="the end as it was first planned", examples=[None])]
    closed_by_hand: Annotated[bool, Field(examples=[False])]
    delivered_after_end: Annotated[
        int | None,
        Field(description="ballots that reached the chain during the grace; null under version 1", examples=[0]),
    ]
    rules_version: Annotated[int, Field(description="the version of the rules that it keeps", examples=[2])]
    organiser: Annotated[str | None, Field(description="the name of the API key that created it", examples=[None])]
    delivery_grace_s: Annotated[int, Field(examples=[3600])]
    state: Annotated[ElectionStateName, Field(examples=["open"])]
    creator: Annotated[str, Field(examples=[ADDRESS])]
    registrars: Annotated[
        list[str], Field(description="accounts that may cast ballots; [] allows all gateways", examples=[[]])
    ]
    voter_key: Annotated[
        VoterKey,
        Field(
            description="which gateways have the key that derives voters' nullifiers. `shared`: all. `random`: only "
            "this one. `none`: the election has no key. `elsewhere`: this gateway lacks the key, and cannot cast "
            "ballots",
            examples=["shared"],
        ),
    ]
    codes_issued: Annotated[
        int,
        Field(
            description="number of codes on the roll",
            examples=[0],
        ),
    ]


class ShownElection(ElectionResponse):
    """An election, with the texts that voters read."""

    definition: Annotated[
        str,
        Field(
            description="the definition's canonical document, as the chain stores it",
            examples=['{"uuid":"6TKw…","title":"Board 2026","questions":[…],…}'],
        ),
    ]
    texts: Annotated[dict[str, str], Field(description="translations of the texts that voters read", examples=[{}])]
    opens_in_s: Annotated[
        int, Field(description="seconds until `opens_at` by the gateway's clock; 0 once it has come", examples=[0])
    ]
    roll_entries: Annotated[int, Field(description="the roll's entries, which add or revoke a voter", examples=[40])]
    roll_hash: Annotated[Hash, Field(description="the hash over these entries")]
    own_url: NotRequired[
        Annotated[
            str | None,
            Field(
                description="only if gateways share a URL, but not all can serve this election: the address for "
                "voters' links, which is this gateway's own; null if this gateway cannot serve it",
                examples=["http://127.0.0.1:8000"],
            ),
        ]
    ]


class Credential(Response):
    """The voter's code and the election's definition. A voter's device needs only these to encrypt a ballot."""

    credential: Annotated[str, Field(examples=["7KQ4R-2MXWPA-9TCHD-3VNEJF"])]
    uuid: Annotated[str, Field(examples=["6TKwCyVim829VhXXzgavSB1oPggyzCAqrSiwWaP17VXs"])]
    election: Annotated[
        str,
        Field(
            description="the definition in Belenios' format; keep it unchanged, because proofs hash it",
            examples=['{"version":1,"description":"","name":"Board 2026","group":"Ed25519","public_key":"…",…}'],
        ),
    ]


class RepeatedCreation(Response):
    """Tells a request that creates an election from an earlier, equal one."""

    repeated: NotRequired[
        Annotated[
            Literal[True], Field(description="an earlier request has created this election, or waits to be final")
        ]
    ]


class ElectionChange(BlockPlace, RepeatedCreation, Degradation):
    """The status of a call that creates or changes an election."""

    status: Annotated[Literal["confirmed", "pending"], Field(examples=["confirmed"])]
    election_id: ElectionIdOut


class ChangedElection(ElectionResponse, BlockPlace, RepeatedCreation, Degradation):
    """An election after a change that is final."""

    status: Annotated[Literal["confirmed"], Field(examples=["confirmed"])]


ElectionChanged = ChangedElection | ElectionChange


class ElectionPage(Response):
    """Elections in the order of creation."""

    elections: list[ElectionResponse]
    total: Annotated[int, Field(examples=[1])]
    next_cursor: Annotated[str | None, Field(examples=[None])]


class LogPlace(BlockPlace):
    """The location of a ballot in its election's log."""

    ballot_index: NotRequired[Index]


class BallotPlace(LogPlace):
    """A ballot's id, and its location on the chain."""

    record_id: Hash


class StandingBallot(BallotPlace):
    """The ballot that counts for a voter who has voted more than once."""

    status: Annotated[Literal["confirmed", "pending"], Field(examples=["confirmed"])]


class VoteName(Response):
    """The fields that identify a vote for its caller."""

    transaction_id: Annotated[str, Field(examples=["7d0c4b1e-6d0f-4a36-9a53-0b6f9b1f2f11"])]
    election_id: ElectionIdOut


Tracker = Annotated[
    str | None,
    Field(
        description="the ballot's SHA-256 in Base64, which its receipt and the election's record name; null while the "
        "gateway cannot read the election, and so does not know the ballot's marks",
        examples=[TRACKER],
    ),
]
Superseded = Annotated[bool, Field(description="true if a later ballot of this voter counts instead")]
Final = Annotated[
    bool,
    Field(
        description="of a refusal. true: the chain has decided, so no copy of this record counts, at any gateway. "
        "false: the response may change, so send it again. Missing: only this attempt is refused"
    ),
]


class Repetition(Response):
    """How a vote relates to the voter's other ballots. These fields are present only if they are true."""

    repeated: NotRequired[
        Annotated[
            bool,
            Field(
                description="true if the vote is a retry, so that the ballot of its first attempt stands; only for "
                "signed and secret ballots, and where voters may vote again"
            ),
        ]
    ]
    superseded: NotRequired[Superseded]


class CastBallot(VoteName, BallotPlace):
    """A ballot that is pending or confirmed."""

    tracker: Tracker
    status: Annotated[Literal["confirmed", "pending"], Field(examples=["confirmed"])]
    validator: Annotated[
        str | None, Field(description="the first validator that accepted the ballot", examples=["validator-1"])
    ]


class VoteResponse(CastBallot, Repetition, Degradation):
    """The outcome of a vote. There is also a `warning` if the vote has created its election by `auto_create`."""


class CodedVoteResponse(VoteResponse):
    """The outcome of a ballot cast with a voter's code."""

    receipt: NotRequired[
        Annotated[
            dict[str, Any] | None,
            Field(description="the ballot's receipt, if requested and available", examples=[None]),
        ]
    ]


class FieldError(Response):
    """An invalid field of a request."""

    field: Annotated[str, Field(examples=["election_id"])]
    message: Annotated[str, Field(examples=["Field required"])]
    given: NotRequired[str]


class VoteOutcome(LogPlace, Repetition):
    """The outcome of one vote of a batch.

    The status `repeated` means that the vote is a retry of an earlier vote in the batch. The earlier vote stands, and
    `standing` gives its location. The status `not_taken` means that the vote should be sent again. It was not stored,
    unless its code is `not-durable`: then it may still count.
    """

    index: Annotated[int, Field(description="the vote's position in the request, from 0", examples=[0])]
    status: Annotated[
        Literal["confirmed", "pending", "repeated", "rejected", "not_taken"], Field(examples=["confirmed"])
    ]
    transaction_id: NotRequired[Annotated[str | None, Field(examples=["7d0c4b1e-6d0f-4a36-9a53-0b6f9b1f2f11"])]]
    election_id: Annotated[ElectionIdOut | None, Field(description="null if the vote cannot be read", examples=[1])]
    record_id: NotRequired[Hash]
    validator: NotRequired[Annotated[str | None, Field(examples=["validator-1"])]]
    code: NotRequired[Annotated[str, Field(description="why the vote does not count: a code for programs")]]
    reason: NotRequired[Annotated[str, Field(description="why the vote does not count, in words")]]
    final: NotRequired[Final]
    errors: NotRequired[list[FieldError]]
    tracker: NotRequired[Tracker]
    standing: NotRequired[StandingBallot]
    warning: NotRequired[Annotated[str, Field(description="on an election that it created, or on `standing`")]]


class VoteSummary(Response):
    """The number of votes in a batch for each outcome."""

    total: Annotated[int, Field(examples=[1])]
    confirmed: Annotated[int, Field(examples=[1])]
    pending: Annotated[int, Field(examples=[0])]
    repeated: Annotated[int, Field(examples=[0])]
    rejected: Annotated[int, Field(examples=[0])]
    not_taken: Annotated[int, Field(examples=[0])]


class VoteBatch(Degradation):
    """The outcomes of a batch of votes, in the order of the request."""

    results: list[VoteOutcome]
    summary: VoteSummary


class RefusedBallot(Response):
    """Another ballot that this gateway has accepted under the same id, and that does not count."""

    reason: Annotated[str, Field(examples=["NULLIFIER_USED: the voter has cast another ballot in this election"])]


class VoteStatus(VoteName, LogPlace):
    """The status of a ballot, or of a chain transaction if the request names its hash."""

    status: Annotated[Literal["confirmed", "pending", "rejected", "unknown"], Field(examples=["confirmed"])]
    record_id: NotRequired[Annotated[Hash, Field(description="missing if the id is unknown, or names a transaction")]]
    reason: NotRequired[str]
    code: NotRequired[Annotated[str, Field(description="why the ballot is rejected: a code for programs")]]
    final: NotRequired[Final]
    refused: NotRequired[RefusedBallot]
    tracker: NotRequired[Tracker]
    superseded: NotRequired[Superseded]
    level: NotRequired[Annotated[int, Field(description="degradation level (only while the ballot is pending)")]]
    source: Annotated[Source, Field(examples=["poa"])]
    confirmations: Annotated[
        int, Field(description="count of final blocks at or above the ballot's block", examples=[3])
    ]
    ballots: NotRequired[
        Annotated[int | None, Field(description="number of ballots in the transaction (only for lookups by hash)")]
    ]


class OptionTally(Response):
    """The weight that chose one option, or ranked it best; or its total score, in percent of the greatest possible."""

    option: Annotated[int, Field(examples=[0])]
    name: Annotated[str, Field(examples=["Ada"])]
    count: Annotated[int | None, Field(description="null until a secret election is counted", examples=[3])]
    percentage: Annotated[float | None, Field(examples=[75.0])]


_ADA = {"option": 0, "name": "Ada", "count": 3, "percentage": 75.0}
_GRACE = {"option": 1, "name": "Grace", "count": 1, "percentage": 25.0}
OptionTallies = Annotated[list[OptionTally], Field(examples=[[_ADA, _GRACE]])]


class StvRound(Response):
    """A stage of an STV count. The first has the first preferences; each later one transfers the votes of one option.

    Votes have five decimals.
    """

    surplus_of: Annotated[str | None, Field(description="the elected option whose surplus is transferred")]
    excluded: Annotated[str | None, Field(description="the option that is excluded, and whose votes are transferred")]
    transfers: Annotated[dict[str, float], Field(description="the votes that options gain, or lose (negative)")]
    totals: Annotated[dict[str, float], Field(description="each option's votes at the end of this stage")]
    exhausted: Annotated[float, Field(description="all votes so far that were not transferable, or were cut off")]
    elected: Annotated[list[str], Field(description="the options that are elected at the end of this stage")]
    lot: Annotated[bool, Field(description="whether the lot chose the option whose votes are transferred")]


class StarRunoff(Response):
    """How STAR filled one seat."""

    finalists: Annotated[list[str], Field(description="the two highest totals, or the only option that remains")]
    preferred: Annotated[dict[str, int], Field(description="the weight that scored each finalist above the other")]
    no_preference: Annotated[int, Field(description="the weight that scored both alike, without blank ballots")]
    winner: str
    lot: Annotated[bool, Field(description="whether the lot chose a finalist or the winner")]


class MethodFields(Response):
    """Only questions that rank or score have these. A method's own fields are missing while there are no verdicts."""

    method: NotRequired[Method]
    seats: NotRequired[int]
    invalid_count: NotRequired[
        Annotated[int | None, Field(description="secret answers that break the question's rule; null until counted")]
    ]
    lot: NotRequired[Annotated[bool, Field(description="whether a lot was drawn, from the hash of the ballots")]]
    order: NotRequired[Annotated[list[list[str]], Field(description="Schulze: groups of tied options, the best first")]]
    pairs: NotRequired[
        Annotated[
            dict[str, dict[str, int]],
            Field(description="Schulze: `pairs[a][b]` is the weight that prefers the option named a to b"),
        ]
    ]
    quota: NotRequired[Annotated[int, Field(description="STV: the votes that elect an option")]]
    rounds: NotRequired[Annotated[list[StvRound], Field(description="STV: the stages of the count")]]
    scores: NotRequired[Annotated[dict[str, int], Field(description="STAR: each option's total score, by its name")]]
    runoffs: NotRequired[Annotated[list[StarRunoff], Field(description="STAR: one for each seat")]]


class QuestionTally(MethodFields):
    """The result of one question. Percentages are of the weight that is not blank."""

    title: Annotated[str, Field(examples=["Board 2026"])]
    results: OptionTallies
    blank_count: Annotated[int | None, Field(description="the blank weight; null until counted", examples=[0])]
    winners: Annotated[list[str], Field(description="the options that are certain to win", examples=[["Ada"]])]
    tied: Annotated[list[str], Field(description="the options that tie for the remaining seats", examples=[[]])]
    unfilled: Annotated[
        int | None,
        Field(description="the seats for which nobody is elected or tied; null without verdicts", examples=[0]),
    ]
    note: Annotated[
        str | None,
        Field(
            description="why there is no verdict, if sealed ballots could change it; or, under version 1 of the rules, "
            "what version 2 would give, if that differs",
            examples=[None],
        ),
    ]
    passed: Annotated[
        bool | None,
        Field(description="whether a motion has its majority and the quorum, if that is known", examples=[None]),
    ]


DeliveryOfBallots = Annotated[
    DeliveryOutcome | None,
    Field(
        description="`timed-out`: the election closed before every gateway had said that it had delivered its ballots, "
        "so votes may be missing; show that beside the result. `complete`: no gateway was awaited any more. "
        "Null until the election is closed, and if it was cancelled",
        examples=[None],
    ),
]


class Results(Response):
    """The proven tally as of one block. Ballots that are not final yet are counted only in `pending`.

    `total`, `open_count` and `sealed_count` count voters; the counts of options are weights. `results` and
    `blank_count` are those of the first question. There, percentages are of all weight that is not sealed.
    """

    election_id: ElectionIdOut
    title: Annotated[str, Field(examples=["Board 2026"])]
    state: Annotated[ElectionStateName, Field(examples=["open"])]
    results: OptionTallies
    open_count: Annotated[int, Field(examples=[4])]
    sealed_count: Annotated[int, Field(examples=[0])]
    sealed: Annotated[
        bool, Field(description="whether all ballots are sealed, so there are no option counts", examples=[False])
    ]
    total: Annotated[int, Field(examples=[4])]
    total_weight: Annotated[int, Field(description="the weight that has voted", examples=[4])]
    quorum_met: Annotated[bool | None, Field(description="null if the election has no quorum", examples=[None])]
    questions: list[QuestionTally]
    roll: RollResponse | None
    roll_changes: Annotated[int, Field(description="changes to the roll after the opening", examples=[0])]
    pending: Annotated[
        int, Field(description="ballots that this gateway has accepted and that are not final yet", examples=[0])
    ]
    preliminary: Annotated[bool, Field(examples=[True])]
    as_of_block: Height
    block_number: Height
    block_hash: BlockHash
    source: Annotated[Source, Field(examples=["poa"])]
    stale: Annotated[
        bool,
        Field(
            description="false if this has every block that any gateway had confirmed before the request",
            examples=[False],
        ),
    ]
    verified: Annotated[bool, Field(description="whether this gateway has checked the proofs", examples=[True])]
    waiting_for: Annotated[
        list[str],
        Field(
            description="the addresses of the trustees whose part has been due for 30 s. Only a hint: it can name "
            "honest trustees, and omit one whose upload is false",
            examples=[[]],
        ),
    ]
    waiting_for_gateways: Annotated[
        list[str] | None,
        Field(
            description="while the election is `delivering`: the accounts of the gateways that may still hold ballots; "
            "null if no validator can tell",
            examples=[[]],
        ),
    ]
    delivery: DeliveryOfBallots
    undelivered_gateways: Annotated[
        list[str] | None,
        Field(
            description="if `delivery` is `timed-out`: the registrars with a journal, as of this block, that never "
            "said that they had delivered; null if no validator can tell. Otherwise empty. It changes when gateways "
            "are voted in or out, so base a warning on `delivery` alone",
            examples=[[]],
        ),
    ]
    counted: NotRequired[
        Annotated[bool | None, Field(description="whether a secret election's result is decrypted", examples=[True])]
    ]
    disputed: NotRequired[
        Annotated[bool, Field(description="whether a secret count fails this gateway's check", examples=[False])]
    ]
    blank_count: NotRequired[
        Annotated[int | None, Field(description="the blank weight, if blank answers are allowed", examples=[None])]
    ]
    reason: NotRequired[
        Annotated[str | None, Field(description="why a secret election will never be counted", examples=[None])]
    ]


class WholeChainCheck(Response):
    """The check of every block's parent hash, certificate and roots. It runs in the background, apart from `valid`."""

    checked_to: Annotated[int, Field(description="all blocks up to this height have passed", examples=[1207])]
    target: Annotated[int, Field(description="the height of the newest recount", examples=[1207])]
    error: Annotated[str | None, Field(description="why the check has stopped before that", examples=[None])]


class ChainAudit(Response):
    """A job that recounts one election. The status `failed` means that no validator could be asked."""

    job_id: Uuid
    election_id: ElectionIdOut
    status: Annotated[Literal["running", "complete", "failed"], Field(examples=["complete"])]
    valid: Annotated[bool | None, Field(examples=[True])]
    checks: Annotated[
        dict[str, bool], Field(examples=[{"certificates": True, "roots": True, "tally": True, "log_root": True}])
    ]
    error: Annotated[str | None, Field(examples=[None])]
    blocks_checked: Annotated[int, Field(description="the blocks with the election's ballots", examples=[3])]
    progress: Annotated[float, Field(ge=0, le=1, description="the share of the ballots", examples=[1.0])]
    whole_chain: WholeChainCheck
    delivery: DeliveryOfBallots
    ballots_counted: Annotated[int, Field(examples=[4])]
    results: Annotated[list[int], Field(description="the first question's counts", examples=[[3, 1]])]
    questions: Annotated[list[QuestionTally], Field(description="the recount; a secret election's has no counts")]
    sealed_count: Annotated[int, Field(examples=[0])]
    block_hash: OptionalBlockHash
    validators: Annotated[
        list[str], Field(description="validators that sent blocks", examples=[["validator-1", "validator-2"]])
    ]
    distrusted: Annotated[
        dict[str, str], Field(description="validators that sent bad data, each with its error", examples=[{}])
    ]
    source: Annotated[Source, Field(examples=["poa"])]
    started_at: Time


class ChainCheck(ChainAudit):
    """A job that recounts one election, and where to ask for its progress."""

    progress_url: Annotated[str, Field(examples=["/api/votes/verify-blockchain/0f8e7d6c-5b4a-4f3e-8d2c-1b0a9f8e7d6c"])]


class ValidatorHealth(Response):
    """A validator's health, according to the last probes and calls."""

    node_id: Annotated[str, Field(examples=["validator-1"])]
    rpc_url: Annotated[str, Field(examples=["http://127.0.0.1:8001"])]
    p2p_url: Annotated[str, Field(examples=["127.0.0.1:30303"])]
    status: Annotated[Literal["healthy", "degraded", "unreachable"], Field(examples=["healthy"])]
    height: OptionalHeight
    lag: Annotated[int | None, Field(description="number of blocks behind the highest validator", examples=[0])]
    latency_ms: Annotated[float | None, Field(examples=[1.7])]
    last_error: Annotated[str | None, Field(examples=[None])]
    last_seen_at: OptionalTime
    address: Annotated[str | None, Field(examples=[ADDRESS])]


class HealthSummary(Response):
    """How many validators are healthy."""

    healthy: Annotated[int, Field(examples=[1])]
    total: Annotated[int, Field(examples=[1])]
    health_percentage: Annotated[float, Field(examples=[100.0])]


class ValidatorsHealth(Response):
    """All validators that the gateway talks to."""

    timestamp: Time
    validators: list[ValidatorHealth]
    summary: HealthSummary


class ValidatorsRefreshed(Response):
    """All validators, probed just now."""

    message: Annotated[str, Field(examples=["Validator status refreshed"])]
    validators: list[ValidatorHealth]
    timestamp: Time


class AnchorReceived(Response):
    """Confirms that an anchor is stored."""

    anchor_id: Uuid
    batch_id: BatchId
    merkle_root: MerkleRoot
    status: Annotated[AnchorStatus, Field(examples=["pending"])]
    job_id: Uuid
    message: Annotated[str, Field(examples=["Anchor request received. Processing in background."])]


class CallbackResponse(Response):
    """The state of an anchor's callback. The anchor's `/retry` sends one again that has `failed`."""

    status: Annotated[CallbackStatus, Field(examples=["delivered"])]
    attempts: Annotated[int, Field(description="all attempts for this anchor so far", examples=[1])]


class RefusedAnchor(Response):
    """Another anchor that this gateway has accepted for the batch, and that the chain does not take."""

    merkle_root: MerkleRoot
    reason: Annotated[
        str, Field(examples=["AnchorExists: the batch is anchored with another product_count (20, not 3)"])
    ]


class AnchorResponse(Response):
    """A batch's anchor: the one on the chain, whichever gateway has sent it, or else the one that waits here.

    If it is not in this gateway's memory, all timestamps are those of its block.
    """

    anchor_id: Uuid
    id: Uuid
    batch_id: Annotated[BatchId, Field(description="a UUID; or 0x and 64 hex digits, from a direct transaction")]
    merkle_root: MerkleRoot
    product_count: Annotated[int, Field(examples=[250])]
    status: Annotated[AnchorStatus, Field(examples=["completed"])]
    transaction_id: OptionalHash
    block_number: OptionalHeight
    gas_used: Annotated[int | None, Field(examples=[212_345])]
    gas_price_gwei: Annotated[float | None, Field(examples=[0.0])]
    network: Annotated[str, Field(examples=["psephos-7770"])]
    error: Annotated[str | None, Field(examples=[None])]
    retry_count: Annotated[
        int | None, Field(description="null if the anchor is not in this gateway's memory", examples=[0])
    ]
    created_at: OptionalTime
    updated_at: OptionalTime
    anchored_at: OptionalTime
    anchored_by: Annotated[
        str | None,
        Field(description="the gateway account that sent the anchor; null until it is final", examples=[ADDRESS]),
    ]
    job_id: Uuid
    algorithm: Annotated[str, Field(examples=["rfc6962-sha256"])]
    callback: Annotated[CallbackResponse | None, Field(description="null if this gateway knows of none")]
    refused: Annotated[RefusedAnchor | None, Field(description="null if this gateway knows of none", examples=[None])]


class AnchorEvent(Response):
    """The body of a callback: an anchor is completed, or has failed."""

    event: Annotated[Literal["anchor.completed", "anchor.failed"], Field(examples=["anchor.completed"])]
    anchor_id: Uuid
    batch_id: BatchId
    merkle_root: MerkleRoot
    product_count: Annotated[int, Field(examples=[250])]
    algorithm: Annotated[str, Field(examples=["rfc6962-sha256"])]
    status: Annotated[Literal["completed", "failed"], Field(examples=["completed"])]
    transaction_id: OptionalHash
    block_number: OptionalHeight
    block_hash: OptionalHash
    error: Annotated[str | None, Field(examples=[None])]
    job_id: Uuid
    network: NotRequired[Annotated[str, Field(description="the public chain, if `anchors.completed` is `published`")]]


class AnchorRetried(Response):
    """Confirms that a failed anchor or callback will be tried again."""

    message: Annotated[str, Field(examples=["Retry started. Processing in background."])]
    anchor_id: Uuid
    job_id: Uuid


class AnchorPage(Response):
    """A page of anchors, newest first. Anchors that are not on the chain come before final anchors."""

    anchors: list[AnchorResponse]
    next_cursor: Annotated[str | None, Field(examples=[None])]


class AnchorTimes(Response):
    """Time from submission to finality, in seconds, for the anchors most recently submitted to this gateway."""

    measured: Annotated[int, Field(examples=[250])]
    median: Annotated[float | None, Field(examples=[0.21])]
    p95: Annotated[float | None, Field(examples=[0.34])]


class AnchorStats(Response):
    """Statistics on anchors. `completed` is the number of anchors on the chain, from all gateways."""

    pending: Annotated[int, Field(examples=[0])]
    processing: Annotated[int, Field(examples=[1])]
    completed: Annotated[int | None, Field(examples=[250])]
    failed: Annotated[int, Field(examples=[0])]
    total: Annotated[int | None, Field(examples=[251])]
    seconds_to_final: AnchorTimes
    completed_per_minute: Annotated[float, Field(examples=[12.5])]
    stale: Annotated[
        bool,
        Field(description="true if no quorum of validators answered, so `completed` may be outdated", examples=[False]),
    ]
    timestamp: Time


class AnchorVerification(AnchorResponse):
    """The result of verifying an anchor: its Merkle root, its block's certificate, and its inclusion in the log."""

    valid: Annotated[bool, Field(examples=[True])]
    reason: Annotated[str | None, Field(examples=[None])]
    checks: Annotated[
        dict[str, bool | None],
        Field(
            description="the result of each check; null if there was nothing to compare with",
            examples=[{"merkle_root": True, "certificate": True, "proof": True}],
        ),
    ]
    block_hash: OptionalBlockHash
    log_index: Index
    log_size: Annotated[int | None, Field(examples=[42])]


class NotAnchored(Response):
    """According to a quorum of validators, the batch has no anchor."""

    batch_id: BatchId
    status: Literal["unknown"]
    valid: Literal[False]
    reason: str


BatchVerification = AnchorVerification | NotAnchored


class Seals(Response):
    """The validators whose seals make a block final."""

    round: Annotated[int, Field(examples=[0])]
    validators: Annotated[list[str], Field(description="validators that sealed the block", examples=[[ADDRESS]])]
    quorum: Annotated[int, Field(examples=[2])]


class TransactionVerification(Response):
    """Whether a transaction is in a final block, and which validators sealed that block."""

    valid: Annotated[bool, Field(examples=[True])]
    final: Annotated[bool, Field(examples=[True])]
    reason: Annotated[str | None, Field(examples=[None])]
    status: Annotated[
        Literal["confirmed", "failed", "unknown"],
        Field(description="`failed`: the transaction is final, but its call was refused", examples=["confirmed"]),
    ]
    gas_used: Annotated[int | None, Field(examples=[212_345])]
    transaction_id: Hash
    succeeded: Annotated[
        bool | None, Field(description="whether the transaction's receipt reports success", examples=[True])
    ]
    block_number: OptionalHeight
    block_hash: OptionalBlockHash
    transaction_index: Annotated[int | None, Field(examples=[0])]
    timestamp: OptionalTime
    confirmations: Annotated[int, Field(examples=[3])]
    certificate: Seals | None
    network: NotRequired[
        Annotated[str, Field(description="only for a publication: the public chain of this transaction and block")]
    ]


class RecordPending(Response):
    """A record that is not final yet, named as in the request."""

    status: Annotated[Literal["pending"], Field(examples=["pending"])]
    batch_id: NotRequired[BatchId]
    transaction_id: NotRequired[str]
    record_id: NotRequired[str]
    election_id: NotRequired[ElectionId]


class InclusionProof(Response):
    """The proof that an entry is in a log."""

    log: LogName
    index: Annotated[int, Field(ge=0, examples=[0])]
    size: LogSize
    leaf_hash: Hash
    proof: Hashes
    root: Hash


# The proof that a log has only grown. This is not a class statement, because `from` is a keyword.
ConsistencyProof = TypedDict(
    "ConsistencyProof",
    {"log": LogName, "from": LogSize, "to": LogSize, "proof": Hashes, "from_root": Hash, "to_root": Hash},
)


class LogBlock(Response):
    """A block of the chain that holds a log."""

    block_number: Height
    block_hash: BlockHash


class LogLeaf(Response):
    """One entry of a log."""

    index: Annotated[int, Field(ge=0, examples=[0])]
    block_number: Height
    leaf: Annotated[str, Field(examples=["0x01"])]


class LogLeaves(Response):
    """The leaves. There may be fewer than requested if the log ends or the leaves are large."""

    log: LogName
    size: LogSize
    leaves: list[LogLeaf]


class TreeAlgorithm(Response):
    """The algorithm of a batch's Merkle tree, and its weakness if it has one."""

    algorithm: Annotated[str, Field(examples=["rfc6962-sha256"])]
    safe: Annotated[bool, Field(examples=[True])]
    warning: Annotated[str | None, Field(examples=[None])]


class TreeStep(Response):
    """One step of a proof: the sibling's hash, and whether the sibling is on the left or the right."""

    hash: MerkleRoot
    position: Annotated[Literal["left", "right"], Field(examples=["right"])]


class BuiltTree(TreeAlgorithm):
    """Root and proofs."""

    merkle_root: MerkleRoot
    product_count: Annotated[int, Field(ge=0, examples=[1])]
    matches: Annotated[bool | None, Field(description="whether the root is `expected_root`", examples=[None])]
    leaf_hashes: list[MerkleRoot]
    proofs: list[list[TreeStep]] | None


class AnchorPlace(Response):
    """The location of the anchor that a proof was checked against."""

    block_number: NotRequired[Height]
    transaction_id: NotRequired[Hash]


class ProofVerdict(TreeAlgorithm, AnchorPlace):
    """Whether the leaf is in the tree; if not, why."""

    valid: Annotated[bool, Field(examples=[True])]
    reason: Annotated[str | None, Field(examples=[None])]
    product_id: Annotated[str | None, Field(examples=["product-1"])]
    root: Annotated[str | None, Field(examples=[ROOT])]
    leaf_hash: Annotated[str | None, Field(examples=[ROOT])]
    computed_root: Annotated[str | None, Field(examples=[ROOT])]
    checked: Annotated[list[str], Field(examples=[["the proof leads from the leaf to the root"]])]


class PublicationKept(Response):
    """Whether a publication is new to this gateway."""

    status: Annotated[Literal["kept", "known"], Field(examples=["kept"])]


class HealthResponse(Response):
    """Confirms that the process is running."""

    status: Annotated[str, Field(examples=["ok"])]
    service: Annotated[str, Field(examples=["psephos-gateway"])]
    name: Annotated[str, Field(examples=["gateway"])]
    height: Height
    version: Annotated[str, Field(description="the release of Psephos", examples=["2.5.4"])]
    genesis_hash: BlockHash
    address: Annotated[str, Field(description="the gateway's account", examples=[ADDRESS])]
    fingerprints: Annotated[
        dict[str, str],
        Field(
            description="an HMAC under each shared secret that is in use; it must be the same at all gateways",
            examples=[{"master.secret": "5f0c2a9be1d47733", "callback.secret": "c81e04d6a2b95f10"}],
        ),
    ]


class ConditionResponse(Response):
    """Something that the operator should fix, or that is slow."""

    code: Annotated[
        str, Field(description="for programs: see docs/reference/alerts.md#conditions", examples=["lagging"])
    ]
    message: Annotated[str, Field(description="for people; its wording may change", examples=["this gateway lags"])]


class ReadyResponse(Response):
    """Whether the gateway accepts records, and its level of degradation."""

    ready: Annotated[bool, Field(examples=[True])]
    status: Annotated[Literal["ready", "not_ready", "forked", "ahead"], Field(examples=["ready"])]
    level: Level
    meaning: Annotated[str, Field(examples=["all validators"])]
    cause: CauseOfWaiting
    validators: Annotated[
        int, Field(description="number of validators that take part in deciding blocks", examples=[3])
    ]
    height: Height
    block_hash: BlockHash
    journal_depth: Annotated[int, Field(description="number of records that are not final yet", examples=[0])]
    concerns: Annotated[list[str], Field(description="the messages of `conditions`", examples=[[]])]
    conditions: Annotated[list[ConditionResponse], Field(examples=[[]])]


@with_config(extra="allow")
class Standing(LogPlace, total=False):
    """The earlier record that a request conflicts with: a ballot's place, an anchor, or a whole election."""

    status: Literal["confirmed", "completed", "pending"]
    record_id: Hash
    merkle_root: MerkleRoot
    product_count: int
    algorithm: str
    transaction_id: Hash
    election_id: ElectionId
    title: str
    options: list[str]
    questions: list[QuestionResponse]
    state: ElectionStateName


class ProblemDocument(Response):
    """An error (RFC 9457). `code` is stable. `request_id` also appears in the gateway's log and in X-Request-Id."""

    type: Annotated[str, Field(examples=["urn:psephos:problem:not-valid"])]
    title: Annotated[str, Field(examples=["Request not valid"])]
    status: Annotated[int, Field(examples=[422])]
    detail: Annotated[str, Field(examples=["The body is not valid: election_id: Field required."])]
    code: Annotated[str, Field(examples=["not-valid"])]
    request_id: Annotated[str, Field(examples=["0f3b2c1d4e5f60718293a4b5c6d7e8f9"])]
    final: NotRequired[Final]
    standing: NotRequired[Standing]
    errors: NotRequired[list[FieldError]]
    field: NotRequired[Annotated[str, Field(description="the entry of a roll's change that is refused")]]
    election_id: NotRequired[ElectionId]
    transaction_id: NotRequired[str]
    state: NotRequired[ElectionStateName]
    opens_at: NotRequired[Annotated[int, Field(description="seconds since 1970")]]
    retry_after_s: NotRequired[float]
    level: NotRequired[int]
    warning: NotRequired[str]
