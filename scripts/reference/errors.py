"""Makes docs/reference/errors.md. The codes and statuses come from the source, and the advice from errors.toml."""

import ast
import json
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from gateway.api.operations import example_of
from gateway.messages import problems
from gateway.messages.responses import ProblemDocument
from light.checking import records
from scripts.reference.markdown import ROOT, block, page, table

ADVICE = Path(__file__).with_suffix(".toml")
PACKAGES = ("gateway", "portal", "serving/http")
# The gateway takes these codes or statuses from aiohttp's errors.
OF_AIOHTTP = {"not-http": 400, "not-found": 404, "method-not-allowed": 405}
INTRODUCTION = """
A gateway sends an error as a problem document (RFC 9457). Let your program decide by `code`, which is stable;
`detail` is for people.

{example}

**After 408, 429, 500, 503 or no response, send the same request again,** with the same ids: it counts once. Wait for
`Retry-After` if there is one, or use [another gateway](../guides/failover.md). [The Python
client](../guides/python-client.md) does this for you. In a batch of votes, each vote that does not count has a `code`
of its own. [ProblemDocument](http-api.md#type-problemdocument) lists all fields, such as `final` and `standing`.
"""
OTHERS = """
The gateway passes on any other refusal of the chain with the status 422, under the name of the contract's error. The
gateway's own checks normally come first, and many of these errors concern calls that it never makes. `detail` gives
the reason: correct the request, since the same request will be refused again.
"""


def render() -> str:
    advice = tomllib.loads(ADVICE.read_text(encoding="utf-8"))
    own = codes_in(path.read_text(encoding="utf-8") for path in _sources())
    for code, status in OF_AIOHTTP.items():
        own[code].add(status)
    refusals = _refusals()
    assert not (missing := own.keys() - advice.keys()), f"explain {sorted(missing)} in {ADVICE}"
    assert not (gone := advice.keys() - own.keys() - refusals.keys()), f"remove {sorted(gone)} from {ADVICE}"
    rows = defaultdict(list)
    for code, (meaning, remedy) in sorted(advice.items()):
        for status in own.get(code) or {refusals[code]}:
            rows[status].append((f"`{code}`", meaning, remedy))
    example = problems.unknown_election(7).document(example_of(ProblemDocument)["request_id"])
    parts = [INTRODUCTION.format(example=block("json", json.dumps(example, indent=2)))]
    for status in sorted(rows):
        parts += [f"## {status} {problems.TITLES[status]}", table(("code", "meaning", "what to do"), rows[status])]
    others = sorted(refusals.keys() - advice.keys())
    assert not (odd := [code for code in others if refusals[code] != 422]), f"explain {odd} in {ADVICE}"
    parts += ["## Other refusals of the chain", OTHERS, ", ".join(f"`{code}`" for code in others)]
    return page("Errors", parts)


def _sources() -> list[Path]:
    return [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]


def _refusals() -> dict[str, int]:
    """The code and status of each refusal by the chain."""
    names = ["Refused", *problems._REFUSALS, *(outcome.name for outcome in records._OUTCOME_WORDS)]
    names += [name for abi in records._ABIS for name in abi.errors]
    found = [problems.refused(records.Refusal(name, "")) for name in names]
    return {problem.code: problem.status for problem in found}


def codes_in(sources: Iterable[str]) -> dict[str, set[int]]:
    """The statuses of each code with which these modules make a `Problem` or a `BodyRefused`, or a subclass of them."""
    modules = [ast.parse(source) for source in sources]
    classes = [node for module in modules for node in ast.walk(module) if isinstance(node, ast.ClassDef)]
    bases = {node.name: _last_name(node.bases[0]) for node in classes if node.bases}
    found: dict[str, set[int]] = defaultdict(set)
    for module in modules:
        for called, arguments in _calls(module, ""):
            name = _known_class(called, bases)
            status = getattr(getattr(problems, name, None), "status", None)
            if name in ("Problem", "BodyRefused") and arguments and isinstance(arguments[0], ast.Constant):
                status, arguments = arguments[0].value, arguments[1:]
            if isinstance(status, int) and len(arguments) >= 2:  # the code and the detail
                for code in _strings(arguments[0], module):
                    found[code].add(status)
    return found


def _known_class(name: str, bases: dict[str, str]) -> str:
    """The class or its nearest base that is `BodyRefused` or in `problems`. A base may have its subclass's name."""
    seen = set()
    while name in bases and name not in seen and name != "BodyRefused" and not hasattr(problems, name):
        seen.add(name)
        name = bases[name]
    return name


def _calls(node: ast.AST, base: str) -> Iterator[tuple[str, list[ast.expr]]]:
    """The name and the arguments of each call. `super().__init__` has the name of the `base` class."""
    if isinstance(node, ast.ClassDef) and node.bases:
        base = _last_name(node.bases[0])
    if isinstance(node, ast.Call):
        name = _last_name(node.func)
        yield base if name == "__init__" else name, [*node.args, *(keyword.value for keyword in node.keywords)]
    for child in ast.iter_child_nodes(node):
        yield from _calls(child, base)


def _last_name(node: ast.expr) -> str:
    return str(getattr(node, "id", getattr(node, "attr", "")))


def _strings(node: ast.expr, module: ast.Module) -> list[str]:
    """The strings that an expression may be. A code that is only passed on, like `error.code`, has none."""
    match node:
        case ast.Constant(value=str(text)):
            return [text]
        case ast.IfExp():
            return _strings(node.body, module) + _strings(node.orelse, module)
        case ast.Name(id=name):
            assignments = (one for one in ast.walk(module) if isinstance(one, ast.Assign))
            values = [one.value for one in assignments if _last_name(one.targets[0]) == name]
            return [text for value in values for text in _strings(value, ast.Module([], []))]
    return []
