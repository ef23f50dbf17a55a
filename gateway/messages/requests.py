"""Pydantic models of request bodies. They validate the bodies, and the API's documentation is made from them.

A model accepts what its JSON Schema accepts. If the schema cannot express a bound, the field's description states it.
Rules between fields are only in descriptions, because generators of clients make no usable type of them.
"""

import contextlib
import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import count
from typing import Annotated, Any, Literal, NamedTuple

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Discriminator,
    Field,
    PlainValidator,
    Tag,
    ValidationError,
    WithJsonSchema,
    model_validator,
)
from typing_extensions import TypeAliasType

from chain.address import parse_address
from chain.contracts.elections.roll import ENTRIES_PER_CALL_MAX, WEIGHT_MAX
from chain.election.definition import (
    DEFINITION_BYTES_MAX,
    DELIVERY_GRACE_S,
    DESCRIPTION_BYTES_MAX,
    FRACTION_PATTERN,
    OPTION_BYTES_MAX,
    REGISTRARS_MAX,
    TITLE_BYTES_MAX,
    Definition,
)
from chain.election.question import (
    MARK_MAX,
    MARKS_MAX,
    OPTIONS_MAX,
    QUESTIONS_MAX,
    RANKED_OPTIONS_MAX,
    Option,
    Question,
)
from chain.rules import NEWEST, rules
from chain.secret.group import compact_json
from gateway.messages import responses
from gateway.messages.bodies import Body, invalid_body
from gateway.messages.problems import ID_BYTES_MAX, Problem
from gateway.messages.responses import Method
from gateway.messages.texts import TEXTS_SCHEMA, check_texts
from gateway.messages.timestamps import quote_time
from light.checking.identifiers import (
    ADDRESS_PATTERN,
    HASH_PATTERN,
    JSON_SAFE_MAX,
    UUID_PATTERN,
    election_id_of_text,
    normalise_name,
    parse_election_id,
    parse_hash,
    parse_uuid,
    whole_number,
)
from light.checking.records import UNSPECIFIED
from merkle import trees

VOTES_MAX = 1_000
SCORE_MAX = 5
ANCHOR_ALGORITHMS = (*trees.ALGORITHMS, UNSPECIFIED)
AHEAD_MAX_S = 3653 * 24 * 3600  # ten years; a timestamp further in the future is probably in milliseconds
MOMENT_MAX = int(time.time()) + AHEAD_MAX_S  # fixed at start-up, so that the OpenAPI document can state it
_ZEROS = bytes(16)

# The limit of the newest rules. The chain's current rules may set a lower limit, which casting enforces.
CONTENT_BYTES_MAX = rules(NEWEST).sealed_bytes_max
# The limits of a body with one ballot. JSON's escapes take up to six bytes for one; a ballot may be sent as an object.
BALLOT_BODY_BYTES_MAX = 6 * CONTENT_BYTES_MAX + Body.bytes_max
BALLOT_VALUES_MAX = 10_000
# The limits of a body with many records. Only the setting `body_bytes_max` limits its size further.
BULK_BYTES_MAX = 64 << 20
BULK_VALUES_MAX = 200_000
DESCRIBED_MAX = 20  # the invalid votes of a batch after this many get a brief error


def _fits(bytes_max: int) -> AfterValidator:
    """Limit a string's size in UTF-8 bytes. A schema's `maxLength` cannot do this, because it counts characters."""

    def check(text: str) -> str:
        if not text.isascii() and (size := len(text.encode(errors="replace"))) > bytes_max:
            raise ValueError(f"expected at most {bytes_max} bytes in UTF-8, not {size}")
        return text

    return AfterValidator(check)


def _reads(parse: Callable[[str], object]) -> AfterValidator:
    """Return a pydantic validator that checks a string by calling `parse`, and leaves the string unchanged."""

    def check(text: str) -> str:
        parse(text)
        return text

    return AfterValidator(check)


def _name_of(names: Iterable[str]) -> AfterValidator:
    """Return a pydantic validator that accepts only the strings in `names`."""

    def parse(name: str) -> None:
        if name not in names:
            raise ValueError(f"expected one of {', '.join(names)}")

    return _reads(parse)


def _digits(value: Any) -> Any:
    """Convert a whole number to its decimal string. Strings are returned unchanged."""
    if isinstance(value, str):
        return value
    number = whole_number(value)
    if type(number) is not int:
        raise ValueError("expected a string, or a whole number up to 2^53 - 1")
    return str(number)


def _json_text(value: Any) -> Any:
    """Convert an object to compact JSON text. Some backends send an encrypted ballot as an object, not a string."""
    if not isinstance(value, dict):
        return value
    try:
        text = compact_json(value)
        json.loads(text, parse_int=_check_number, parse_float=_check_number)
    except (TypeError, RecursionError) as error:
        raise ValueError(f"expected JSON: {error}") from None
    return text


def _check_number(digits: str) -> None:
    """Refuse a number that a JSON parser may have rounded. Rounding would make the ballot impossible to decrypt."""
    if not digits.removeprefix("-").isdecimal() or abs(int(digits)) > JSON_SAFE_MAX:
        raise ValueError("numbers in an object must be whole and at most 2^53 - 1; send this ballot as a string")


def _parse_timestamp(value: Any) -> Any:
    """Parse a time in seconds since 1970. Raises ValueError if it is more than ten years in the future."""
    if isinstance(value, int | float) and value > MOMENT_MAX:
        hint = "; this looks like milliseconds" if value <= 1000 * MOMENT_MAX else ""
        raise ValueError(f"expected seconds since 1970, at most ten years ahead{hint}")
    return whole_number(value)


def _whole_marks(answer: dict[Any, Any]) -> dict[str, int]:
    """Read ranks or scores. Pydantic's own errors would name the option, which is a part of the ballot."""
    if len(answer) > RANKED_OPTIONS_MAX:
        raise ValueError(f"expected at most {RANKED_OPTIONS_MAX} options, not {len(answer)}")
    with contextlib.suppress(ValueError):
        marks = {name: whole_number(mark) for name, mark in answer.items()}
        if all(isinstance(name, str) and type(mark) is int for name, mark in marks.items()):
            return marks
    raise ValueError("expected options' names, each with a whole number as its rank or score")


def parse_batch_id(text: str) -> bytes:
    """Parse a UUID into a batch id: the UUID's 16 bytes, followed by 16 zero bytes. Raises ValueError."""
    return parse_uuid(text) + _ZEROS


_IdText = Annotated[str, Field(min_length=1, max_length=ID_BYTES_MAX), _fits(ID_BYTES_MAX)]
Id = TypeAliasType("Id", _IdText | Annotated[int, Field(ge=-JSON_SAFE_MAX, le=JSON_SAFE_MAX)])
_Title = Annotated[str, Field(min_length=1, max_length=TITLE_BYTES_MAX), _fits(TITLE_BYTES_MAX)]
_Option = Annotated[str, Field(min_length=1, max_length=OPTION_BYTES_MAX), _fits(OPTION_BYTES_MAX)]
_Description = Annotated[str, Field(max_length=DESCRIPTION_BYTES_MAX), _fits(DESCRIPTION_BYTES_MAX)]
Sealed = Annotated[str, Field(min_length=1, max_length=CONTENT_BYTES_MAX), _fits(CONTENT_BYTES_MAX)]
EncryptedVote = Annotated[
    Sealed | None, BeforeValidator(_json_text, json_schema_input_type=Sealed | dict[str, Any] | None)
]
_Address = Annotated[str, _reads(parse_address), WithJsonSchema({"type": "string", "pattern": ADDRESS_PATTERN})]
_Moment = Annotated[int, Field(ge=0, le=MOMENT_MAX), BeforeValidator(_parse_timestamp)]

ElectionId = Annotated[int, BeforeValidator(parse_election_id, json_schema_input_type=responses.ElectionId)]
TextId = Annotated[_IdText, BeforeValidator(_digits, json_schema_input_type=Id)]
Integer = Annotated[int, BeforeValidator(whole_number)]  # also accepts a whole float, such as 2.0
OptionalInteger = Annotated[int | None, BeforeValidator(whole_number)]
WholeNumber = Annotated[int, Field(ge=-JSON_SAFE_MAX, le=JSON_SAFE_MAX), BeforeValidator(whole_number)]
# No election has an option outside this schema. The election refuses such a choice, since it can list its options.
Choice = TypeAliasType(
    "Choice",
    Annotated[
        WholeNumber | str,
        WithJsonSchema(
            {
                "anyOf": [
                    {"type": "integer", "minimum": 0, "maximum": OPTIONS_MAX - 1},
                    {"type": "string", "minLength": 1},
                ]
            }
        ),
    ],
)
_Chosen = Annotated[list[Choice], Field(max_length=OPTIONS_MAX, fail_fast=True)]
_Marks = Annotated[dict[str, Annotated[int, Field(ge=0, le=MARK_MAX)]], Field(max_length=RANKED_OPTIONS_MAX)]
_Marked = Annotated[dict[str, int], PlainValidator(_whole_marks, json_schema_input_type=_Marks)]
_Answer = Annotated[
    Annotated[_Chosen, Tag("a list")] | Annotated[_Marked, Tag("an object")],
    Discriminator(lambda answer: "an object" if isinstance(answer, dict) else "a list"),
]
Count = Annotated[int, Field(ge=0, le=JSON_SAFE_MAX), BeforeValidator(whole_number)]
Size = Annotated[int, Field(ge=1, le=JSON_SAFE_MAX), BeforeValidator(whole_number)]
FirstVersion = Annotated[int, Field(ge=1, le=1, examples=[1]), BeforeValidator(whole_number)]
BatchId = Annotated[
    str, _reads(parse_uuid), WithJsonSchema({"type": "string", "pattern": UUID_PATTERN, "description": "a UUID"})
]
Hash = Annotated[str, _reads(parse_hash), WithJsonSchema({"type": "string", "pattern": HASH_PATTERN})]
AlgorithmName = Annotated[
    str, _name_of(trees.ALGORITHMS), WithJsonSchema({"type": "string", "enum": list(trees.ALGORITHMS)})
]
AnchorAlgorithm = Annotated[
    str, _name_of(ANCHOR_ALGORITHMS), WithJsonSchema({"type": "string", "enum": list(ANCHOR_ALGORITHMS)})
]


_CONTENTS = ("choice", "choices", "answers", "encrypted_vote", "signed_vote")


class _BallotFields(Body):
    """The fields of every vote: its content in one of five forms, and perhaps the caller's own id."""

    bytes_max = BALLOT_BODY_BYTES_MAX
    values_max = BALLOT_VALUES_MAX

    answers: list[_Answer] | None = Field(
        None,
        max_length=QUESTIONS_MAX,
        fail_fast=True,
        description="for each question, the list of the chosen options, by number or name; `[]` is a blank answer. "
        'If the question ranks or scores, an object like `{"Ada": 1, "Bo": 2}`; `{}` is blank',
    )
    choice: Choice | None = Field(
        None,
        description="short for `answers` if there is one question: the option's number, from 0, or its name. A string "
        "of digits is read as a name if an option has that name, and otherwise as a number",
    )
    choices: _Chosen | None = Field(None, description="short for `answers` if there is one question: its answer")
    encrypted_vote: EncryptedVote = Field(
        None,
        description=f"any text of at most {CONTENT_BYTES_MAX:,} bytes. A secret election needs a Belenios ballot, "
        "either as JSON or packed and Base64-encoded (`docs/reference/encrypter.md`). "
        "Instead of JSON text, you may send "
        "the object itself, if all its numbers are whole and at most 2^53 - 1",
    )
    signed_vote: str | None = Field(
        None,
        min_length=1,
        max_length=4 * MARKS_MAX,
        description="an open ballot that is signed with a voter's code, in Base64 (`docs/reference/protocol.md`)",
    )
    transaction_id: TextId | None = Field(
        None,
        description="the idempotency key, 1 to 256 bytes in UTF-8; generated if missing. Where voters may vote again, "
        "plain answers need one: a new id is a change of mind, and a known id is a retry",
    )

    def check_content(self, voter: object, name: str) -> None:
        """Raise ValueError unless there is one content, with the `voter` in the field `name` if it is not signed."""
        if sum(getattr(self, field) is not None for field in _CONTENTS) != 1:
            raise ValueError("give exactly one of 'choice', 'choices', 'answers', 'encrypted_vote' and 'signed_vote'")
        if voter is None and self.encrypted_vote is None and self.signed_vote is None:
            raise ValueError(f"'{name}' is missing")

    def vote(self, election_id: int, voter_id: str | None = None, code: str | None = None) -> "VoteRequest":
        """The vote with this content."""
        given = (self.choice, self.encrypted_vote, self.transaction_id, self.choices, self.answers, self.signed_vote)
        return VoteRequest(voter_id, election_id, *given, code)


class VoteBody(_BallotFields):
    """One vote: plain answers, a sealed or secret `encrypted_vote`, or a `signed_vote`.

    Give exactly one of `choice`, `choices`, `answers`, `encrypted_vote` and `signed_vote`. The first three need
    `voter_id`. In a secret election, the gateway encrypts plain answers.
    """

    voter_id: TextId | None = Field(
        None,
        description="1 to 256 bytes in UTF-8; never leaves the gateway. Omit it only if the election's voters have "
        "codes",
    )
    election_id: ElectionId

    @model_validator(mode="after")
    def _one_ballot(self) -> "VoteBody":
        self.check_content(self.voter_id, "voter_id")
        return self


class BallotBody(_BallotFields):
    """The ballot of a voter who has a code: made with that code on the voter's device, or the code and the answers.

    Give exactly one of `choice`, `choices`, `answers`, `encrypted_vote` and `signed_vote`. The first three need `code`.
    """

    code: str | None = Field(
        None,
        max_length=64,
        description="the voter's code; case, spaces and hyphens are ignored. The gateway then sees code and choice",
    )
    transaction_id: TextId | None = Field(
        None,
        description="the idempotency key, 1 to 256 bytes in UTF-8. It is used only with `code`; any other ballot is "
        "known by its bytes. Where voters may vote again, plain answers need one: a new id is a change of mind",
    )
    receipt: bool = Field(False, description="return the receipt, too, if the ballot is final")

    @model_validator(mode="after")
    def _one_ballot(self) -> "BallotBody":
        self.check_content(self.code, "code")
        return self


_UncheckedVote = Annotated[Any, PlainValidator(lambda vote: vote, json_schema_input_type=VoteBody)]


class VoteBatchBody(Body):
    """Up to 1,000 votes. Each is accepted or refused on its own; a malformed vote does not affect the others."""

    bytes_max = BULK_BYTES_MAX
    values_max = BULK_VALUES_MAX

    votes: list[_UncheckedVote] = Field(min_length=1, max_length=VOTES_MAX)


class VerifyChainBody(Body):
    """The election whose chain is to be checked. Name it here or in the query."""

    is_optional = True

    election_id: ElectionId | None = None


class OptionBody(Body):
    """An option with a description."""

    name: _Option = Field(description=f"1 to {OPTION_BYTES_MAX} bytes in UTF-8")
    description: _Description = Field("", description=f"plain text, at most {DESCRIPTION_BYTES_MAX:,} bytes in UTF-8")
    ratio: str | None = Field(
        None,
        pattern=f"^{FRACTION_PATTERN}$",
        description="only for `schulze` with `none_of_the_above`: at least so many times as much weight (like `3/1`, "
        "at least 1) must prefer this option to that one as the reverse",
    )


def _option(option: str | OptionBody) -> Option:
    return Option(option) if isinstance(option, str) else Option(option.name, option.description, option.ratio)


def _different(options: list[str | OptionBody]) -> list[str | OptionBody]:
    if len({normalise_name(_option(option).name).strip() for option in options}) != len(options):
        raise ValueError("has a duplicate name, or two that look alike")
    return options


def _form_of_option(option: object) -> str:
    return "an object" if isinstance(option, dict | OptionBody) else "a name"


_Options = Annotated[
    list[
        Annotated[
            Annotated[_Option, Tag("a name")] | Annotated[OptionBody, Tag("an object")], Discriminator(_form_of_option)
        ]
    ],
    Field(
        min_length=1,
        max_length=OPTIONS_MAX,
        fail_fast=True,
        description=f"the options; each name must be unique and have 1 to {OPTION_BYTES_MAX} bytes in UTF-8",
        json_schema_extra={"uniqueItems": True},
    ),
    AfterValidator(_different),
]


class _Asked(Body):
    """The fields that a question and the short form of an election have in common."""

    title: _Title = Field(description=f"1 to {TITLE_BYTES_MAX:,} bytes in UTF-8")
    description: _Description = Field(
        "", description=f"plain text, at most {DESCRIPTION_BYTES_MAX:,} bytes in UTF-8; https links become links"
    )
    min: Integer = Field(1, ge=0, le=OPTIONS_MAX, description="the least number of options that a voter chooses")
    max: Integer = Field(1, ge=1, le=OPTIONS_MAX, description="the most; from `min` to the number of options")
    blank: bool = Field(False, description="whether a voter may leave the question blank")


class QuestionBody(_Asked):
    """One question of an election."""

    type: Literal["choose", "rank", "score"] = Field(
        "choose",
        description=f"a question that ranks or scores has a `method`, at most {RANKED_OPTIONS_MAX} options, and no "
        "`min`, `blank` or `majority`",
    )
    method: Method | None = Field(
        None, description="`schulze` or `stv` (the Scottish rules of 2007) for ranks; `star` for scores"
    )
    unranked: Literal["last", "ignored"] | None = Field(
        None,
        description="only for `schulze`: whether options without a rank come `last` (the default) or are `ignored`",
    )
    max: Integer = Field(
        1,
        ge=1,
        le=MARK_MAX,
        description=f"the most options that a voter chooses, from `min` to the number of options; or the highest "
        f"score, which is {SCORE_MAX} by default",
    )
    options: _Options
    seats: Integer = Field(1, ge=1, le=OPTIONS_MAX, description="how many options win; at most all of them")
    majority: str | None = Field(
        None,
        pattern=f"^(simple|{FRACTION_PATTERN})$",
        description="makes the question a motion with one seat. Its first option needs more than half (`simple`), or "
        "at least this fraction (like `2/3`, at most 1), of the weight that is not blank",
    )
    majority_to_win: str | None = Field(
        None,
        pattern=f"^(simple|{FRACTION_PATTERN})$",
        description="only if the question chooses and is no motion: the share of the weight that is not blank which "
        "each winner needs, written like `majority`",
    )
    none_of_the_above: OptionalInteger = Field(
        None,
        ge=0,
        le=OPTIONS_MAX - 1,
        description="the number of an option, from 0, that is never elected and that each winner must beat; not for "
        "a motion, `stv` or `star`, nor with `unranked` set to `ignored`",
    )
    random_order: bool = Field(False, description="whether pages shuffle the options for each voter")

    def question(self) -> Question:
        """The question of the election's definition."""
        given = {**dict(self), "options": tuple(map(_option, self.options))}
        if self.method == "schulze":
            given["unranked"] = self.unranked or "last"
        if self.type == "score" and "max" not in self.model_fields_set:
            given["max"] = SCORE_MAX
        return Question(**given)


Texts = TypeAliasType("Texts", Annotated[dict[str, str], AfterValidator(check_texts), WithJsonSchema(TEXTS_SCHEMA)])
_SHORT_FORM = ("min", "max", "blank")


class ElectionBody(_Asked):
    """A new election. Times are seconds since 1970, at most ten years ahead.

    It has `questions`; or `options`, with `min`, `max` and `blank`, as the short form of one question. A ballot has at
    most 256 marks (each option, and each blank, is one), and the whole definition at most 128 KiB.

    If `opens_at` is 0 or missing, the election opens at once. If `closes_at` is 0 or missing, it never closes.
    Otherwise `closes_at` must be in the future, and after `opens_at`.
    """

    bytes_max = 4 * DEFINITION_BYTES_MAX  # JSON's escapes can triple the size of a text
    values_max = 4_096

    election_id: ElectionId
    options: _Options | None = None
    questions: list[QuestionBody] | None = Field(None, min_length=1, max_length=QUESTIONS_MAX, fail_fast=True)
    kinds: Literal["open", "sealed", "both", "secret"] = Field(
        "both",
        description="the kinds of ballots that the election accepts. A `secret` election needs `closes_at`, "
        "and its trustees decrypt only the total",
    )
    credentials: Literal["derived", "codes"] = Field(
        "derived",
        description="whether voters are known by `voter_id`, or by codes from the organiser. With codes, an election "
        "has a roll and takes no sealed ballots",
    )
    roll: bool | None = Field(
        None, description="whether only the voters on a roll may vote, with their weights; by default, only with codes"
    )
    revote: bool = Field(False, description="whether a voter's last ballot counts, instead of the first")
    quorum: str | None = Field(
        None,
        pattern=f"^{FRACTION_PATTERN}$",
        description="the least fraction of the roll's weight that must vote (like `1/3`, at most 1); needs a roll",
    )
    ballots_min: OptionalInteger = Field(
        None,
        ge=1,
        le=(1 << 32) - 1,
        description="minimum number of voters needed to count a secret election; only for those",
    )
    opens_at: _Moment | None = None
    closes_at: _Moment | None = None
    delivery_grace_s: OptionalInteger = Field(
        None,
        ge=0,
        le=AHEAD_MAX_S,
        description="once the election closes, pending ballots may still be delivered for this many seconds; "
        "the default is one hour. It ends early when all registrars have delivered theirs",
    )
    registrars: list[_Address] = Field(
        [],
        max_length=REGISTRARS_MAX,
        description="the accounts that cast ballots in the election and own it; by default, the gateways",
    )
    texts: Texts = Field({})
    voter_key: Literal["shared", "random"] = Field(
        "shared",
        description="the key from which voters' nullifiers are derived. All gateways have the `shared` key. "
        "A `random` key is known only to this gateway, which erases it once the tally is final",
    )

    @model_validator(mode="after")
    def _check_consistency(self) -> "ElectionBody":
        if self.closes_at and self.opens_at and self.closes_at <= self.opens_at:
            opening = quote_time(self.opens_at)
            raise ValueError(f"'closes_at' ({quote_time(self.closes_at)}) is not after 'opens_at' ({opening})")
        if (self.options is None) == (self.questions is None):
            raise ValueError("give either 'options' or 'questions'")
        if self.questions is not None and not self.model_fields_set.isdisjoint(_SHORT_FORM):
            raise ValueError("with 'questions', give 'min', 'max' and 'blank' in each question")
        if self.kinds == "secret" and not self.closes_at:
            raise ValueError("a secret election needs 'closes_at': its trustees decrypt nothing before that time")
        if self.kinds != "secret" and self.ballots_min is not None:
            raise ValueError("'ballots_min' is only for secret elections")
        return self

    def definition(self, uuid: str, ballots_min: int) -> Definition:
        """The election's definition, without a key. It may still break a rule. `ballots_min` is the default."""
        short = Question(self.title, tuple(map(_option, self.options or ())), self.min, self.max, self.blank)
        return Definition(
            uuid=uuid,
            title=self.title,
            questions=(short,) if self.questions is None else tuple(question.question() for question in self.questions),
            description=self.description,
            kinds=self.kinds,
            credentials=self.credentials,
            roll=self.credentials == "codes" if self.roll is None else self.roll,
            revote=self.revote,
            quorum=self.quorum,
            ballots_min=(self.ballots_min or ballots_min) if self.kinds == "secret" else 0,
            opens_at=self.opens_at or 0,
            closes_at=self.closes_at or 0,
            delivery_grace_s=DELIVERY_GRACE_S if self.delivery_grace_s is None else self.delivery_grace_s,
            registrars=tuple(dict.fromkeys(map(parse_address, self.registrars))),
            texts=tuple(sorted(self.texts.items())),
        )


class ExtendBody(Body):
    """An election's new end."""

    closes_at: _Moment = Field(description="seconds since 1970; later than the end in force")


class RevokedVoter(Body):
    """A voter: by public `credential` if the voters have codes, and by `voter_id` otherwise."""

    credential: str | None = Field(
        None, pattern="^[0-9a-f]{64}$", description="the public half of a code, in Belenios' format"
    )
    voter_id: TextId | None = Field(None, description="1 to 256 bytes in UTF-8; never leaves the gateway")

    @model_validator(mode="after")
    def _one_name(self) -> "RevokedVoter":
        if (self.credential is None) == (self.voter_id is None):
            raise ValueError("give either 'credential' or 'voter_id'")
        return self


class AddedVoter(RevokedVoter):
    """A voter, by either `credential` or `voter_id`, and the weight of the voter's ballot."""

    weight: Integer = Field(1, ge=1, le=WEIGHT_MAX, description=f"a roll's weights are at most {WEIGHT_MAX:,} in all")


class RollBody(Body):
    """Changes to a roll: at most 1,000 entries in `add` and `revoke` together."""

    bytes_max = 1_024 * ENTRIES_PER_CALL_MAX
    values_max = 8 * ENTRIES_PER_CALL_MAX

    add: list[AddedVoter] = Field([], max_length=ENTRIES_PER_CALL_MAX, fail_fast=True)
    revoke: list[RevokedVoter] = Field([], max_length=ENTRIES_PER_CALL_MAX, fail_fast=True)
    freeze: bool = Field(False, description="whether this is the roll's last change")

    @model_validator(mode="after")
    def _not_too_many(self) -> "RollBody":
        if (count := len(self.add) + len(self.revoke)) > ENTRIES_PER_CALL_MAX:
            raise ValueError(f"'add' and 'revoke' have {count} entries, expected at most {ENTRIES_PER_CALL_MAX}")
        return self


class AnchorBody(Body):
    """A request to anchor a batch's Merkle root on the chain."""

    batch_id: BatchId
    merkle_root: Hash
    product_count: Count
    algorithm: AnchorAlgorithm | None = Field(None, description="the algorithm of the tree and its proofs")
    callback_url: str | None = Field(
        None,
        max_length=2048,
        description="the gateway sends a signed POST to this URL when the anchor is completed or has failed. "
        "The gateway's configuration must allow the URL's host",
    )
    timestamp: str | float | None = Field(None, description="ignored: an anchor's time is that of its block")


# A text with at most this many characters is within the byte limit, because a character has at most 4 bytes in UTF-8.
_SURELY_FITS = CONTENT_BYTES_MAX // 4
_ID_SURELY_FITS = ID_BYTES_MAX // 4
_PLAIN_NAMES = frozenset(VoteBody.model_fields) - {"choices", "answers", "signed_vote"}


class VoteRequest(NamedTuple):
    """A parsed vote. Its fields obey the rules of `VoteBody`."""

    voter_id: str | None  # None in an election whose voters have codes
    election_id: int
    choice: int | str | None
    encrypted_vote: str | None
    transaction_id: str | None
    choices: Sequence[int | str] | None = None
    answers: Sequence[Sequence[int | str] | Mapping[str, int]] | None = None
    signed_vote: str | None = None
    code: str | None = None  # the voter's code, instead of `voter_id`
    signed_age: str | None = None  # the header Ballot-Age, not yet checked


def read_vote(document: object) -> VoteRequest:
    """Parse a vote from a JSON document. Raises Invalid, whose text shows neither the voter nor the ballot."""
    return read_plain_vote(document) or _read(VoteBody.read(document))


def read_votes(document: object) -> list[VoteRequest | Problem]:
    """Parse a `VoteBatchBody` document. Each invalid vote becomes a Problem in the returned list.

    Raises Invalid if the document is not a list of votes.
    """
    rows = document.get("votes") if type(document) is dict and len(document) == 1 else None
    if type(rows) is not list or not 0 < len(rows) <= VOTES_MAX:
        rows = VoteBatchBody.read(document).votes
    errors = count(1)
    return [read_plain_vote(row) or _vote_or_problem(row, errors) for row in rows]


def _vote_or_problem(document: object, errors: Iterator[int]) -> VoteRequest | Problem:
    try:
        return _read(VoteBody.model_validate(document))
    except ValidationError as error:
        return invalid_body(VoteBody, error, document, "vote", is_brief=next(errors) > DESCRIBED_MAX)


def _read(body: VoteBody) -> VoteRequest:
    return body.vote(body.election_id, body.voter_id)


def read_plain_vote(document: object) -> VoteRequest | None:
    """Parse a typical vote without pydantic. Returns None if the vote needs full validation by `VoteBody`.

    This fast path takes 0.6 µs instead of 4 µs, and votes are the most frequent request.
    """
    if type(document) is not dict:
        return None
    get = document.get
    voter = get("voter_id")
    election = get("election_id")
    transaction = get("transaction_id")
    choice = get("choice")
    sealed = get("encrypted_vote")
    if type(voter) is not str or not 0 < len(voter) <= _ID_SURELY_FITS:
        return None
    if transaction is not None and (type(transaction) is not str or not 0 < len(transaction) <= _ID_SURELY_FITS):
        return None
    if type(election) is str:
        try:
            election = election_id_of_text(election)
        except ValueError:
            return None
    elif type(election) is not int or not 0 <= election <= JSON_SAFE_MAX:
        return None
    if sealed is None:
        if type(choice) is not str and not (type(choice) is int and 0 <= choice < OPTIONS_MAX):
            return None
    elif choice is not None or type(sealed) is not str or not 0 < len(sealed) <= _SURELY_FITS:
        return None
    # A typical vote has three fields (voter, election and content), plus an optional transaction id. If the document
    # has more fields, check that all their names are known.
    if len(document) != 3 + (transaction is not None) and not _PLAIN_NAMES.issuperset(document):
        return None
    return VoteRequest(voter, election, choice, sealed, transaction)
