"""The parser of each request body accepts exactly what the body's JSON Schema allows."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import jsonschema_rs
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel, ValidationError

from gateway.extensions.reference.documentation import openapi
from gateway.messages.bodies import Body
from gateway.messages.requests import BallotBody, ElectionBody, VoteBody
from tests.support.gateway.network import OPERATIONS

BODIES = {one.body: dict(one.body_example or {}) for one in OPERATIONS if one.body is not None}
RULES_NOT_IN_SCHEMA = (  # JSON Schema cannot express these rules, so the field descriptions state them
    "bytes in UTF-8",
    "EIP-55",
    "two that look alike",
    "is not after 'opens_at'",
    "from 0 to 2^256 - 1",
    *("give ", "' is missing", "needs '", "only for secret elections"),  # these rules between fields confuse generators
)
ODD = st.sampled_from([None, True, 0, -1, 1.0, 5.5, 250.0, 1e300, "", "x", "1", [], {}, ["x"], {"hash": "x"}])


def boundary_values(schema: Mapping[str, Any], whole: Mapping[str, Any]) -> st.SearchStrategy[Any]:
    """Values just inside and just outside the bounds of a schema."""
    if "$ref" in schema:
        return boundary_values(whole["$defs"][schema["$ref"].rpartition("/")[2]], whole)
    if "anyOf" in schema and "type" not in schema:
        return st.one_of([boundary_values(one, whole) for one in schema["anyOf"]])
    kind = schema.get("type")
    if "enum" in schema:
        return st.sampled_from(schema["enum"]) | ODD
    if kind == "integer":
        bounds = [schema.get("minimum", -(2**63)), schema.get("maximum", 2**63)]
        return st.sampled_from([bound + step for bound in bounds for step in (-1, 0, 1)]).flatmap(
            lambda number: st.sampled_from([number, float(number)])
        )
    if kind == "string" and "pattern" in schema:
        return st.from_regex(schema["pattern"], alphabet=st.characters(max_codepoint=127)).map(
            lambda text: text.strip()
        )
    if kind == "string":
        sizes = [schema.get("minLength", 0), schema.get("maxLength", 9)]
        return st.sampled_from([size + step for size in sizes for step in (-1, 0, 1)]).map(
            lambda size: "é1"[size % 2] * size
        )
    if kind == "array":
        return st.lists(boundary_values(schema.get("items", {}), whole) | ODD, max_size=4)
    if kind == "object" and "properties" in schema:
        fields = {name: boundary_values(one, whole) for name, one in schema["properties"].items()}
        return st.fixed_dictionaries({}, optional=fields)
    return ODD


def reasons(model: type[BaseModel], document: object) -> list[str]:
    try:
        model.model_validate(document)
    except ValidationError as error:
        return [detail["msg"] for detail in error.errors(include_url=False)]
    return []


@pytest.mark.slow
@pytest.mark.parametrize("model", BODIES, ids=lambda model: model.__name__)
@given(data=st.data())
def test_body_is_accepted_if_and_only_if_its_schema_allows_it(model: type[Body], data: st.DataObject) -> None:
    schema = model.model_json_schema()
    allows = jsonschema_rs.Draft202012Validator(schema)
    document = dict(BODIES[model])
    names = st.sampled_from([*schema["properties"], "unknown"])
    for name in data.draw(st.lists(names, max_size=3, unique=True)):
        if data.draw(st.booleans()):
            document.pop(name, None)
        else:
            document[name] = data.draw(boundary_values(schema["properties"].get(name, {}), schema) | ODD)
    document = json.loads(json.dumps(document))
    refused = reasons(model, document)
    if allows.is_valid(document):
        assert all(any(words in reason for words in RULES_NOT_IN_SCHEMA) for reason in refused), (document, refused)
    else:
        errors = list(allows.iter_errors(document))
        # The election refuses a choice, not the parser; and each vote of a batch is parsed on its own.
        later = (["choice"], ["choices"], ["answers"])
        paths = [error.instance_path for error in errors]
        assert refused or all(one[:1] in later or (one[:1] == ["votes"] and one[1:]) for one in paths), (
            document,
            errors,
        )


@pytest.mark.parametrize(
    ("model", "document"),
    [
        (BallotBody, {"code": "A", "choice": 128}),
        (VoteBody, {"voter_id": "a", "election_id": 1, "choice": -1}),
        (ElectionBody, {"election_id": 1, "title": "t", "options": ["a", "b"], "closes_at": 1_800_000_000_000}),
    ],
)
def test_schemas_forbid_bodies_that_are_always_refused(model: type[Body], document: dict[str, Any]) -> None:
    assert not jsonschema_rs.is_valid(model.model_json_schema(), document)


@pytest.mark.slow
def test_examples_fit_their_schemas_and_have_no_placeholders() -> None:
    document = json.loads(json.dumps(openapi(OPERATIONS, body_bytes_max=1)))
    waiting, checked = [document["paths"]], 0
    while waiting:
        part = waiting.pop()
        if isinstance(part, dict) and "example" in part:
            assert jsonschema_rs.is_valid(part["schema"] | {"components": document["components"]}, part["example"])
            assert not re.search(r"\{\w+\}", json.dumps(part["example"]))
            checked += 1
        elif isinstance(part, dict | list):
            waiting += part.values() if isinstance(part, dict) else part
    assert checked > 300


def test_schemas_use_only_json_schema_keywords() -> None:
    """JSON Schema ignores words such as `ge`, which pydantic writes if it cannot tell that a value is a number."""
    for model in BODIES:
        text = json.dumps(model.model_json_schema())
        for word in ("ge", "gt", "le", "lt", "min_length", "max_length"):
            assert f'"{word}":' not in text, model


def test_the_document_has_nothing_that_confuses_generators() -> None:
    """`make test-clients` runs the generators themselves."""
    document = openapi(OPERATIONS, body_bytes_max=1)
    for name, schema in document["components"]["schemas"].items():
        for field, one in schema.get("properties", {}).items():
            assert not {"oneOf", "anyOf", "allOf", "if", "not"} & set(schema), name
            assert not {"default", "title"} & set(one), (name, field)
            assert field != "election_id" or "/ElectionId" in json.dumps(one), name
    for path, methods in document["paths"].items():
        for one in (one for call in methods.values() for one in call.get("parameters", ())):
            assert one["name"] != "election_id" or "/ElectionId" in one["schema"]["$ref"], path


def test_the_guide_lists_calls_that_exist_under_these_names() -> None:
    guide = (Path(__file__).parents[3] / "docs/guides/http.md").read_text()
    calls = set(re.findall(r"\| `(GET|POST) (\S+)` \|.*\| `(\w+)` \|", guide))
    assert len(calls) == 12
    assert calls <= {(one.method, one.path, one.name) for one in OPERATIONS}
