"""Cuts, delays and throttles the links of a development network, without root (`serving.experiments.link_faults`)."""

from collections.abc import Sequence

from chain.errors import CommandError
from cluster.network import NODES, NetworkLayout
from cluster.program import program
from serving.experiments.link_faults import FILE, LinkFault, decode_faults, encode_faults, is_one_side

__all__ = ["FILE", "LinkFault", "check_faults", "dump_faults", "parse_faults"]


def check_faults(network: NetworkLayout, faults: Sequence[LinkFault]) -> None:
    """Raise CommandError unless this network can play these faults."""
    if faults and not network.dev:
        raise CommandError(
            "this is not a development network, so its links cannot be cut or delayed: "
            f"`{program()} up` with a new --data-dir makes one"
        )
    names = [node.name for node in network.of_kind(*NODES)]
    gateways = [gateway.name for gateway in network.of_kind("gateway")]
    accepted = names + gateways
    for fault in faults:
        for name in fault.nodes:
            if name not in accepted:
                raise CommandError(
                    f"{fault.kind}: {name!r} is not a node or gateway: expected one of {', '.join(accepted)}"
                )
        if fault.kind == "partition" and not is_one_side(fault.nodes, names, gateways):
            raise CommandError(
                f"partition: {', '.join(fault.nodes)} are all nodes: name only those on one side of the cut"
            )


def dump_faults(network: NetworkLayout, faults: Sequence[LinkFault]) -> str:
    """The text of FILE. Raises like `check_faults`."""
    check_faults(network, faults)
    return encode_faults(faults, {process.name: process.address for process in network})


def parse_faults(text: str | bytes) -> list[LinkFault]:
    """The faults in the text of FILE. Raises CommandError."""
    try:
        return decode_faults(text)
    except ValueError as error:
        raise CommandError(f"{FILE} is damaged ({error}): `{program()} heal` replaces it") from None
