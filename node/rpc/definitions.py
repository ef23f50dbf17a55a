"""Definitions of JSON-RPC methods (name, parameters, descriptions, handler), used for dispatch and documentation."""

import inspect
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any, Final, TypeVar

from chain.errors import short_repr
from node.rpc.jsonrpc import Params, invalid_params

JsonSchema = dict[str, Any]
Handler = Callable[..., Any]  # plain or async; gets the parsed parameters in their order
F = TypeVar("F", bound=Handler)

_ATTRIBUTE: Final = "__rpc_method__"


class BadValue(ValueError):
    """A parameter's value has the wrong type or form. The message says what was expected."""


@dataclass(frozen=True, slots=True)
class JsonType:
    """A type of parameter or result: its JSON schema and, for parameters, the parser (which raises ValueError)."""

    schema: JsonSchema
    parse: Callable[[object], Any] = lambda value: value


@dataclass(frozen=True, slots=True)
class Param:
    """One positional parameter. An optional one that is left out, or null, has the value `default`."""

    name: str
    kind: JsonType
    description: str
    required: bool = True
    default: Any = None


def optional(name: str, kind: JsonType, description: str, default: Any = None) -> Param:
    """A parameter that may be left out."""
    return Param(name, kind, description, required=False, default=default)


@dataclass(frozen=True, slots=True)
class Method:
    """A JSON-RPC method.

    If `bulk` is true, the handler is async, and gets all the calls that arrive together: a list with the arguments of
    each call. It returns a list with the result or the exception of each call.
    """

    name: str
    summary: str
    params: tuple[Param, ...]
    result: JsonType
    handler: Handler
    bulk: bool
    description: str = ""

    def arguments(self, params: Params) -> list[Any]:
        """The parsed arguments. Raises RpcError -32602, which names the parameter and what was expected."""
        values = self._by_name(params) if isinstance(params, dict) else params
        if len(values) > len(self.params):
            raise invalid_params(f"too many arguments, want at most {len(self.params)}")
        arguments = []
        for position, param in enumerate(self.params):
            value = values[position] if position < len(values) else None
            if value is None:
                if param.required:
                    raise invalid_params(f"missing value for required argument {position} ({param.name})")
                arguments.append(param.default)
                continue
            try:
                arguments.append(param.kind.parse(value))
            except ValueError as error:
                raise invalid_params(f"invalid argument {position} ({param.name}): {error}") from None
        return arguments

    def _by_name(self, params: dict[str, Any]) -> list[Any]:
        names = [param.name for param in self.params]
        for name in params:
            if name not in names:
                known = ", ".join(names) or "none"
                raise invalid_params(f"unknown parameter {short_repr(name)}; the method's parameters are: {known}")
        return [params.get(name) for name in names]


def rpc(name: str, *params: Param, result: JsonType, bulk: bool = False) -> Callable[[F], F]:
    """Decorator that exposes a Python method as the JSON-RPC method `name`.

    The first line of the method's docstring becomes its summary, and the rest its description.
    For `bulk`, see `Method`.
    """

    def mark(function: F) -> F:
        summary, _, rest = (inspect.getdoc(function) or "").partition("\n")
        setattr(function, _ATTRIBUTE, Method(name, summary, params, result, function, bulk, rest.strip()))
        return function

    return mark


def methods_of(group: object) -> dict[str, Method]:
    """Find an object's methods that have the `rpc` decorator. Returns a dict keyed by JSON-RPC method name."""
    found: dict[str, Method] = {}
    for attribute, function in inspect.getmembers(type(group), callable):
        if (method := getattr(function, _ATTRIBUTE, None)) is not None:
            found[method.name] = replace(method, handler=getattr(group, attribute))
    return found


def registry(groups: Iterable[object]) -> dict[str, Method]:
    """The methods of several objects. Raises ValueError if two methods have the same name."""
    methods: dict[str, Method] = {}
    for group in groups:
        for name, method in methods_of(group).items():
            if name in methods:
                raise ValueError(f"two methods are named {name}")
            methods[name] = method
    return methods
