"""Turns a caller's values into JSON and ids, so that a value of the wrong type never becomes a valid ballot.

An error names the field and the type. It never quotes the value, which may be a voter's id or choice.
"""

import json
from collections.abc import Mapping, Sequence, Set
from typing import Any
from uuid import UUID


def _native(value: Any) -> Any:
    """Convert a number or an array of numpy to Python's own type. Any other value is returned as it is.

    A series of pandas is not converted. It may map options to marks, like {"Ada": 0, "Bo": 1}, and a list would lose
    the options' names.
    """
    is_array = hasattr(value, "__array__") and hasattr(value, "tolist") and not hasattr(value, "keys")
    return value.tolist() if is_array else value


def _plain(value: object) -> object:
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Mapping):
        return dict(value)
    native = _native(value)
    if type(native) is type(value):
        raise TypeError(f"a value of the type {type(value).__name__} cannot be sent as JSON")
    return native


def _dumps(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":"), allow_nan=False, default=_plain).encode()


def to_json(document: object) -> bytes:
    """Compact JSON. Raises TypeError for a type that JSON lacks, and ValueError for NaN or infinity."""
    try:
        return _dumps(document)
    except (TypeError, ValueError):
        for name, value in document.items() if isinstance(document, Mapping) else ():
            _check_field(name, value)
        raise


def _check_field(name: str, value: object) -> None:
    try:
        _dumps(value)
    except TypeError as error:
        raise TypeError(f"{name}: {error}") from None
    except ValueError:
        raise ValueError(f"{name}: NaN, infinity or a circular reference cannot be sent as JSON") from None


def choice_field(choice: object) -> dict[str, object]:
    """A vote's field `choice` for one option, or `choices` for several. Raises TypeError.

    Not all that can be iterated lists options. {"Ada": False, "Bo": True} would choose both, b"1" would choose option
    49, and a generator would be a blank ballot when the call is repeated.
    """
    choice = _native(choice)
    if isinstance(choice, Sequence | Set) and not isinstance(choice, str | bytes | bytearray | memoryview):
        return {"choices": [_option(f"choice[{index}]", one) for index, one in enumerate(choice)]}
    return {"choice": _option("choice", choice, ", or a list of them")}


def _option(name: str, value: object, alternative: str = "") -> int | str:
    option = _native(value)
    if isinstance(option, bool) or not isinstance(option, int | str):
        raise TypeError(f"{name}: {type(value).__name__}, expected an option's name (str) or number (int){alternative}")
    return option


def id_text(name: str, id_: object) -> str:
    """An id for a URL, as a gateway reads it in a body: 17.0 is "17". Raises TypeError.

    With `str`, a lookup of b"17" would ask for "b'17'", and find nothing.
    """
    value = _native(id_)
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, str):
        return str.__str__(value)  # for a member of an enum, `str()` could give its name instead of its value
    if (isinstance(value, int) and not isinstance(value, bool)) or (isinstance(value, float) and value.is_integer()):
        return str(int(value))
    raise TypeError(f"{name}: {type(id_).__name__}, expected a str, a whole number or a UUID")
