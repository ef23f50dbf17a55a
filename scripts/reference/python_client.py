"""Makes docs/reference/python-client.md from the client's signatures and docstrings."""

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from typing import Any

import psephos_client
from psephos_client import BlockchainClient, Client
from scripts.reference.markdown import block, link, page, prose, table

INTRODUCTION = """
This page lists all that the package `psephos_client` exports. To begin, read [the guide](../guides/python-client.md).

Responses are the JSON of [the HTTP API](http-api.md), typed in `psephos_client.responses`. Requests are typed in
`psephos_client.bodies`. An exception's `code` is explained in [Errors](errors.md).
"""
LINE_CHARS_MAX = 80


def render() -> str:
    methods = _methods(Client)
    exported = {name: getattr(psephos_client, name) for name in psephos_client.__all__}
    summaries = [(link(f"`{name}`", name), _summary(method)) for name, method in methods.items()]
    parts = [INTRODUCTION, table(("method", "purpose"), summaries), "## Clients"]
    for client in (Client, psephos_client.AsyncClient, BlockchainClient):
        parts += [f"### `{client.__name__}`", *_docstring(client)]
        if client is not psephos_client.AsyncClient:
            parts += [_signature(client.__name__, client.__init__), *_docstring(client.__init__)]
    parts += ["## Methods", "All three clients have these methods. Those of the asynchronous clients are awaited."]
    parts += _functions(methods)
    parts += ["## Further methods of BlockchainClient", *_functions(_methods(BlockchainClient))]
    parts += ["## Functions", *_functions({name: one for name, one in exported.items() if inspect.isfunction(one)})]
    parts.append("## Exceptions")
    for name, one in exported.items():
        if inspect.isclass(one) and issubclass(one, Exception):
            parts += [f"### `{name}`", block("python", f"class {name}({one.__bases__[0].__name__})"), *_docstring(one)]
    return page("Python client", parts)


def _methods(client: type) -> dict[str, Any]:
    return {name: one for name, one in vars(client).items() if inspect.isfunction(one) and not name.startswith("_")}


def _functions(functions: dict[str, Any]) -> Iterator[str]:
    for name, function in functions.items():
        yield from (f"### `{name}`", _signature(name, function), *_docstring(function))


def _signature(name: str, function: Any) -> str:
    """The signature as its source has it, without what only the client itself passes: `self`, `pool` and `Steps`."""
    (definition,) = ast.parse(textwrap.dedent(inspect.getsource(function))).body
    assert isinstance(definition, ast.FunctionDef | ast.AsyncFunctionDef)
    assert definition.returns is not None
    definition.args.posonlyargs = [argument for argument in definition.args.posonlyargs if argument.arg != "pool"]
    definition.args.args = [argument for argument in definition.args.args if argument.arg not in ("self", "pool")]
    arguments = re.split(r", (?=\*|\w+:)", re.sub(r"(?<=\S)=", " = ", ast.unparse(definition.args)))
    result = re.sub(r"^Steps\[(.*)\]$", r"\1", ast.unparse(definition.returns))
    start = "async " * isinstance(definition, ast.AsyncFunctionDef) + name
    end = "" if definition.name == "__init__" else f" -> {result}"
    line = f"{start}({', '.join(arguments)}){end}"
    if len(line) > LINE_CHARS_MAX:
        line = "\n".join([f"{start}(", *(f"    {argument}," for argument in arguments), f"){end}"])
    return block("python", line)


def _summary(function: Any) -> str:
    return prose(re.split(r"(?<=\.)\s", function.__doc__)[0])


def _docstring(documented: Any) -> Iterator[str]:
    """The paragraphs of a docstring. A section like `Args:` becomes a list."""
    for paragraph in inspect.cleandoc(documented.__doc__).split("\n\n"):
        head, *items = re.split(r"\n {4}(\w+): ", paragraph)
        yield prose(head.replace("Args:", "Arguments:"))
        yield "\n".join(f"- `{name}`: {prose(text)}" for name, text in zip(items[::2], items[1::2], strict=True))
