"""Reads and writes plans as TOML. All that a runner cannot play is refused here, before anything runs."""

import json
import tomllib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import fields
from pathlib import Path
from typing import Any, TypeVar, get_args

from pydantic import TypeAdapter, ValidationError

from chain.errors import CommandError, short_repr
from laboratory.plan import ANY_PROCESS, KINDS, LIES, NAMES_EXPECTED, Fault, Hardware, LinkQuality, Plan, Runner
from serving.experiments.link_faults import LINK_KINDS, is_one_side
from serving.text.encoding import as_utf8

SHIPPED = {path.stem: path for path in sorted(Path(__file__).with_name("plans").glob("*.toml"))}
SIMULATED_RATE_MAX = 1_000
_ALWAYS_WRITTEN = ("validators", "seed", "duration_s", "delay_ms", "at_s")
_FOR_BOTH = ("validators", "seed", "duration_s", "delay_ms", "rate", "filler_mbit_s", "faults")
_AMOUNT_PICKED_A_VARIANT = ("lose-guard", "lose-several-guards", "stale-guard", "set-change")  # in release 1.1.0
_TABLES = ("faults", "liars", "links", "machines")  # each is read by itself, so that a refusal can say where
Part = TypeVar("Part", Plan, Fault, LinkQuality, Hardware)


class PlanError(CommandError):
    """A plan that cannot be played as it is given. Like other wrong usage, it ends a command with exit code 2."""

    exit_code = 2


def read_plan(source: str, runner: Runner) -> Plan:
    """Read the file `source`, or else the shipped plan of that name. Raises PlanError."""
    path = Path(source) if Path(source).is_file() else SHIPPED.get(source, Path(source))
    try:
        return parse_plan(as_utf8(path.read_bytes()).decode(), runner)
    except OSError as error:
        raise PlanError(f"--plan {source}: {error.strerror}; expected a file, or one of {', '.join(SHIPPED)}") from None
    except (PlanError, UnicodeDecodeError) as error:
        raise PlanError(f"{source}: {error}") from None


def parse_plan(text: str, runner: Runner) -> Plan:
    """The plan in this TOML. Raises PlanError. `chaos` must also call `check_names`, once it knows its network."""
    try:
        document = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise PlanError(f"expected TOML: {error}") from None
    if runner == "chaos":
        for one in fields(Plan):
            if one.name in document and one.name not in _FOR_BOTH:
                raise PlanError(f"only `psephos sim` plays `{one.name}`; expected one of {', '.join(_FOR_BOTH)}")
        document = {name: value for name, value in document.items() if name not in ("validators", "seed")}
    plan = _validated(Plan, document, "", _FOR_BOTH if runner == "chaos" else ())
    if not isinstance(listed := document.get("faults", []), list):
        raise PlanError(f"faults is {listed!r:.80}; expected tables that each begin with [[faults]]")
    plan.faults = [_fault(table, f"fault {number}: ", plan, runner) for number, table in enumerate(listed, 1)]
    if runner == "sim":
        _read_simulated(document, plan)
        check_names(plan, runner, plan.nodes, plan.gateways)
    return plan


def check_names(
    plan: Plan, runner: Runner, nodes: Sequence[str], gateways: Sequence[str], bootnodes: Sequence[str] = ()
) -> None:
    """Raise PlanError unless each fault can act on its processes, in a network with these names."""
    at_gateways = (*ANY_PROCESS, *(LINK_KINDS if runner == "chaos" else ["partition"]))
    for number, fault in enumerate(plan.faults, 1):
        accepted = [*nodes]
        accepted += bootnodes if fault.kind in ANY_PROCESS else ()
        accepted += gateways if fault.kind in at_gateways else ()
        for name in fault.nodes:
            _one_of(name, accepted, f"fault {number}: {fault.kind} cannot act on")
        if fault.kind == "partition" and not is_one_side(fault.nodes, nodes, gateways):
            named = ", ".join(fault.nodes)
            raise PlanError(f"fault {number}: {named} are all nodes; expected those on one side of the cut")


def _read_simulated(document: Mapping[str, Any], plan: Plan) -> None:
    if plan.rate > SIMULATED_RATE_MAX:
        raise PlanError(f"rate is {plan.rate:g}; expected at most {SIMULATED_RATE_MAX} in `psephos sim`")
    if plan.rate and plan.erratic_ballots:
        raise PlanError("rate and erratic_ballots both set the load; expected only one of them")
    plan.links = _validated(LinkQuality, document.get("links", {}), "links: ")
    for name, table in _table(document.get("machines", {}), "machines: ").items():
        _one_of(name, plan.nodes, "machines: unknown node")
        plan.machines[name] = _validated(Hardware, table, f"machines.{name}: ")
    for name, lie in _table(document.get("liars", {}), "liars: ").items():
        _one_of(name, plan.nodes[: plan.validators], "liars: unknown validator")
        plan.liars[name] = _one_of(lie, LIES, f"liars.{name}: unknown lie")
    if len(plan.liars) == plan.validators:
        raise PlanError("liars: all validators lie; expected at least one honest validator, whose chain is checked")


def _fault(value: object, where: str, plan: Plan, runner: Runner) -> Fault:
    table = _table(value, where)
    playable = [name for name, kind in KINDS.items() if kind.only in (None, runner)]
    if "kind" not in table:
        raise PlanError(f"{where}`kind` is missing among {list(table)}; expected one of {', '.join(playable)}")
    known = KINDS.get(str(table["kind"]))
    kind = _one_of(table["kind"], playable, where + (f"only `psephos {known.only}` plays" if known else "unknown kind"))
    taken = ("kind", "at_s", *KINDS[kind].fields)
    if "amount" in table and kind in _AMOUNT_PICKED_A_VARIANT:
        variants = ", ".join(name for name in KINDS[kind].fields if name not in ("nodes", "for_s"))
        raise PlanError(f"{where}`amount` no longer picks a variant of {kind}; expected these instead: {variants}")
    if "staggered" in table and runner == "chaos":
        raise PlanError(f"{where}only `psephos sim` plays `staggered`; expected a fault without it")
    fault = _validated(Fault, table, where, taken)
    for name in ("nodes", "ms", "mbit_s"):
        if name in taken and name not in table:
            raise PlanError(f"{where}`{name}` is missing; {kind} takes {', '.join(taken)}")
    found = f"{where}nodes is {list(fault.nodes)!r:.80}"
    if len(set(fault.nodes)) < len(fault.nodes):
        raise PlanError(f"{found}; expected {NAMES_EXPECTED}")
    if kind == "one-way-cut" and len(fault.nodes) != 2:
        raise PlanError(f"{found}; expected two: the sender, and the node that does not hear it")
    if fault.at_s > plan.duration_s:
        raise PlanError(f"{where}at_s is {fault.at_s:g}; expected at most duration_s, which is {plan.duration_s:g}")
    return fault


def _table(value: object, where: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise PlanError(f"{where}found {short_repr(value)}; expected a table")
    return value


def _one_of(value: object, accepted: Collection[str], complaint: str) -> str:
    if not isinstance(value, str) or value not in accepted:
        raise PlanError(f"{complaint} {short_repr(value)}; expected one of {', '.join(accepted)}")
    return value


def _validated(shape: type[Part], value: object, where: str, accepted: Sequence[str] = ()) -> Part:
    """A table as a `shape`, without the tables inside it. Its keys must be `accepted`, or else fields of `shape`."""
    table = _table(value, where)
    for name in table:
        _one_of(name, accepted or [one.name for one in fields(shape)], f"{where}unknown field")
    try:
        return TypeAdapter(shape).validate_python({name: table[name] for name in table if name not in _TABLES})
    except ValidationError as error:
        name = str(error.errors()[0]["loc"][0])
        _, rule = get_args(shape.__annotations__[name])
        raise PlanError(f"{where}{name} is {short_repr(table[name])}; expected {rule.description}") from None


def dump_plan(plan: Plan) -> str:
    """The TOML from which `parse_plan` makes the same plan. Most fields with their default value are left out."""
    tables = [
        *(("[[faults]]", _assignments(fault)) for fault in plan.faults),
        ("[liars]", "".join(f'{name} = "{lie}"\n' for name, lie in plan.liars.items())),
        ("[links]", _assignments(plan.links)),
        *((f"[machines.{name}]", _assignments(hardware)) for name, hardware in plan.machines.items()),
    ]
    return _assignments(plan) + "".join(f"\n{heading}\n{lines}" for heading, lines in tables if lines)


def _assignments(part: Plan | Fault | LinkQuality | Hardware) -> str:
    needed = (*_ALWAYS_WRITTEN, "ms") if isinstance(part, Fault) and part.kind == "delay" else _ALWAYS_WRITTEN
    lines = []
    for one in fields(part):
        value = getattr(part, one.name)
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        if one.name not in _TABLES and (value != one.default or one.name in needed):
            lines.append(f"{one.name} = {json.dumps(value)}\n")
    return "".join(lines)
