"""The client is a distribution of its own. These tests hold it to what it shares with the server."""

import ast
import hmac
import inspect
import json
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_overloads, is_typeddict

import grimp
import pytest

from gateway.anchors.callbacks import sign
from gateway.extensions.reference.documentation import openapi
from gateway.server import OPERATIONS
from psephos_client import AsyncClient, Client, InvalidCallback, bodies, calls, overloads, responses, verify_callback
from serving.disk.keyfiles import read_or_make_secret
from tests.support.cluster.processes import ROOT

SCALARS = {"string": str, "integer": int, "number": float, "boolean": bool, "null": type(None)}


def form_of_type(type_: Any) -> Any:
    origin, arguments = get_origin(type_), get_args(type_)
    if origin in (Union, UnionType):
        return frozenset().union(*map(form_of_type, arguments))
    if origin is Literal:
        return frozenset(arguments)
    return frozenset([(origin, form_of_type(arguments[-1])) if origin else type_])


def form_of_schema(schema: Any, named: Any) -> Any:
    if name := schema.get("$ref", "").rpartition("/")[2]:
        is_class = "properties" in named[name]
        return frozenset([getattr(responses, name)]) if is_class else form_of_schema(named[name], named)
    if "anyOf" in schema:
        return frozenset().union(*(form_of_schema(one, named) for one in schema["anyOf"]))
    if "enum" in schema or "const" in schema:
        return frozenset(schema.get("enum") or [schema["const"]])
    for key, origin in (("items", list), ("additionalProperties", dict)):
        if key in schema:
            return frozenset([(origin, form_of_schema(schema[key], named))])
    return frozenset([SCALARS[schema["type"]]])


def test_the_types_of_responses_are_those_of_the_openapi_document() -> None:
    named = openapi(OPERATIONS, body_bytes_max=1)["components"]["schemas"]
    types = {name: one for name, one in vars(responses).items() if is_typeddict(one) and not name.startswith("_")}
    assert len(types) > 20
    for name, type_ in types.items():
        wanted = {field: form_of_schema(one, named) for field, one in named[name]["properties"].items()}
        assert {field: form_of_type(one) for field, one in type_.__annotations__.items()} == wanted, name
        assert type_.__required_keys__ == set(named[name]["required"]), name


def test_the_fields_of_requests_are_those_of_the_openapi_document() -> None:
    named = openapi(OPERATIONS, body_bytes_max=1)["components"]["schemas"]
    types = {name: type_ for name, type_ in vars(bodies).items() if is_typeddict(type_) and not name.startswith("_")}
    assert len(types) > 6
    for name, type_ in types.items():
        assert set(type_.__annotations__) == set(named[name]["properties"]), name
        assert type_.__required_keys__ - {"transaction_id"} == set(named[name].get("required", ())), name


@pytest.mark.parametrize(
    ("protocol", "call"),
    [
        (overloads.Create, calls.create_election),
        (overloads.ChangeRoll, calls.change_roll),
        (overloads.Extend, calls.extend_election),
        (overloads.End, calls.close_election),
        (overloads.End, calls.cancel_election),
    ],
)
def test_the_overloads_have_the_parameters_of_their_calls(protocol: type, call: Any) -> None:
    def parameters(function: Any) -> list[inspect.Parameter]:
        return [given for name, given in inspect.signature(function).parameters.items() if name != "wait"][1:]

    method: Any = SimpleNamespace(__module__=protocol.__module__, __qualname__=f"{protocol.__name__}.__call__")
    assert list(map(parameters, get_overloads(method))) == [parameters(call)] * 2


async def checked_by_mypy(client: Client, async_client: AsyncClient) -> list[str]:
    """Never run. `make check` fails if mypy refuses a line without `ignore`, or accepts one with it."""
    client.create_election({"electon_id": 1, "title": "t"})  # type: ignore[call-overload]
    client.submit_votes([{"electon_id": 1, "transaction_id": "t"}])  # type: ignore[typeddict-item]
    return [
        client.create_election({"election_id": 1, "title": "t", "options": ["Ada", {"name": "Bo"}]}, wait=True)[
            "state"
        ],
        (await async_client.close_election(1, wait=True))["state"],
        client.close_election(1)["state"],  # type: ignore[typeddict-item]
    ]


def methods_of(class_: type) -> dict[str, list[str]]:
    public = {name: one for name, one in vars(class_).items() if not name.startswith("_")}
    return {name: list(inspect.signature(one).parameters)[1:] for name, one in public.items()}


def test_both_clients_have_the_same_methods() -> None:
    assert methods_of(AsyncClient) == methods_of(Client)


def test_it_imports_only_httpx_and_its_rules_nothing_that_does_io() -> None:
    graph = grimp.build_graph("psephos_client", include_external_packages=True, cache_dir=None)
    outside = {name for name in graph.modules if not name.startswith("psephos_client")}
    assert outside - sys.stdlib_module_names == {"httpx", "pytest"}
    of_rules = graph.find_upstream_modules("psephos_client.calls") & outside
    pure = {"collections", "dataclasses", "functools", "itertools", "json", "math", "typing", "urllib", "uuid"}
    assert of_rules <= pure | {"enum", "unicodedata"}


def test_its_copy_of_the_licence_is_equal() -> None:
    assert (ROOT / "client/LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes(), "run: cp LICENSE client"


def test_the_voting_examples_ids_do_not_name_the_voter() -> None:
    module = ast.parse((ROOT / "examples/voting_service.py").read_text())  # FastAPI is not installed here
    (function,) = (node for node in module.body if getattr(node, "name", "") == "transaction_id")

    def id_of(secret: bytes, voter: str, vote_id: str) -> Any:
        names: dict[str, Any] = {"hmac": hmac, "ID_SECRET": secret}
        exec(ast.unparse(function), names)
        return names["transaction_id"](voter, vote_id)

    cases = [(b"k", "zoe", "12"), (b"k", "zoe1", "2"), (b"k", "zoe", "2"), (b"other", "zoe", "12")]
    ids = {id_of(*case) for case in cases * 2}
    assert len(ids) == len(cases)
    assert "zoe" not in str(ids)


def test_only_a_recent_callback_with_the_gateways_signature_passes() -> None:
    key, body, now = bytes(range(32)), b'{"event":"anchor.completed"}', int(time.time())
    text, header = f"0x{key.hex()}\n", sign(key, body, now)
    for secret in (key, key.hex(), text, text.encode()):
        assert verify_callback(secret, {"Psephos-Signature": header}, body) == {"event": "anchor.completed"}
    forged = [sign(b"", body, now), sign(key, body + b" ", now), sign(key, body, now - 400), sign(key, body, now + 900)]
    for wrong in (*forged, header.replace(str(now), str(now + 1)), header[:-1] + "é", ""):
        with pytest.raises(InvalidCallback):
            verify_callback(text, {"psephos-signature": wrong}, body)
    with pytest.raises(ValueError, match="secret: 0 characters"):
        verify_callback("", {"psephos-signature": forged[0]}, body)
    with pytest.raises(TypeError, match="body: str, expected the request's bytes"):
        verify_callback(text, {"psephos-signature": forged[0]}, body.decode())  # type: ignore[arg-type]


@pytest.mark.skipif(shutil.which("node") is None, reason="there is no Node.js here")
def test_the_guides_check_for_node_reads_the_gateways_secret(tmp_path: Path) -> None:
    key, now = read_or_make_secret(tmp_path / "secret", "the secret"), int(time.time())
    headers = [sign(key, b"{}", now), sign(b"", b"{}", now), sign(key, b"[]", now), sign(key, b"{}", now - 400), None]
    (code,) = re.findall(r"(?s)```js\n(.*?)```", (ROOT / "docs/guides/factory-service.md").read_text())
    code += f"console.log({json.dumps(headers)}.map((one) => isOurs(process.argv[1], one, Buffer.from('{{}}'))).join())"
    command = ["node", "--input-type=module", "-e", code, (tmp_path / "secret").read_text()]
    assert subprocess.check_output(command, text=True) == "true,false,false,false,false\n"


@pytest.mark.parametrize(
    "settings", [([], None), ("gateway:8000", None), ("http://a:SECRET@gateway", None), ("http://gateway", "SECRET\n1")]
)
def test_a_wrong_setting_is_named_without_the_key(settings: tuple[Any, Any]) -> None:
    with pytest.raises(ValueError, match=r"gateways|api_key") as error:
        Client(*settings)
    assert "SECRET" not in str(error.value)


@pytest.mark.parametrize(
    "option",
    [{"proxy": "ftp://a:SECRET@proxy"}, {"headers": {"X-Key": "SECRET\n"}}, {"headers": {"Accept-Encoding": "SECRET"}}],
)
def test_a_wrong_option_is_named_without_its_value(option: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(option))) as error:
        Client("http://gateway", **option)
    assert "SECRET" not in str(error.value)
