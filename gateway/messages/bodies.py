"""The base class of request bodies. It limits them, and turns pydantic's validation errors into a problem document."""

from collections.abc import Iterable
from itertools import islice
from typing import Any, ClassVar, Self

from pydantic import BaseModel, ConfigDict, ValidationError, model_validator

from gateway.messages.problems import SHOWN_MAX, Invalid, Problem, Unreadable, shown, unknown_name
from serving.text.bounded_json import BadDocument, NotJson, parse_json

ERRORS_MAX = 8  # a response lists at most this many errors of a request body
_KINDS = {"model_type": "expected an object"}
_UNKNOWN = "extra_forbidden"


class Body(BaseModel):
    """A JSON object. Unknown fields are refused, because ignoring them would mislead the sender."""

    model_config = ConfigDict(extra="forbid", strict=True)

    is_optional: ClassVar[bool] = False  # whether a request may omit the body, which then stands for `{}`
    # The limits of every route that takes this body. A model that needs more says so.
    bytes_max: ClassVar[int] = 16 << 10  # also after decompression; the setting `body_bytes_max` may be lower
    values_max: ClassVar[int] = 256  # JSON values, counted before parsing

    @classmethod
    def parse(cls, raw: bytes) -> object:
        """Parse a body as JSON, without validating it. Raises Unreadable or Invalid."""
        try:
            return parse_json(raw, cls.values_max)
        except NotJson as error:
            raise Unreadable("not-json", f"The body is {error}.") from None
        except BadDocument as error:
            raise Invalid("not-valid", f"The body is {error}.") from None

    @model_validator(mode="before")
    @classmethod
    def _limit_unknown_fields(cls, document: Any) -> Any:
        """Drop the unknown fields that no response would list, since pydantic builds an error for each of them."""
        if type(document) is not dict or len(document) <= ERRORS_MAX:
            return document
        known = cls.model_fields
        unknown = islice((name for name in document if name not in known), ERRORS_MAX)
        return {name: document[name] for name in (*known, *unknown) if name in document}

    @classmethod
    def read(cls, document: object) -> Self:
        """Validate a parsed JSON document. Raises Invalid."""
        try:
            return cls.model_validate(document)
        except ValidationError as error:
            raise invalid_body(cls, error, document) from None


def invalid_body(
    model: type[Body], error: ValidationError, document: object, what: str = "body", *, is_brief: bool = False
) -> Problem:
    """Build the error for an invalid body, listing the invalid fields. `what` names the body in the message.

    A brief error has only the first error, and does not look for similar names.
    """
    messages: dict[str, list[str]] = {}
    given: dict[str, str] = {}
    compare = not is_brief  # only for the first unknown field
    for detail in error.errors(include_url=False)[: 1 if is_brief else ERRORS_MAX]:
        is_unknown = detail["type"] == _UNKNOWN
        path = _path(detail["loc"], document, is_missing=detail["type"] == "missing")
        if is_unknown:
            path[-1] = str(path[-1])[:SHOWN_MAX]
        field = ".".join(map(str, path))
        cause = detail.get("ctx", {}).get("error")
        if is_unknown and len(path) > 1:
            said = "unknown"  # the error does not say which fields a nested object has
        elif is_unknown:
            said = unknown_name(field, model.model_fields, compare=compare)
            compare = False
        else:
            said = str(cause) if isinstance(cause, ValueError) else _KINDS.get(detail["type"], detail["msg"])
        if said not in messages.setdefault(field, []):
            messages[field].append(said)
        # Never echo an unknown field's value. The field may be a misspelt private field, such as `voterId`.
        if detail["type"] not in ("missing", _UNKNOWN) and (path or not isinstance(document, dict)):
            name = next((part for part in reversed(path) if isinstance(part, str)), "")
            given.setdefault(field, shown(detail["input"], name))
    errors = [
        {"field": field, "message": ", or ".join(said)} | ({"given": given[field]} if field in given else {})
        for field, said in messages.items()
    ]
    words = "; ".join(_words(what, **detail) for detail in errors)
    return Invalid("not-valid", f"The {what} is not valid: {words}.", errors=errors)


def _words(what: str, field: str, message: str, given: str | None = None) -> str:
    return f"{field or what}: {message}" + ("" if given is None else f" (given: {given})")


def _path(location: Iterable[int | str], document: Any, *, is_missing: bool) -> list[int | str]:
    """Convert pydantic's error location to a path in the document.

    For a union, pydantic adds type names to the location. The path omits them.
    """
    found: list[int | str] = []
    parts = list(location)
    for position, part in enumerate(parts):
        if isinstance(document, dict) and (part in document or (is_missing and position == len(parts) - 1)):
            document = document.get(part)
        elif isinstance(document, list) and isinstance(part, int) and part < len(document):
            document = document[part]
        else:
            continue
        found.append(part)
    return found
