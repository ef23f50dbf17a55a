"""`psephos genesis`: makes a network from addresses whose keys were made elsewhere."""

import argparse
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from chain.address import parse_address
from chain.errors import CommandError, as_command_error
from cluster.network import ANYWHERE, ANYWHERE_IPV6, NetworkLayout, Ports, Process, ProcessKind, load_before_creating
from cluster.production import NGINX_FILE, PROMETHEUS_FILE
from gateway.config import parse_callback_host
from psephos.commands.init import write_network
from psephos.helpers.newnetwork import (
    add_closed_options,
    add_network_options,
    read_chain_id,
    read_interval_ms,
    with_block_time,
)
from serving.http.hosts import is_address
from serving.network.endpoint import parse_with_default_port
from serving.text.shell import shell_word

EXAMPLES = ('psephos genesis --validator "$A@host-1" --validator "$B@host-2" --gateway "$C@host-3" --bootnode host-1',)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Writes one folder per process, without keys. Copy the contents of each folder to the process's host, into "
        "the folder where `psephos keys new` made its key. Copy a validator's sign guard only once: a second copy "
        "would erase the record of what the validator has signed in the meantime. docs/guides/production.md has "
        "all steps."
    )
    add_network_options(parser)
    add_closed_options(parser)
    member: dict[str, Any] = {"action": "append", "metavar": "ADDRESS@HOST", "default": []}
    parser.add_argument("--validator", required=True, help="a validator; may be repeated", **member)
    parser.add_argument("--gateway", help="a gateway; may be repeated", **member)
    parser.add_argument("--bootnode", action="append", metavar="HOST", default=[], help="a bootnode's host; give two")
    parser.add_argument(
        "--public-url",
        action="append",
        metavar="URL",
        default=[],
        help="put a gateway behind nginx at this https URL; give one for each --gateway, in the same order",
    )
    parser.add_argument(
        "--shared-url",
        metavar="URL",
        help="an https URL that every gateway's nginx serves too, so that slips and labels outlive a host",
    )
    parser.add_argument(
        "--callback-host",
        action="append",
        metavar="HOST[:PORT]",
        default=[],
        help="a host that may get callbacks; may be repeated",
    )
    parser.add_argument(
        "--open-metrics", action="store_true", help="let a Prometheus on another host read the metrics, without a key"
    )
    parser.add_argument(
        "--ipv6", action="store_true", help="listen on IPv6 instead of IPv4; a HOST may then be like [2001:db8::1]"
    )
    parser.add_argument("--dev", action="store_true", help="fund the development accounts; never for real elections")


def run(options: argparse.Namespace) -> int:
    """Make a network from addresses whose keys were made elsewhere."""
    if load_before_creating(options.data_dir) is not None:
        raise CommandError(f"{options.data_dir} already holds a network: choose another --data-dir")
    ports = Ports()
    groups: list[tuple[ProcessKind, list[str], int]] = [
        ("bootnode", options.bootnode, ports.bootnode),
        ("validator", options.validator, ports.p2p),
        ("gateway", options.gateway, ports.gateway),
    ]
    processes = [
        _parse_process(kind, index if kind == "validator" or len(texts) > 1 else None, text, port, options.ipv6)
        for kind, texts, port in groups
        for index, text in enumerate(texts, 1)
    ]
    addresses = [process.address for process in processes if process.address]
    if len(set(addresses)) != len(addresses):
        raise CommandError("an address is given twice: each validator and each gateway must have its own key")
    with as_command_error(ValueError, prefix="--callback-host: "):
        for host in options.callback_host:
            parse_callback_host(host)
    network = NetworkLayout(
        read_chain_id(options),
        options.dev,
        read_interval_ms(options),
        _behind_proxies(processes, options.public_url, options.ipv6),
        callback_hosts=tuple(options.callback_host),
        open_metrics=options.open_metrics,
        shared_url=_read_shared_url(options),
    )
    network = write_network(options, with_block_time(options, network), keys=False)
    for step in _next_steps(options, network):
        print(f"  {step}")
    for warning in _warnings(options, network):
        print(warning)
    return 0


def _behind_proxies(processes: list[Process], urls: list[str], is_ipv6: bool) -> tuple[Process, ...]:
    """Give each gateway its public URL, and let it listen on loopback only. Raises CommandError."""
    gateways = [process for process in processes if process.kind == "gateway"]
    urls = [_parse_public_url(url, is_ipv6) for url in urls]
    if urls and not len(set(urls)) == len(urls) == len(gateways):
        raise CommandError(
            f"--public-url {', '.join(urls)}: expected a different URL for each --gateway ({len(gateways)}). "
            "For one name that all gateways serve, add --shared-url"
        )
    changed = {one: replace(one, bind=one.loopback, public_url=url) for one, url in zip(gateways, urls, strict=False)}
    return tuple(changed.get(process, process) for process in processes)


def _read_shared_url(options: argparse.Namespace) -> str:
    """The value of --shared-url, or "". Raises CommandError."""
    if options.shared_url is None:
        return ""
    url = _parse_public_url(options.shared_url, options.ipv6, "--shared-url")
    own_urls = [_parse_public_url(text, options.ipv6) for text in options.public_url]
    if not own_urls or url in own_urls:
        raise CommandError(f"--shared-url {url}: expected a --public-url for each --gateway too, and none equal to it")
    return url


def _parse_public_url(text: str, is_ipv6: bool, option: str = "--public-url") -> str:
    """The URL as a browser writes its origin: in lower case, and without the default port. Raises CommandError."""
    expected = f"{option} {text}: expected https://NAME or https://NAME:PORT, without a path"
    scheme, _, place = text.lower().removesuffix("/").partition("://")
    if scheme != "https":
        raise CommandError(expected)
    try:
        endpoint = parse_with_default_port(place, 443)
    except ValueError:
        raise CommandError(expected) from None
    if ":" in endpoint.host and not is_ipv6:
        raise CommandError(f"{option} {text}: an IPv6 address needs --ipv6")
    return f"https://{endpoint}".removesuffix(":443")


def _next_steps(options: argparse.Namespace, network: NetworkLayout) -> Iterator[str]:
    folder = options.data_dir
    if network.gateway is not None:
        yield f"first give all gateways an API key: `psephos api-key NAME --scope vote --data-dir {shell_word(folder)}`"
    for process in network:
        yield f"copy {folder / process.name} to {process.host} (into the key's folder, if it has a key)"
        if process.public_url:
            yield f"give {folder / process.name / NGINX_FILE} to nginx on {process.host}, for {process.public_url}"
    if network.shared_url:
        yield f"point {network.shared_url} at all gateways' hosts, and let each host's certificate cover it"
    if (folder / PROMETHEUS_FILE).exists():
        yield f"give {folder / PROMETHEUS_FILE} to Prometheus"


def _warnings(options: argparse.Namespace, network: NetworkLayout) -> Iterator[str]:
    if len(network.of_kind("gateway")) > 1:
        yield (
            "note: all gateways need the same master.secret and callback.secret. Copy both from the first gateway's "
            "folder before you make another gateway's key, or else now, before the first start. "
            "`psephos status` compares them"
        )
    if len({bootnode.host for bootnode in network.of_kind("bootnode")}) < 2:
        yield (
            "warning: fewer than two hosts have a bootnode. While no bootnode runs, a validator that is new, or "
            "restored at a new address, finds no peers. For production, give --bootnode twice"
        )
    if not options.closed:
        yield (
            "warning: without --closed, anybody who reaches a node's JSON-RPC can store data in the chain, for free "
            "and for good. This cannot be changed later"
        )
    if options.public_url and not network.open_metrics:
        yield "warning: without --open-metrics, the metrics stay on loopback, so Prometheus cannot reach its targets"


def _parse_process(kind: ProcessKind, number: int | None, text: str, default: int, is_ipv6: bool) -> Process:
    """Parse a process given as ADDRESS@HOST[:PORT].

    PORT is the p2p port of a validator, or the HTTP port of any other process. A bootnode is given as HOST[:PORT],
    since it has no address.
    """
    option = f"--{kind} {text}"
    address, at, place = text.rpartition("@")
    if kind != "bootnode" or address:  # a bootnode needs no address, but one that is given must be valid
        if not at:
            raise CommandError(f"{option}: expected ADDRESS@HOST, with the address printed by `psephos keys new`")
        with as_command_error(ValueError, prefix=f"{option}: "):
            parse_address(address)
    with as_command_error(ValueError, prefix=f"{option}: "):
        host, port = parse_with_default_port(place, default)
    if is_address(host) and (":" in host) != is_ipv6:
        raise CommandError(f"{option}: expected an IPv6 address with --ipv6, an IPv4 address without it, or a name")
    name = kind if number is None else f"{kind}-{number}"
    bind = ANYWHERE_IPV6 if is_ipv6 else ANYWHERE
    if kind == "validator":
        return Process(name, kind, bind, host, Ports().rpc, port, address.lower())
    return Process(name, kind, bind, host, port, 0, address.lower())
