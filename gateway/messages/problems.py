"""Errors as RFC 9457 problem documents: a stable code, an HTTP status, and a sentence for people.

The outbox and the services raise the subclasses of `Problem`, and know no status code. Each subclass has its own.
"""

from collections.abc import Collection, Mapping
from difflib import get_close_matches
from typing import Any

import orjson

from light.checking.records import Anchor, Location, Record, Refusal, anchor_difference, anchor_fields

ID_BYTES_MAX = 256  # of a voter id or a transaction id, in UTF-8

TITLES = {
    400: "Bad request",
    401: "API key needed",
    403: "Forbidden",
    404: "Not found",
    405: "Method not allowed",
    408: "Request too slow",
    409: "Conflict",
    413: "Request body too large",
    415: "Unsupported media type",
    416: "Range not satisfiable",
    422: "Request not valid",
    426: "Upgrade required",
    429: "Too many requests",
    500: "Internal error",
    503: "Service unavailable",
}

# The field `final` of the problems with these codes, unless one is made with another: see `responses.Final`.
_FINAL = {
    **dict.fromkeys(("already-cast", "record-id-taken", "choice-outside", "not-allowed"), True),
    **dict.fromkeys(("full", "anchor-exists", "no-roll", "roll-frozen"), True),
    **dict.fromkeys(("voter-has-voted", "voter-revoked", "weight-fixed"), True),
    **dict.fromkeys(("too-late", "kind-not-allowed", "ballots-wait"), False),
}


class Problem(Exception):
    """An error that is sent to the client as an RFC 9457 problem document. `extra` holds any additional fields."""

    def __init__(self, status: int, code: str, detail: str, **extra: Any) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code
        self.detail = detail
        self.extra = {"final": _FINAL[code], **extra} if code in _FINAL else extra

    def document(self, request_id: str) -> dict[str, Any]:
        """Return the problem document as a dict."""
        return {
            "type": f"urn:psephos:problem:{self.code}",
            "title": TITLES.get(self.status, "Error"),
            "status": self.status,
            "detail": self.detail,
            "code": self.code,
            "request_id": request_id,
            **self.extra,
        }


class _TypedProblem(Problem):
    """A problem whose class determines its status."""

    def __init__(self, code: str, detail: str, **extra: Any) -> None:
        super().__init__(self.status, code, detail, **extra)


class Unreadable(_TypedProblem):
    """The request cannot be parsed."""

    status = 400


class Unauthenticated(_TypedProblem):
    """The caller has sent no valid API key."""

    status = 401


class Forbidden(_TypedProblem):
    """The caller, or this gateway, may not do this."""

    status = 403


class NotFound(_TypedProblem):
    """The request names something that does not exist."""

    status = 404


class Conflict(_TypedProblem):
    """The request is valid, but contradicts an earlier record or the current state."""

    status = 409


class Invalid(_TypedProblem):
    """The request can never succeed as it is."""

    status = 422


class InvalidId(Invalid):
    """A voter id or a transaction id is empty, too long, or not text."""

    def __init__(self, reason: str) -> None:
        super().__init__("not-valid", f"{reason}.")


class RateLimited(_TypedProblem):
    """The caller or the voter has made too many requests. `extra["retry_after_s"]` says when to try again."""

    status = 429


class Unavailable(_TypedProblem):
    """The request was not carried out, but may succeed later."""

    status = 503


# The type of problem for each name of a refusal. All others are Invalid.
_REFUSALS: dict[str, type[_TypedProblem]] = {
    "NULLIFIER_USED": Conflict,
    "RECORD_ID_TAKEN": Conflict,
    "UnknownElection": NotFound,
    "ElectionNotOpen": Conflict,
    "ElectionExists": Conflict,
    "NotRegistrar": Forbidden,
    "NotGateway": Forbidden,
    "NotAllowedToCreate": Forbidden,
    "AnchorExists": Conflict,
    "TOO_LATE": Conflict,
    "EndNotLater": Conflict,
    "RollFrozen": Conflict,
    "VoterHasVoted": Conflict,
    "VoterRevoked": Conflict,
    "WeightFixed": Conflict,
    "KeyMismatch": Conflict,
}


def refused(refusal: Refusal, **extra: Any) -> Problem:
    """Build the error for a record that the chain refuses."""
    problem = _REFUSALS.get(refusal.name, Invalid)
    code = "already-cast" if refusal.name == "NULLIFIER_USED" else _code(refusal.name)
    return problem(code, f"The chain refuses this record: {refusal.words}.", **extra)


def key_mismatch() -> Problem:
    """Build the error for a request that needs an election key which this gateway does not have."""
    detail = (
        "This gateway lacks the key that the election was created with. So it cannot tell who has voted, or find a "
        "ballot by its transaction_id. It can find one by record_id, or by the hash of its chain transaction. "
        "If the key has gone missing, restore `election-keys` or `master.secret`, and then restart the gateway."
    )
    return Conflict("key-mismatch", detail)


def unknown_election(id_: int) -> Problem:
    """Build the error for an election that does not exist."""
    return NotFound("unknown-election", f"There is no election {id_}.")


def election_exists(id_: int, existing: Mapping[str, object] | None = None, *, final: bool = True) -> Problem:
    """Build the error for an election id that is already in use. `existing` describes that election, if known."""
    shown = {} if existing is None else {"standing": existing}
    return Conflict("election-exists", f"There is another election with the id {id_}.", final=final, **shown)


def anchor_exists(existing: Record, anchor: Anchor, location: Location | None) -> Problem:
    """Build the error for a batch that already has a different anchor.

    The error shows the existing anchor, and says how it differs from the new one.
    """
    shown: dict[str, object] = {"status": "pending" if location is None else "completed"}
    if isinstance(existing, Anchor):
        shown |= anchor_fields(existing)
    if location is not None:
        shown |= {"transaction_id": "0x" + location.transaction_hash.hex(), "block_number": location.block_number}
    difference = anchor_difference(existing, anchor)
    if location is None:
        detail = f"This gateway holds an anchor of this batch with {difference}. It is not final yet."
    else:
        detail = f"This batch is anchored with {difference}."
    return Conflict("anchor-exists", detail, standing=shown, final=location is not None)


def _code(name: str) -> str:
    if name.isupper():
        return name.lower().replace("_", "-")
    return "".join("-" + char.lower() if char.isupper() and at else char.lower() for at, char in enumerate(name))


SHOWN_MAX = 64  # values quoted in an error response are truncated to this many characters
# Error responses never echo these fields, because a proxy may log the responses. The values could link voters to
# ballots, or contain a password. The name "" stands for the whole body, or for a vote that is not a JSON object.
PRIVATE = frozenset(
    {"", "votes", "voter_id", "transaction_id", "code", "callback_url", "add", "revoke", "credential"}
    | {"choice", "choices", "answers", "encrypted_vote", "signed_vote"}
)


def not_valid(name: str, given: object, expected: str) -> Problem:
    """The response to an invalid parameter."""
    return Invalid("not-valid", f"{name}: expected {expected} (given: {shown(given, name)}).")


def unknown_name(name: str, known: Collection[str], *, compare: bool = True) -> str:
    """The message about an unknown field or parameter, with a similar known name if there is one.

    `compare`: also look for a similar name, which takes up to 0.1 ms.
    """
    name = name[:SHOWN_MAX]
    alike = [candidate for candidate in known if _plain(candidate) == _plain(name)] or (
        compare and get_close_matches(name, known, 1)
    )
    if alike:
        return f"unknown; perhaps '{alike[0]}' is meant"
    return f"unknown; expected {', '.join(known)}" if known else "unknown; no names are accepted here"


def _plain(name: str) -> str:
    """Normalise a name, so that `closesAt`, `closes-at` and `closes_at` compare equal."""
    return name.replace("_", "").replace("-", "").lower()


def shown(value: object, name: str) -> str:
    """Format a value for an error message. Long values are truncated, and private values are only described."""
    if isinstance(value, list):
        return f"a list of {len(value)}"
    if isinstance(value, dict):
        return "an object"
    if isinstance(value, str) and (name in PRIVATE or len(value) > SHOWN_MAX):
        return f"text of {len(value)} characters" + ("" if name in PRIVATE else f", {_text(value[:SHOWN_MAX])}…")
    if name in PRIVATE and isinstance(value, int | float) and not isinstance(value, bool):
        return "a number"
    return _text(value)


def _text(value: object) -> str:
    """Format a value as JSON. In-process callers may pass any Python object, so unsupported objects become "?"."""
    if isinstance(value, int) and not -(1 << 63) <= value < 1 << 64:
        return f"a number of {value.bit_length()} bits"
    if isinstance(value, str):
        value = value.encode(errors="replace").decode()
    return orjson.dumps(value, default=lambda _: "?").decode()
