"""The next version of the rules, which exists only in tests: it follows the recipe in docs/guides/new-rules.md.

It allows larger sealed ballots, and adds a contract, the counting method `borda` and the field `motto`.
The program has no switch for it. `know_rules` changes the tables in which a later release would list the version.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from chain import rules
from chain.contracts import anchors, registry
from chain.contracts.contract import Abi, NativeContract
from chain.election import definition, methods, result
from chain.election.definition import Definition
from chain.election.question import Question

_ADDRESS = b"psephos" + bytes(12) + b"\x7f"
_REAL = rules._VERSIONS
_BEFORE = _REAL[-1]
NOW, NEXT = len(_REAL), len(_REAL) + 1
NEXT_RULES = replace(
    _BEFORE,
    version=NEXT,
    sealed_bytes_max=300 << 10,
    methods={**_BEFORE.methods, "rank": (*_BEFORE.methods["rank"], "borda")},
    definition_fields=(*_BEFORE.definition_fields, "motto"),
)
NEXT_CONTRACT = NativeContract(
    Abi("Anchors", _ADDRESS),
    dict.fromkeys(anchors.CONTRACT.abi.functions, lambda _: b"new"),
    lambda state: state.set_storage(_ADDRESS, 5, 77),
)


@dataclass(frozen=True, slots=True)
class NextDefinition(Definition):
    motto: str | None = None


def _borda(
    question: Question, ballots: methods.Ballots, among: list[int] | None
) -> tuple[list[int], list[int], dict[str, Any]]:
    """An option gets a point for each option that a ballot ranks below it."""
    options = list(range(len(question.options)))
    points = [sum(weight for row, weight in ballots.items() for rank in row if 0 < row[at] < rank) for at in options]
    return *methods.best_of(options if among is None else among, points, question.seats), {}


def know_rules(newest: int) -> None:
    """Make this process a program that knows the versions up to `newest`, which is at most NEXT."""
    rules._VERSIONS = (*_REAL, NEXT_RULES)[:newest]
    registry._ADDED[NEXT] = (NEXT_CONTRACT,)
    vars(definition)["Definition"] = NextDefinition if newest == NEXT else Definition
    result.METHODS.pop("borda", None)
    if newest == NEXT:
        result.METHODS["borda"] = result.Method("Borda's count", _borda)
    for module in list(sys.modules.values()):  # `chain.rules`, and each module that has imported the constant
        if type(getattr(module, "__dict__", {}).get("NEWEST")) is int:
            vars(module)["NEWEST"] = newest
    registry._CONTRACTS = registry._contracts()


@contextmanager
def knowing_rules(newest: int) -> Iterator[None]:
    """`know_rules`, but only within this context."""
    before = rules.NEWEST
    know_rules(newest)
    try:
        yield
    finally:
        know_rules(before)
