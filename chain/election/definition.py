"""An election's definition, and the one canonical document in which the chain stores it.

The document is compact JSON in UTF-8. It has the fields that `Rules` lists, in that order. A field that is None is left
out, except `quorum` and `majority`; so a field of a later version changes no document that does not set it. Equal
definitions have equal bytes, and their SHA-256 names the election: the `uuid` in it differs for each network and id.
"""

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from fractions import Fraction
from hashlib import sha256
from typing import Any, TypeGuard

from chain.domain import Domain
from chain.election.question import (
    MARK_MAX,
    MARKS_MAX,
    OPTIONS_MAX,
    QUESTIONS_MAX,
    RANKED_OPTIONS_MAX,
    UNRANKED,
    Option,
    Question,
    marks_count,
)
from chain.rules import NEWEST, Rules, rules
from chain.secret.group import compact_json

DEFINITION_BYTES_MAX = 128 << 10
TITLE_BYTES_MAX = 1024
OPTION_BYTES_MAX = 256
DESCRIPTION_BYTES_MAX = 8 << 10
TEXTS_BYTES_MAX = 12 << 10
REGISTRARS_MAX = 64
DELIVERY_GRACE_S = 3_600
TIME_MAX = (1 << 38) - 1  # in milliseconds, such a time still fits into a ballot's six bytes
KINDS = ("open", "sealed", "both", "secret")
CREDENTIALS = ("derived", "codes")
FRACTION_PATTERN = "[1-9][0-9]{0,5}/[1-9][0-9]{0,5}"
_CONTAINERS_MAX = 4 + 2 * QUESTIONS_MAX + MARKS_MAX  # the lists and objects of the largest document
_WRITTEN_AS_NULL = ("quorum", "majority")
_BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"


class InvalidDefinition(ValueError):
    """A definition breaks a rule. The message begins with the field's path, like `questions[0].max`."""


@dataclass(frozen=True, slots=True)
class Definition:
    """Everything about an election that never changes. Times are Unix seconds, and 0 if not set.

    `kinds` says which ballots it takes; "both" means open and sealed. `credentials` says how voters are known: by keys
    that a gateway derives from their ids, or by codes. Only voters on the roll may vote if `roll` is set, which it must
    be with codes. With `revote` a voter's last ballot counts, else the first. `quorum` is the least fraction of the
    roll's weight that must vote. A secret election with fewer than `ballots_min` voters is never decrypted.

    `closes_at` is the end as it was first planned: `chain.contracts.elections.storage` has the end in force.
    Without `registrars`, the network's gateways cast the ballots and own the election. `key_check` identifies the key
    from which nullifiers derive. `texts` are the organiser's translations of what voters read, sorted by name.
    `organiser` is the name of the API key that created the election.

    `version` is that of the rules under which the election was created. The contract stores it beside the document.
    """

    uuid: str
    title: str
    questions: tuple[Question, ...]
    description: str = ""
    kinds: str = "both"
    credentials: str = "derived"
    roll: bool = False
    revote: bool = False
    quorum: str | None = None
    ballots_min: int = 0
    opens_at: int = 0
    closes_at: int = 0
    delivery_grace_s: int = DELIVERY_GRACE_S
    registrars: tuple[bytes, ...] = ()
    key_check: bytes = bytes(32)
    texts: tuple[tuple[str, str], ...] = ()
    organiser: str | None = None
    version: int = field(default=NEWEST, compare=False)

    @property
    def rules(self) -> Rules:
        """The rules that this election keeps. Raises UnknownRules."""
        return rules(self.version)

    @property
    def is_secret(self) -> bool:
        return self.kinds == "secret"

    @property
    def is_summed(self) -> bool:
        """Whether the sums of the marks give the whole result: no question ranks or scores."""
        return all(question.is_summed for question in self.questions)

    @property
    def is_shuffled(self) -> bool:
        """Whether the trustees shuffle the ballots, since they are secret and a question ranks or scores."""
        return self.is_secret and not self.is_summed

    @property
    def has_codes(self) -> bool:
        return self.credentials == "codes"

    @property
    def has_credentials(self) -> bool:
        """Whether a voter's key is a public credential, and the voter signs the ballot. Otherwise it is a nullifier."""
        return self.is_secret or self.has_codes


def uuid_of(domain: Domain, id_: int) -> str:
    """An election's `uuid`, as Belenios needs one: SHA-256(genesis hash ‖ id) in Base58."""
    number, text = int.from_bytes(sha256(domain.genesis_hash + id_.to_bytes(32, "big")).digest(), "big"), ""
    while number:
        number, digit = divmod(number, 58)
        text = _BASE58[digit] + text
    return text


def write_definition(definition: Definition, allowed: Rules | None = None) -> bytes:
    """The canonical document of a definition. It is the same under each version of the rules that allows it.

    Raises InvalidDefinition if the definition breaks a rule of `allowed`, which is the newest version by default.
    """
    allowed = allowed or rules(NEWEST)
    _check(definition, allowed)
    values = {one.name: getattr(definition, one.name) for one in fields(definition) if one.name != "version"}
    document = _document(values, allowed.definition_fields, "")
    numbered = enumerate(definition.questions)
    document["questions"] = [question_document(one, allowed, f"questions[{number}].") for number, one in numbered]
    document["registrars"] = ["0x" + address.hex() for address in definition.registrars]
    document["key_check"] = "0x" + definition.key_check.hex()
    document["texts"] = dict(sorted(definition.texts))
    written = compact_json(document).encode()
    _require(len(written) <= DEFINITION_BYTES_MAX, "definition", f"{len(written)} bytes", _AT_MOST_BYTES)
    return written


def question_document(question: Question, allowed: Rules | None = None, path: str = "") -> dict[str, Any]:
    """A question as the canonical document has it. Raises InvalidDefinition for a field that is not `allowed`."""
    allowed, numbered = allowed or rules(NEWEST), enumerate(question.options)
    options = [_document(one._asdict(), allowed.option_fields, f"{path}options[{at}].") for at, one in numbered]
    return _document(question._asdict(), allowed.question_fields, path) | {"options": options}


def _document(values: Mapping[str, Any], names: tuple[str, ...], path: str) -> dict[str, Any]:
    for name, value in values.items():
        if value is not None and name not in names:
            raise InvalidDefinition(f"{path}{name}: {_shown(value)}, expected none")
    return {name: values[name] for name in names if values.get(name) is not None or name in _WRITTEN_AS_NULL}


def _only(document: dict[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    """Raise KeyError for a later version's field, so that it is refused as by a program that does not know it."""
    if unknown := document.keys() - names:
        raise KeyError(unknown)
    return document


def read_definition(written: bytes, allowed: Rules | None = None) -> Definition:
    """Parse a canonical document. Raises InvalidDefinition for anything that `write_definition` would not write.

    `allowed` are the election's own rules. The newest, which are the default, read the documents of all versions, but
    may give an older election another fingerprint, or other winners.
    """
    allowed = allowed or rules(NEWEST)
    _require(len(written) <= DEFINITION_BYTES_MAX, "definition", f"{len(written)} bytes", _AT_MOST_BYTES)
    _require(_containers(written) <= _CONTAINERS_MAX, "definition", "too many lists and objects", "an election")
    try:
        document = _only(json.loads(written.decode()), allowed.definition_fields)
        document["questions"] = tuple(_read_question(question, allowed) for question in document["questions"])
        document["registrars"] = tuple(bytes.fromhex(address[2:]) for address in document["registrars"])
        document["key_check"] = bytes.fromhex(document["key_check"][2:])
        document["texts"] = tuple(document["texts"].items())
        definition = Definition(**document, version=allowed.version)
    except (ValueError, KeyError, TypeError, AttributeError):
        raise InvalidDefinition("definition: expected the JSON document of an election, with all its fields") from None
    if write_definition(definition, allowed) != written:
        raise InvalidDefinition("definition: expected the canonical form: compact JSON, with all fields in their order")
    return definition


def _read_question(document: dict[str, Any], allowed: Rules) -> Question:
    options = tuple(Option(**_only(option, allowed.option_fields)) for option in document["options"])
    return Question(**_only(document, allowed.question_fields) | {"options": options})


def _containers(written: bytes) -> int:
    """How many lists and objects a JSON text opens. That bounds its depth before it is parsed.

    Some libraries raise Python's limit of recursion so far that a deep document would crash the process.
    """
    outside_strings = b"".join(written.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"')[::2])
    return outside_strings.count(b"[") + outside_strings.count(b"{")


# --- the rules ---------------------------------------------------------------------------------------------------

_AT_MOST_BYTES = f"at most {DEFINITION_BYTES_MAX} bytes"


def _check(one: Definition, allowed: Rules) -> None:
    _text(one.uuid, "uuid", 1, 64)
    _text(one.title, "title", 1, TITLE_BYTES_MAX)
    _text(one.description, "description", 0, DESCRIPTION_BYTES_MAX)
    _number(len(one.questions), "questions", 1, QUESTIONS_MAX, "questions")
    for number, question in enumerate(one.questions):
        _check_question(question, f"questions[{number}]", allowed)
    _number(marks_count(one.questions), "questions", 1, MARKS_MAX, "marks in all (each option, and each blank, is one)")
    _require(one.kinds in KINDS, "kinds", _shown(one.kinds), " or ".join(KINDS))
    _require(one.credentials in CREDENTIALS, "credentials", _shown(one.credentials), " or ".join(CREDENTIALS))
    _flag(one.roll, "roll")
    _flag(one.revote, "revote")
    if one.has_codes:
        _require(one.roll, "roll", "false", "true, since the voters have codes")
        _require(one.kinds != "sealed", "kinds", "'sealed'", "open or secret, since the voters have codes")
    if one.quorum is not None:
        _fraction(one.quorum, "quorum")
        _require(one.roll, "quorum", _shown(one.quorum), "none, since the election has no roll")
    _number(one.ballots_min, "ballots_min", int(one.is_secret), (1 << 32) - 1 if one.is_secret else 0)
    _check_schedule(one)
    _number(len(one.registrars), "registrars", 0, REGISTRARS_MAX, "addresses")
    different = {address for address in one.registrars if len(address) == 20}
    _require(len(different) == len(one.registrars), "registrars", "a bad or repeated one", "different addresses")
    _require(len(one.key_check) == 32, "key_check", f"{len(one.key_check)} bytes", "32")
    size = sum(_text(part, "texts", 1, TEXTS_BYTES_MAX) for pair in one.texts for part in pair)
    _number(size, "texts", 0, TEXTS_BYTES_MAX, "bytes")
    if one.organiser is not None:
        _text(one.organiser, "organiser", 1, TITLE_BYTES_MAX)


def _check_schedule(one: Definition) -> None:
    _number(one.opens_at, "opens_at", 0, TIME_MAX)
    _number(one.closes_at, "closes_at", 0, TIME_MAX)
    _number(one.delivery_grace_s, "delivery_grace_s", 0, (1 << 32) - 1)
    if one.closes_at:
        _require(one.closes_at > one.opens_at, "closes_at", str(one.closes_at), f"a time after {one.opens_at}")
    else:
        _require(not one.is_secret, "closes_at", "none", "a time: trustees must know how long to keep their secrets")


def _check_question(one: Question, path: str, allowed: Rules) -> None:
    _require(one.type in tuple(allowed.methods), f"{path}.type", _shown(one.type), " or ".join(allowed.methods))
    _one_of(one.method, f"{path}.method", allowed.methods[one.type], f"the type is {one.type}")
    is_schulze = one.method == "schulze"
    _one_of(one.unranked, f"{path}.unranked", UNRANKED if is_schulze else (None,), "only Schulze's method has a choice")
    _text(one.title, f"{path}.title", 1, TITLE_BYTES_MAX)
    _text(one.description, f"{path}.description", 0, DESCRIPTION_BYTES_MAX)
    count = len(one.options)
    _number(count, f"{path}.options", 1, OPTIONS_MAX if one.is_summed else RANKED_OPTIONS_MAX, "options")
    for number, option in enumerate(one.options):
        _text(option.name, f"{path}.options[{number}].name", 1, OPTION_BYTES_MAX)
        _text(option.description, f"{path}.options[{number}].description", 0, DESCRIPTION_BYTES_MAX)
    _require(len(set(one.names)) == count, f"{path}.options", "a repeated name", "different names")
    if not one.is_summed:
        for name in ("min", "blank", "majority", *(("max",) if one.type == "rank" else ())):
            value, expected = getattr(one, name), f"its default, since it has no meaning for the type {one.type}"
            _require(value == getattr(Question("", ()), name), f"{path}.{name}", _shown(value), expected)
    _number(one.max, f"{path}.max", 1, MARK_MAX if one.type == "score" else count)
    _number(one.min, f"{path}.min", 0, one.max)
    _number(one.seats, f"{path}.seats", 1, count if one.majority is None else 1)
    _flag(one.blank, f"{path}.blank")
    _flag(one.random_order, f"{path}.random_order")
    if one.majority not in (None, "simple"):
        _fraction(one.majority, f"{path}.majority", "simple, or ")
    _check_hurdles(one, path)


def _check_hurdles(one: Question, path: str) -> None:
    """Check the fields that ask more of a winner than to come first."""
    chooses, is_schulze, nobody = one.is_summed and one.majority is None, one.method == "schulze", one.none_of_the_above
    why = f"the question is {'a motion' if one.is_summed else f'counted by {one.method}'}"
    if not chooses:
        _one_of(one.majority_to_win, f"{path}.majority_to_win", (None,), why)
    elif one.majority_to_win not in (None, "simple"):
        _fraction(one.majority_to_win, f"{path}.majority_to_win", "simple, or ")
    if not chooses and not is_schulze:
        _one_of(nobody, f"{path}.none_of_the_above", (None,), why)
    elif nobody is not None:
        _number(nobody, f"{path}.none_of_the_above", 0, len(one.options) - 1)
    for number, option in enumerate(one.options):
        if (ratio := option.ratio) is not None:
            where = f"{path}.options[{number}].ratio"
            needs = "none: a ratio needs Schulze's method, and another option as none_of_the_above"
            _require(is_schulze and nobody not in (None, number), where, _shown(ratio), needs)
            holds = _is_fraction(ratio) and Fraction(ratio) >= 1
            _require(holds, where, _shown(ratio), "a fraction like 3/1 that is at least 1")


def _require(holds: bool, path: str, found: str, expected: str) -> None:
    if not holds:
        raise InvalidDefinition(f"{path}: {found}, expected {expected}")


def _one_of(value: object, path: str, allowed: tuple[str | None, ...], why_none: str) -> None:
    expected = " or ".join(name or f"none, since {why_none}" for name in allowed)
    _require(value in allowed, path, "none" if value is None else _shown(value), expected)


def _shown(value: object) -> str:
    """A short text for a value."""
    return "a list or an object" if isinstance(value, (list, dict)) else ascii(value)[:40]


def _text(value: object, path: str, least: int, most: int) -> int:
    """Check a text, and return its length in bytes."""
    if not isinstance(value, str) or _has_surrogate(value):
        raise InvalidDefinition(f"{path}: {_shown(value)}, expected a text in Unicode")
    size = len(value.encode())
    _number(size, path, least, most, "bytes")
    return size


_has_surrogate: Callable[[str], Any] = re.compile("[\ud800-\udfff]").search


def _number(value: object, path: str, least: int, most: int, unit: str = "") -> None:
    if type(value) is not int or not least <= value <= most:
        expected = least if least == most else f"{least} to {most}"
        raise InvalidDefinition(f"{path}: {f'{_shown(value)} {unit}'.strip()}, expected {expected}")


def _flag(value: object, path: str) -> None:
    _require(type(value) is bool, path, _shown(value), "true or false")


def _is_fraction(value: object) -> TypeGuard[str]:
    return isinstance(value, str) and bool(re.fullmatch(FRACTION_PATTERN, value))


def _fraction(value: object, path: str, other: str = "") -> None:
    holds = _is_fraction(value) and Fraction(value) <= 1
    _require(holds, path, _shown(value), f"{other}a fraction like 2/3 that is at most 1")
