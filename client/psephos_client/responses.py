"""The types of the API's JSON responses. A gateway's page `/docs` describes each field; later versions may add some.

A test holds them against the OpenAPI document. Python 3.10 lacks `NotRequired`, so the fields that may be missing are
in a private base class.
"""

from typing import Any, Literal, TypedDict


class _BlockPlace(TypedDict, total=False):
    transaction_hash: str | None
    block_number: int | None
    block_hash: str | None


class _VoteResponse(_BlockPlace, total=False):
    ballot_index: int | None
    repeated: bool
    superseded: bool
    warning: str | None


class VoteResponse(_VoteResponse):
    """The outcome of a vote."""

    transaction_id: str
    election_id: int | str
    record_id: str
    tracker: str | None
    status: Literal["confirmed", "pending"]
    validator: str | None
    level: int


class _FieldError(TypedDict, total=False):
    given: str


class FieldError(_FieldError):
    """An invalid field of a request."""

    field: str
    message: str


class _StandingBallot(_BlockPlace, total=False):
    ballot_index: int | None


class StandingBallot(_StandingBallot):
    """The ballot that counts for a voter who has voted more than once."""

    record_id: str
    status: Literal["confirmed", "pending"]


class _VoteOutcome(_BlockPlace, total=False):
    ballot_index: int | None
    repeated: bool
    superseded: bool
    transaction_id: str | None
    record_id: str
    validator: str | None
    code: str
    reason: str
    final: bool
    errors: list[FieldError]
    tracker: str | None
    standing: StandingBallot
    warning: str


class VoteOutcome(_VoteOutcome):
    """The outcome of one vote of a batch."""

    index: int
    status: Literal["confirmed", "pending", "repeated", "rejected", "not_taken"]
    election_id: int | str | None


class VoteSummary(TypedDict):
    """The number of votes in a batch for each outcome."""

    total: int
    confirmed: int
    pending: int
    repeated: int
    rejected: int
    not_taken: int


class _VoteBatch(TypedDict, total=False):
    warning: str | None


class VoteBatch(_VoteBatch):
    """The outcomes of a batch of votes, in the order of the request."""

    level: int
    results: list[VoteOutcome]
    summary: VoteSummary


class RefusedBallot(TypedDict):
    """Another ballot that this gateway has accepted under the same id, and that does not count."""

    reason: str


class _VoteStatus(_BlockPlace, total=False):
    ballot_index: int | None
    record_id: str
    reason: str
    code: str
    final: bool
    refused: RefusedBallot
    tracker: str | None
    superseded: bool
    level: int
    ballots: int | None


class VoteStatus(_VoteStatus):
    """The status of a ballot, or of a chain transaction if the request names its hash."""

    transaction_id: str
    election_id: int | str
    status: Literal["confirmed", "pending", "rejected", "unknown"]
    source: Literal["poa", "journal"]
    confirmations: int


class _OptionResponse(TypedDict, total=False):
    ratio: str


class OptionResponse(_OptionResponse):
    """Something that a voter can choose."""

    name: str
    description: str


class _QuestionResponse(TypedDict, total=False):
    method: Literal["schulze", "stv", "star"]
    unranked: Literal["last", "ignored"]
    majority_to_win: str
    none_of_the_above: int


class QuestionResponse(_QuestionResponse):
    """A question and its rule."""

    type: Literal["choose", "rank", "score"]
    title: str
    description: str
    options: list[OptionResponse]
    min: int
    max: int
    blank: bool
    seats: int
    majority: str | None
    random_order: bool


class RollResponse(TypedDict):
    """The size of a roll, without its revoked entries."""

    voters: int
    weight: int
    frozen: bool


class _ElectionResponse(TypedDict, total=False):
    ballots_min: int | None
    credential_count: int | None
    credentials_final: bool | None
    takes_ballots: bool | None
    counted: bool | None
    trustees: int | None
    trustees_needed: int | None
    trustees_done: int | None
    encryption: str | None


class ElectionResponse(_ElectionResponse):
    """An election's definition and state."""

    election_id: int | str
    title: str
    options: list[str]
    min: int
    max: int
    blank: bool
    description: str
    questions: list[QuestionResponse]
    uuid: str
    definition_hash: str
    fingerprint: str | None
    credentials: Literal["derived", "codes"]
    roll: RollResponse | None
    roll_changes: int
    revote: bool
    quorum: str | None
    extensions: int
    kinds: Literal["open", "sealed", "both", "secret"]
    opens_at: int | None
    closes_at: int | None
    planned_closes_at: int | None
    closed_by_hand: bool
    delivered_after_end: int | None
    rules_version: int
    organiser: str | None
    delivery_grace_s: int
    state: Literal["scheduled", "open", "delivering", "closed", "cancelled"]
    creator: str
    registrars: list[str]
    voter_key: Literal["shared", "random", "none", "elsewhere"]
    codes_issued: int


class _ShownElection(ElectionResponse, total=False):
    own_url: str | None


class ShownElection(_ShownElection):
    """An election, with the texts that voters read."""

    definition: str
    texts: dict[str, str]
    opens_in_s: int
    roll_entries: int
    roll_hash: str


class _ChangedElection(ElectionResponse, _BlockPlace, total=False):
    repeated: Literal[True]
    warning: str | None


class ChangedElection(_ChangedElection):
    """An election after a change that is final."""

    level: int
    status: Literal["confirmed"]


class _ElectionChange(_BlockPlace, total=False):
    repeated: Literal[True]
    warning: str | None


class ElectionChange(_ElectionChange):
    """The status of a call that creates or changes an election."""

    level: int
    status: Literal["confirmed", "pending"]
    election_id: int | str


class OptionTally(TypedDict):
    """The weight that chose one option, or ranked it best; or its total score, in percent of the greatest possible."""

    option: int
    name: str
    count: int | None
    percentage: float | None


class StvRound(TypedDict):
    """A stage of an STV count."""

    surplus_of: str | None
    excluded: str | None
    transfers: dict[str, float]
    totals: dict[str, float]
    exhausted: float
    elected: list[str]
    lot: bool


class StarRunoff(TypedDict):
    """How STAR filled one seat."""

    finalists: list[str]
    preferred: dict[str, int]
    no_preference: int
    winner: str
    lot: bool


class _QuestionTally(TypedDict, total=False):
    method: Literal["schulze", "stv", "star"]
    seats: int
    invalid_count: int | None
    lot: bool
    order: list[list[str]]
    pairs: dict[str, dict[str, int]]
    quota: int
    rounds: list[StvRound]
    scores: dict[str, int]
    runoffs: list[StarRunoff]


class QuestionTally(_QuestionTally):
    """The result of one question.

    If sealed ballots could change the verdict, `winners` and `tied` are empty, `unfilled` and `passed` are None, and
    `note` says why.
    """

    title: str
    results: list[OptionTally]
    blank_count: int | None
    winners: list[str]
    tied: list[str]
    unfilled: int | None
    note: str | None
    passed: bool | None


class _Results(TypedDict, total=False):
    counted: bool | None
    disputed: bool
    blank_count: int | None
    reason: str | None


class Results(_Results):
    """The proven tally as of one block. If `delivery` is "timed-out", votes may be missing."""

    election_id: int | str
    title: str
    state: Literal["scheduled", "open", "delivering", "closed", "cancelled"]
    results: list[OptionTally]
    open_count: int
    sealed_count: int
    sealed: bool
    total: int
    total_weight: int
    quorum_met: bool | None
    questions: list[QuestionTally]
    roll: RollResponse | None
    roll_changes: int
    pending: int
    preliminary: bool
    as_of_block: int
    block_number: int
    block_hash: str
    source: Literal["poa", "journal"]
    stale: bool
    verified: bool
    waiting_for: list[str]
    waiting_for_gateways: list[str] | None
    delivery: Literal["complete", "timed-out"] | None
    undelivered_gateways: list[str] | None


class WholeChainCheck(TypedDict):
    """The check of every block's parent hash, certificate and roots."""

    checked_to: int
    target: int
    error: str | None


class ChainCheck(TypedDict):
    """A job that recounts one election, and where to ask for its progress."""

    job_id: str
    election_id: int | str
    status: Literal["running", "complete", "failed"]
    valid: bool | None
    checks: dict[str, bool]
    error: str | None
    blocks_checked: int
    progress: float
    whole_chain: WholeChainCheck
    delivery: Literal["complete", "timed-out"] | None
    ballots_counted: int
    results: list[int]
    questions: list[QuestionTally]
    sealed_count: int
    block_hash: str | None
    validators: list[str]
    distrusted: dict[str, str]
    source: Literal["poa", "journal"]
    started_at: str
    progress_url: str


class ValidatorHealth(TypedDict):
    """A validator's health, according to the last probes and calls."""

    node_id: str
    rpc_url: str
    p2p_url: str
    status: Literal["healthy", "degraded", "unreachable"]
    height: int | None
    lag: int | None
    latency_ms: float | None
    last_error: str | None
    last_seen_at: str | None
    address: str | None


class AnchorReceived(TypedDict):
    """Confirms that an anchor is stored."""

    anchor_id: str
    batch_id: str
    merkle_root: str
    status: Literal["pending", "processing", "completed", "failed"]
    job_id: str
    message: str


class CallbackResponse(TypedDict):
    """The state of an anchor's callback."""

    status: Literal["pending", "delivered", "failed"]
    attempts: int


class RefusedAnchor(TypedDict):
    """Another anchor that this gateway has accepted for the batch, and that the chain does not take."""

    merkle_root: str
    reason: str


class AnchorResponse(TypedDict):
    """A batch's anchor: the one on the chain, whichever gateway has sent it, or else the one that waits here."""

    anchor_id: str
    id: str
    batch_id: str
    merkle_root: str
    product_count: int
    status: Literal["pending", "processing", "completed", "failed"]
    transaction_id: str | None
    block_number: int | None
    gas_used: int | None
    gas_price_gwei: float | None
    network: str
    error: str | None
    retry_count: int | None
    created_at: str | None
    updated_at: str | None
    anchored_at: str | None
    anchored_by: str | None
    job_id: str
    algorithm: str
    callback: CallbackResponse | None
    refused: RefusedAnchor | None


class AnchorVerification(AnchorResponse):
    """The result of verifying an anchor: its Merkle root, its block's certificate, and its inclusion in the log."""

    valid: bool
    reason: str | None
    checks: dict[str, bool | None]
    block_hash: str | None
    log_index: int | None
    log_size: int | None


class NotAnchored(TypedDict):
    """According to a quorum of validators, the batch has no anchor."""

    batch_id: str
    status: Literal["unknown"]
    valid: Literal[False]
    reason: str


class AnchorRetried(TypedDict):
    """Confirms that a failed anchor or callback will be tried again."""

    message: str
    anchor_id: str
    job_id: str


class TreeStep(TypedDict):
    """One step of a Merkle proof: the sibling's hash, and its side."""

    hash: str
    position: Literal["left", "right"]


class _TreeAlgorithm(TypedDict):
    algorithm: str
    safe: bool
    warning: str | None


class BuiltTree(_TreeAlgorithm):
    """A batch's Merkle root, and a proof for each leaf."""

    merkle_root: str
    product_count: int
    matches: bool | None
    leaf_hashes: list[str]
    proofs: list[list[TreeStep]] | None


class _ProofVerdict(_TreeAlgorithm, total=False):
    block_number: int
    transaction_id: str


class ProofVerdict(_ProofVerdict):
    """Whether a leaf is in a tree; if not, why."""

    valid: bool
    reason: str | None
    product_id: str | None
    root: str | None
    leaf_hash: str | None
    computed_root: str | None
    checked: list[str]


ElectionChanged = ChangedElection | ElectionChange
BatchVerification = AnchorVerification | NotAnchored
Receipt = dict[str, Any]  # to be stored as it is: docs/reference/receipt-format.md has its format
