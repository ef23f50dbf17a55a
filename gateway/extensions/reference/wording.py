"""Puts calls and JSON Schemas into words, for the page `/docs` and for docs/reference/http-api.md.

The argument `named` holds the schemas to which a `$ref` may refer, by name.
"""

import json
import re
import shlex
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

Schema = Mapping[str, Any]

USUAL_URL = "http://127.0.0.1:8000"
_DEFAULT = re.compile(r"(.*?);? ?(?:\(default: (`.*`)\))?$", re.DOTALL)  # the document has defaults in descriptions
_NOUNS = {  # one, and several
    "string": ("a string", "strings"),
    "integer": ("an integer", "integers"),
    "number": ("a number", "numbers"),
    "boolean": ("a boolean", "booleans"),
    "object": ("an object", "objects"),
    "null": ("null", "nulls"),
    "any": ("any JSON value", "JSON values"),
}


class Row(NamedTuple):
    """One field of an object, in words. `default` is a value in backticks, "required" or "optional"."""

    name: str
    type: str
    default: str
    description: str


def curl_words(method: str, path: str, call: Schema) -> list[str]:
    """The parts of a command, with the examples of the body and of the parameters that the call needs."""
    # A ballot can be named in several ways, so none of them is required.
    needed = [
        parameter
        for parameter in call.get("parameters", ())
        if parameter["required"] or parameter["name"] == "transaction_id"
    ]
    path = path.format_map({parameter["name"]: quote(str(parameter["example"])) for parameter in needed})
    query = urlencode({parameter["name"]: parameter["example"] for parameter in needed if parameter["in"] == "query"})
    words = [f"curl '{USUAL_URL}{path}{'?' * bool(query)}{query}'"]
    if "security" in call:
        words.append('-H "Authorization: Bearer $KEY"')
    if "requestBody" in call:
        example = json.dumps(call["requestBody"]["content"]["application/json"]["example"], ensure_ascii=False)
        words.append(f"-H 'Content-Type: application/json' -d {shlex.quote(example)}")
    elif method != "GET":
        words.append(f"-X {method}")
    return words


def _name(schema: Schema) -> str:
    """The name that a schema refers to; "" if it is no reference."""
    return str(schema.get("$ref", "").rpartition("/")[2])


def _members(schema: Schema) -> list[Schema]:
    return [*schema.get("anyOf", ()), *schema.get("oneOf", ())]


def objects_in(schema: Schema, named: Schema) -> list[Schema]:
    """The schema itself if it has fields; of a union, the members that have fields."""
    schema = named.get(_name(schema), schema)
    if schema.get("properties"):
        return [schema]
    return [found for member in _members(schema) for found in objects_in(member, named)]


def rows_of(schema: Schema, named: Schema) -> list[Row]:
    """A row for each field of an object."""
    rows = []
    for name, field in schema["properties"].items():
        text, default = _DEFAULT.findall(_description(field, named))[0]
        missing = "required" if name in schema.get("required", ()) else default or "optional"
        rows.append(Row(name, type_in_words(field, named), missing, text))
    return rows


def _description(field: Schema, named: Schema) -> str:
    """A field's description, after those of its possible types. A type that has fields has its own table."""
    types = [schema for schema in (*_members(field), field.get("items"), named.get(_name(field))) if schema]
    texts = [_description(member, named) for member in types if "properties" not in member] + [
        field.get("description", "")
    ]
    return "; ".join(dict.fromkeys(filter(None, texts)))


def _alternatives(schema: Schema, named: Schema) -> list[Schema]:
    """The types that a value may have, without unions and without names of types that have no fields."""
    if (name := _name(schema)) and "properties" not in named[name]:
        return _alternatives(named[name], named)
    return [one for member in _members(schema) for one in _alternatives(member, named)] or [schema]


def type_in_words(schema: Schema, named: Schema, *, several: bool = False) -> str:
    """A type in words, with values in backticks, and the names of types that have fields in brackets.

    For example, "null, or a list of integers". With `several`, it is in the plural: "lists of integers".
    """
    alternatives = _alternatives(schema, named)
    phrases = [phrase for one in alternatives for phrase in _phrases(one, named, several=several)]
    *first, last = dict.fromkeys(phrases)
    if not first:
        return last
    if not any("items" in one or isinstance(one.get("additionalProperties"), Mapping) for one in alternatives):
        return f"{', '.join(first)} or {last}"
    # At the end, "or null" would seem to be about the items of a list.
    if last == "null":
        return f"null, or {', or '.join(first)}"
    return ", or ".join([*first, last])


def _phrases(schema: Schema, named: Schema, *, several: bool) -> list[str]:
    """The words for a type that is no union. An enumeration has a phrase for each value."""
    if name := _name(schema):
        return [f"[{name}]"]
    if "enum" in schema or "const" in schema:
        return [f"`{json.dumps(value)}`" for value in schema.get("enum") or [schema["const"]]]
    if isinstance(items := schema.get("items"), Mapping):
        lists = "lists" if several else "a list"
        if len(kinds := _alternatives(items, named)) > 1 and any("items" in kind for kind in kinds):
            return [f"{lists} in which each item is either {type_in_words(items, named)}"]
        return [f"{lists} of {type_in_words(items, named, several=True)}"]
    if isinstance(values := schema.get("additionalProperties"), Mapping):
        return [
            f"{'objects' if several else 'an object'} whose values are {type_in_words(values, named, several=True)}"
        ]
    return [_NOUNS[schema.get("type", "any")][several]]
