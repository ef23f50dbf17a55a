"""Generates TypeScript types for the gateway's responses, so that `tsc` notices when an API change breaks a page."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from gateway.extensions.reference.documentation import openapi
from tests.support.gateway.network import OPERATIONS

FILE = Path(__file__).resolve().parent / "node_modules" / "responses.d.ts"
_PLAIN = {"string": "string", "integer": "number", "number": "number", "boolean": "boolean", "null": "null"}
_PARAMETER = re.compile(r"\{\w+\}")


def _type(schema: Mapping[str, Any]) -> str:
    """The TypeScript type of a JSON schema, without the constraints that a type cannot express."""
    if "$ref" in schema:
        return str(schema["$ref"]).rpartition("/")[2]
    if "enum" in schema or "const" in schema:
        return " | ".join(json.dumps(one) for one in schema.get("enum", [schema.get("const")]))
    if choices := schema.get("anyOf", schema.get("oneOf")):
        return " | ".join(_type(one) for one in choices)
    if schema.get("type") == "array":
        return f"({_type(schema.get('items', {}))})[]"
    if "properties" in schema:
        more = [] if "title" in schema else ["[more: string]: any"]  # a schema without a title lists only some fields
        marks = {name: "" if name in schema.get("required", ()) else "?" for name in schema["properties"]}
        fields = (f"{name}{marks[name]}: {_type(one)}" for name, one in schema["properties"].items())
        return f"{{ {'; '.join([*fields, *more])} }}"
    kinds = schema.get("type", "")
    return " | ".join(_PLAIN.get(one, "any") for one in ([kinds] if isinstance(kinds, str) else kinds))


def types() -> str:
    """TypeScript code: a type for each schema, and `Response<Method, Path>`, the type of the response to a request."""
    document = openapi(OPERATIONS, body_bytes_max=1)
    lines = [f"export type {name} = {_type(one)}" for name, one in document["components"]["schemas"].items()]
    routes = []
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            content = [reply.get("content", {}) for code, reply in operation["responses"].items() if code[0] == "2"]
            found = {_type(one["application/json"]["schema"]) for one in content if "application/json" in one}
            routes.append((method, path, " | ".join(sorted(found)) or "unknown"))
    # A path parameter also matches slashes here. So try paths without parameters first, then the rest, longest first.
    routes.sort(key=lambda one: ("{" in one[1], -one[1].count("/")))
    choices = (
        f"  [M, P] extends ['{m}', `{_PARAMETER.sub('${string}', p)}`] ? {response} :" for m, p, response in routes
    )
    lines += ["type Known<M extends string, P extends string> =", *choices, "  unknown"]
    lines += [  # if a path is known only at run time, its response has the type `any`
        "export type Response<M extends string, P extends string> =",
        "  string extends P ? any : Known<M, P extends `${infer Q}?${string}` ? Q : P>",
    ]
    return "\n".join(lines) + "\n"


def write() -> None:
    """Write the types where tsconfig.json looks for them."""
    FILE.write_text(types())
