"""Makes docs/reference/settings.md from the models of the configuration files."""

import inspect
import json
from collections.abc import Iterator
from typing import Any, TypeGuard, get_args

from pydantic import BaseModel
from pydantic.fields import FieldInfo
from pydantic_core import to_jsonable_python

from bootnode.config import BootnodeConfig
from connectors.publish.config import PublishConfig
from gateway.config import GatewayConfig
from gateway.extensions.reference.wording import Schema, type_in_words
from node.config import NodeConfig
from node.rpc.limits import Limits
from scripts.reference.markdown import page, prose, table
from serving.settings import Settings

INTRODUCTION = """
Each process reads its settings from a TOML file when it starts. `psephos up` and `psephos init` write `node.toml`,
`gateway.toml` and `bootnode.toml` into the processes' folders; [the publisher's file](../guides/publishing.md) is
yours to write. Paths are relative to the file's folder.

An environment variable wins over the file. For example, `PSEPHOS_NODE_RPC__BIND=0.0.0.0:8545` replaces `bind` in a
node's table `[rpc]`. In a variable, write a list or a table as JSON. A default applies if neither the file nor a
variable has the setting.
"""
PROCESSES: dict[str, type[Settings]] = {
    "Node": NodeConfig,
    "Gateway": GatewayConfig,
    "Bootnode": BootnodeConfig,
    "Publisher": PublishConfig,
}
BOUNDS = {"minimum": "at least", "exclusiveMinimum": "above", "maximum": "at most"}
HEADS = ("setting and variable", "default", "meaning")


def render() -> str:
    parts = [INTRODUCTION]
    for process, model in PROCESSES.items():
        parts += [f"## {process}", *_tables(process, model, "", model.model_config["env_prefix"])]
    return page("Settings", parts)


def _tables(process: str, model: type[BaseModel], path: str, prefix: str | None) -> Iterator[str]:
    """A table's settings, and then the tables within it. `prefix` is None if the settings have no variables."""
    schema = model.model_json_schema()
    rows = []
    inner: list[str] = []
    for name, field in model.model_fields.items():
        variable = prefix and prefix + name.upper()
        if field.annotation is Limits:
            inner.append(f"### {process}: `[{path}{name}]`")
            inner.append(f"[JSON-RPC](json-rpc.md#limits) lists them. Their variables begin with `{variable}__`.")
        elif _is_table(kind := field.annotation):
            inner.append(f"### {process}: `[{path}{name}]`")
            inner += _tables(process, kind, f"{path}{name}.", f"{variable}__")
        elif entries := list(filter(_is_table, get_args(kind))):
            inner.append(f"### {process}: `[[{path}{name}]]`")
            inner.append(f"{prose(entries[0].__doc__)} Repeat this table for each, or give a list in `{variable}`.")
            inner += _tables(process, entries[0], f"{path}{name}.", None)
        else:
            names = f"`{name}`<br>`{variable}`" if variable else f"`{name}`"
            rows.append((names, _default(field), _meaning(field, schema["properties"][name], schema.get("$defs", {}))))
    yield table(HEADS, rows)
    yield from inner


def _is_table(kind: Any) -> TypeGuard[type[BaseModel]]:
    return inspect.isclass(kind) and issubclass(kind, BaseModel)


def _default(field: FieldInfo) -> str:
    if field.is_required():
        return "required"
    value = to_jsonable_python(field.get_default(call_default_factory=True))
    if isinstance(value, list) and value:
        return ", ".join(f"`{json.dumps(item)}`" for item in value)
    return "not set" if value is None else f"`{json.dumps(value)}`"


def _meaning(field: FieldInfo, schema: Schema, named: Schema) -> str:
    """The description, the type and its bounds. TOML has no null, so a type is shown without it."""
    (kind,) = [member for member in schema.get("anyOf", [schema]) if member.get("type") != "null"]
    bounds = [f"{words} {kind[keyword]:,}" for keyword, words in BOUNDS.items() if keyword in kind]
    values = "a path" if kind.get("format") == "path" else type_in_words(kind, named)
    return f"{prose(field.description or '').rstrip('.')} ({', '.join([values, *bounds])})".lstrip()
