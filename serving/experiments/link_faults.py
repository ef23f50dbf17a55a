"""Partitions, delays and throttles for experiments: the file that lists them, and what they mean for one link.

A development network's nodes and gateways read one file, so a fault begins everywhere at once, and outlasts a restart.
Only somebody who may write that file can cut a link: no port is involved. It holds a JSON list of faults:

    [{"kind": "delay", "nodes": {"validator-1": "0x…"}, "ms": 50}]
"""

import json
import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import Final, Literal

FILE = "run/links.json"  # in the network's folder, which holds the nodes' folders
READ_EVERY_MS = 20  # a change of the file is in force after this time
DELAY_MS_MAX = 3_600_000
MBIT_S_MIN = 0.01
MBIT_S_MAX = 100_000
LINK_KINDS: Final = ("partition", "delay", "throttle")


@dataclass(frozen=True, slots=True)
class LinkFault:
    """A partition has `nodes` on one side. On their links, each way, a delay adds `ms`; a throttle allows `mbit_s`."""

    kind: Literal["partition", "delay", "throttle"]
    nodes: tuple[str, ...]
    ms: int = 0
    mbit_s: float | None = None

    def __post_init__(self) -> None:
        if self.kind not in LINK_KINDS:
            raise ValueError(f"kind {self.kind!r}: expected one of {', '.join(LINK_KINDS)}")
        if self.kind == "throttle" and not MBIT_S_MIN <= (self.mbit_s or 0) <= MBIT_S_MAX:
            raise ValueError(f"mbit_s {self.mbit_s}: expected {MBIT_S_MIN} to {MBIT_S_MAX}")
        if not 0 <= self.ms <= DELAY_MS_MAX:
            raise ValueError(f"ms {self.ms}: expected 0 to {DELAY_MS_MAX}")

    def __str__(self) -> str:
        names = ", ".join(self.nodes)
        if self.kind == "delay":
            return f"a delay of {self.ms} ms is on all links of {names}"
        if self.kind == "throttle":
            return f"a throttle of {self.mbit_s:g} Mbit/s is on all links of {names}"
        return f"a partition cuts {names} off from the other nodes{' and gateways' if _has_gateway(self.nodes) else ''}"


def _has_gateway(names: Iterable[str]) -> bool:
    return any(name.startswith("gateway") for name in names)  # a development network has `gateway`, `gateway-2`, …


def cuts_gateway(side: Collection[str], gateway: str, node: str) -> bool:
    """Whether a partition with these names on one side parts a gateway from a node.

    A partition of nodes alone leaves the links of all gateways whole. One that names a gateway divides them, too.
    """
    return _has_gateway(side) and (gateway in side) != (node in side)


def is_one_side(side: Collection[str], nodes: Iterable[str], gateways: Iterable[str]) -> bool:
    """Whether a partition with these names leaves anybody on its other side."""
    return not {*nodes, *(gateways if _has_gateway(side) else ())} <= {*side}


def delay_ms(faults: Iterable[LinkFault], one: str, other: str) -> int | None:
    """The one-way delay between two nodes, which is the sum of all their delays. None if any partition parts them."""
    total_ms = 0
    for fault in faults:
        ends = (one in fault.nodes) + (other in fault.nodes)
        if fault.kind == "partition" and ends == 1:
            return None
        if fault.kind == "delay" and ends:
            total_ms += fault.ms
    return total_ms


def mbit_s(faults: Iterable[LinkFault], one: str, other: str) -> float:
    """The bandwidth between two processes, which is that of their lowest throttle. Infinite if they have none."""
    throttles = (fault for fault in faults if fault.kind == "throttle" and {one, other} & {*fault.nodes})
    return min((fault.mbit_s or math.inf for fault in throttles), default=math.inf)


def encode_faults(faults: Iterable[LinkFault], addresses: Mapping[str, str]) -> str:
    """The text of the file. `addresses` has each node's address (0x-hex) by its name."""
    listed = [asdict(fault) | {"nodes": {name: addresses[name].lower() for name in fault.nodes}} for fault in faults]
    return json.dumps(listed, indent=2) + "\n"


def decode_faults(text: str | bytes, *, by_address: bool = False) -> list[LinkFault]:
    """The faults in the file, with the names of their nodes, or with their addresses. Raises ValueError."""
    try:
        return [
            LinkFault(
                one["kind"],
                tuple(map(str, one["nodes"].values() if by_address else one["nodes"])),
                one["ms"],
                one.get("mbit_s"),
            )
            for one in json.loads(text)
        ]
    except (KeyError, TypeError, AttributeError):
        raise ValueError("expected a list of objects with kind, nodes and ms") from None
