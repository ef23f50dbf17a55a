"""The `operation` decorator declares an API call. Routes, access rules and documentation are generated from it."""

import enum
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from types import ModuleType, UnionType
from typing import Any, TypeVar

from aiohttp import web
from pydantic import TypeAdapter

from gateway.access import Need
from gateway.messages.bodies import Body

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
H = TypeVar("H", bound=Handler)

_ATTRIBUTE = "__operation__"


class Admission(enum.Enum):
    """The queues that a call passes. All but HEALTH take a turn on the event loop, once their body has arrived.

    The last three are reads (`serving.admission.reads`), which are cancelled when their caller hangs up.
    """

    HEALTH = enum.auto()  # never waits
    RECORD = enum.auto()  # brings votes or anchors. These have queues of their own, with short timeouts
    CHANGE = enum.auto()  # any other call that changes something
    READ = enum.auto()  # may be answered from memory; else its handler calls `take_slot`
    LOOKUP = enum.auto()  # asks validators for one item; its handler starts with a slot
    BULK_READ = enum.auto()  # the same for many items


@dataclass(frozen=True, slots=True)
class Parameter:
    """A path, query or header parameter, with its JSON Schema, an example and a description."""

    name: str
    schema: Mapping[str, Any]
    example: Any
    text: str
    required: bool = False
    where: str = "query"


def in_path(name: str, pattern: str, example: str, text: str) -> Parameter:
    """Declare a string parameter in the path."""
    return Parameter(name, {"type": "string", "pattern": pattern}, example, text, required=True, where="path")


def number_or_name(name: str, pattern: str, example: str, text: str, **bounds: int) -> Parameter:
    """Declare a parameter in the path that may also be a number, since responses show it as one."""
    forms = [{"type": "integer", "minimum": 0, **bounds}, {"type": "string", "pattern": pattern}]
    return Parameter(name, {"anyOf": forms}, example, text, required=True, where="path")


def in_query(name: str, pattern: str, example: str, text: str, *, required: bool = False) -> Parameter:
    """Declare a string parameter in the query."""
    return Parameter(name, {"type": "string", "pattern": pattern}, example, text, required)


def election_in(where: str, text: str = "the election", *, required: bool = True) -> Parameter:
    """Declare the parameter `election_id` in the "path" or the "query", with the type that it has in bodies."""
    return Parameter("election_id", {"$ref": "#/components/schemas/ElectionId"}, 1, text, required, where)


def number(name: str, bounds: tuple[int, int], example: int, text: str, *, required: bool = False) -> Parameter:
    """Declare an integer parameter in the query. `common.number_of` reads it."""
    least, most = bounds
    return Parameter(name, {"type": "integer", "minimum": least, "maximum": most}, example, text, required)


@cache
def adapter_of(model: Any) -> TypeAdapter[Any]:
    """The pydantic adapter that makes the JSON Schema of a response's or a body's type."""
    return TypeAdapter(model)


def example_of(model: type | UnionType, **instead: Any) -> dict[str, Any]:
    """A complete example of a type, made from the examples of its fields. Of a union, it shows the first member."""
    schema = _schema_of(model)
    return {**_example(schema, schema.get("$defs", {})), **instead}


@cache
def _schema_of(model: Any) -> Mapping[str, Any]:
    return adapter_of(model).json_schema()


def _example(schema: Mapping[str, Any], known: Mapping[str, Any]) -> Any:
    if "examples" in schema:
        return schema["examples"][0]
    if "$ref" in schema:
        return _example(known[schema["$ref"].rpartition("/")[2]], known)
    if "anyOf" in schema:
        return _example(schema["anyOf"][0], known)
    if "items" in schema:
        return [_example(schema["items"], known)]
    if "properties" not in schema:
        raise TypeError(f"a field of a response has no example: {schema}")
    fields = schema["properties"]
    required = schema.get("required", ())
    return {name: _example(field, known) for name, field in fields.items() if name in required or "examples" in field}


@dataclass(frozen=True, slots=True)
class Reply:
    """One possible answer of a call. `text` describes it, and `overrides` replaces fields of the model's example.

    `model` is the type that the handler builds. It is a JSON Schema only if the gateway does not define the format.
    """

    model: type | UnionType | Mapping[str, Any]
    text: str
    overrides: Mapping[str, Any] = field(default_factory=dict)
    media_type: str = "application/json"  # or several, with ", " between them
    example: Any = None

    @property
    def shown(self) -> Any:
        """The example that the documentation shows."""
        if self.example is not None or isinstance(self.model, Mapping):
            return self.example
        return example_of(self.model, **self.overrides)


@dataclass(frozen=True, slots=True)
class Operation:
    """An API call. `replies` maps statuses to responses. `problems` lists the error statuses specific to this call."""

    method: str
    path: str
    handler: Handler
    need: Need
    tag: str
    replies: Mapping[int, Reply]
    parameters: Sequence[Parameter]
    problems: Sequence[int]
    body: type[Body] | None
    body_example: Mapping[str, Any] | None
    waits: bool  # whether the call accepts the header `Prefer: wait=SECONDS`
    admission: Admission

    @property
    def needs_key(self) -> bool:
        """Whether this call needs an API key at a gateway that has API keys."""
        return self.need not in ("open", "code")

    @property
    def name(self) -> str:
        """The call's operationId in the OpenAPI document."""
        module = self.handler.__module__.rpartition(".")[2]
        return f"{module}_{self.handler.__name__}"

    @property
    def text(self) -> str:
        """The text of the handler's docstring."""
        return " ".join((self.handler.__doc__ or "").split())


def operation(
    route: str,
    need: Need,
    tag: str,
    response: type | Reply | Mapping[int, Reply],
    *parameters: Parameter,
    problems: Sequence[int] = (),
    body: type[Body] | None = None,
    example: Mapping[str, Any] | None = None,
    waits: bool = False,
    admission: Admission | None = None,
) -> Callable[[H], H]:
    """Declare a function as the handler of a route such as "GET /health".

    `response` is either the model or Reply for status 200, or a mapping from status to Reply. By default,
    `admission` is LOOKUP for a GET, and CHANGE otherwise.
    """
    method, _, path = route.partition(" ")
    if isinstance(response, type):
        response = Reply(response, " ".join((response.__doc__ or "").split()))
    replies = {200: response} if isinstance(response, Reply) else response
    queues = admission or (Admission.LOOKUP if method == "GET" else Admission.CHANGE)

    def mark(handler: H) -> H:
        declared = Operation(
            method, path, handler, need, tag, replies, parameters, problems, body, example, waits, queues
        )
        setattr(handler, _ATTRIBUTE, declared)
        return handler

    return mark


def operations_of(*modules: ModuleType) -> tuple[Operation, ...]:
    """The operations declared in these modules, in order of definition."""
    values = [(module, value) for module in modules for value in vars(module).values()]
    own = [value for module, value in values if getattr(value, "__module__", None) == module.__name__]
    return tuple(getattr(value, _ATTRIBUTE) for value in own if hasattr(value, _ATTRIBUTE))
