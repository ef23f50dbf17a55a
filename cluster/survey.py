"""Finds out which processes a network has now, and how they are, only by asking them.

A folder tells where the processes were when it was written. Members may have been added, moved or voted out since, and
a firewall may hide some from this machine. So the folder is only the start: nodes name the members, their peers and
their bootnodes, and gateways name the validators that they reach. Nothing of that is verified. So that one faulty node
cannot hide a member or name a place to ask, a change is followed only if half of the nodes tell of it.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import TypeVar
from urllib.parse import urlsplit

from chain.finality import quorum
from cluster.network import ANYWHERE, NODES, NetworkLayout, Ports, Process, ProcessKind
from cluster.probe import LISTED_MAX, Health, Link, Prober
from serving.network.endpoint import parse_endpoint

T = TypeVar("T")


def process_at(name: str, kind: ProcessKind, url: str) -> Process:
    """A process of which only the URL is known. Its `host` is empty if the URL is malformed."""
    host = ""
    with suppress(ValueError):
        host = urlsplit(url).hostname or ""
    return Process(name, kind, ANYWHERE, host, 0, public_url=url.rstrip("/"))


class Survey:
    """What the processes say at one moment.

    Attributes:
        processes: by name. The `host` of a member is empty if nobody has said where it is.
        health: by name, for those that were asked. A gateway's `links` are those to the validators.
        validators: the addresses (0x-hex) of the current validators; empty if nobody has named them.
    """

    def __init__(self, network: NetworkLayout, prober: Prober) -> None:
        self.genesis_hash = network.genesis_hash
        self.processes = {process.name: process for process in network}
        self.health: dict[str, Health] = {}
        self.validators: set[str] = set()
        self._names = dict(network.names)
        self._prober = prober

    def ask(self, processes: Iterable[Process]) -> None:
        """Ask these processes how they are. One that names its account is known by that from then on."""
        for name, health in self._prober.ask(processes).items():
            process = self.processes[name]
            if process.kind == "gateway" and health.is_serving:
                health = replace(health, links=self._prober.links_of(process))
            self.health[name] = health
            if health.address and health.genesis_hash == self.genesis_hash:
                self.processes[name] = replace(process, address=health.address)

    def health_of(self, process: Process) -> Health:
        """What a process has said; nothing if it was not asked."""
        return self.health.get(process.name, Health())

    def serving(self, *kinds: ProcessKind) -> dict[Process, Health]:
        """The processes of these kinds that have responded, except those of another network."""
        found = {process: self.health_of(process) for process in self._of_kind(*kinds)}
        ours = (self.genesis_hash, "")  # a gateway or bootnode of release 2.0.0 names none
        return {process: told for process, told in found.items() if told.is_serving and told.genesis_hash in ours}

    def reached_by(self, process: Process) -> list[str]:
        """The names of the processes that say that they reach this one."""
        return [
            other.name
            for other, told in self.serving(*NODES, "gateway").items()
            if told.bootnodes.get(process.url) or any(one.is_up and _leads_to(one, process) for one in told.links)
        ]

    def explore(self, own: Iterable[Process] = ()) -> None:
        """Ask all processes, and follow the changes that they tell of. Those in `own` stay, members or not."""
        self.ask(self.processes.values())
        members = self._ask_for_members()
        self.validators = members.get("validator", set())
        kept = {process.name for process in own}
        for process in list(self.processes.values()):
            if process.name not in kept and self._is_outdated(process, members.get(process.kind)):
                del self.processes[process.name]
        for kind, addresses in members.items():
            for address in sorted(addresses - {process.address for process in self.processes.values()}):
                name = next((link.name for link in self._links() if link.address == address), "")
                self._add(Process(self._names.get(address, name), kind, ANYWHERE, "", 0, address=address), address)
        for url in self._bootnode_urls():
            if url not in (process.url for process in self._of_kind("bootnode")):
                bootnode = process_at("", "bootnode", url)
                self._add(replace(bootnode, name=f"bootnode@{bootnode.host}"), url)
        self._ask_at_new_places(kept)

    def has_quorum(self) -> bool | None:
        """Whether a quorum of the validators can sign. None if those that respond may only be cut off from it."""
        nodes = self.serving(*NODES).values()
        unready = {told.address for told in nodes if not told.ready}
        if self.validators and len(self.validators - unready) < quorum(len(self.validators)):
            return False
        if any(told.ready for told in nodes):
            return True
        gateways = [told for told in self.serving("gateway").values() if told.level is not None]
        if any(told.cause not in ("no_quorum", "undecided", "history") for told in gateways):
            return True
        if any(told.cause == "undecided" and {link.is_up for link in told.links} == {True} for told in gateways):
            return False
        return None

    def _of_kind(self, *kinds: ProcessKind) -> list[Process]:
        return [process for process in self.processes.values() if process.kind in kinds]

    def _links(self) -> list[Link]:
        return [link for told in self.serving(*NODES, "gateway").values() for link in told.links]

    def _bootnode_urls(self) -> list[str]:
        urls = _named_by_half(told.bootnodes.keys() for told in self.serving(*NODES).values())
        # A query or a fragment would swallow the path that we append, and so let a node choose the whole request.
        return sorted(url for url in urls if "?" not in url and "#" not in url)[:LISTED_MAX]

    def _add(self, process: Process, other_name: str) -> None:
        name = process.name if process.name and process.name not in self.processes else other_name
        self.processes.setdefault(name, replace(process, name=name))

    def _ask_for_members(self) -> dict[ProcessKind, set[str]]:
        """The members according to the nodes. If none of those is ready, a gateway's word comes first."""
        nodes = self.serving(*NODES)
        if not any(told.ready for told in nodes.values()):
            for told in self.serving("gateway").values():
                if told.links and all(link.address for link in told.links):
                    return {"validator": {link.address for link in told.links}}
        lists = self._prober.members_by_each(nodes)
        return {kind: _named_by_half(one[kind] for one in lists) for kind in lists[0]} if lists else {}

    def _is_outdated(self, process: Process, members: set[str] | None) -> bool:
        """Whether the process is voted out, or no longer in use at this place."""
        is_silent = not self.health_of(process).healthy
        if process.kind == "bootnode":
            urls = self._bootnode_urls()
            return is_silent and bool(urls) and process.url not in urls
        if not process.address or process.kind == "observer":
            return is_silent and process.kind == "validator" and bool(members)  # each member gets a row anyway
        if is_silent and any(other.address == process.address for other in self.serving(process.kind)):
            return True
        if members:
            return process.address not in members
        gateway = next(iter(self.serving("gateway")), None)
        return gateway is not None and self._prober.is_voted_out(process, gateway)

    def _ask_at_new_places(self, kept: set[str]) -> None:
        """Ask the new bootnodes, and each silent validator on the host at which its peers know it."""
        guesses = [process for process in self._of_kind("bootnode") if process.name not in self.health]
        places = ({(link.address, link.endpoint) for link in told.links} for told in self.serving(*NODES).values())
        endpoints = dict(sorted(_named_by_half(places)))
        for process in self._of_kind("validator"):
            with suppress(KeyError, ValueError):
                host, p2p_port = parse_endpoint(endpoints[process.address])
                if host != process.host and process.name not in kept and not self.health_of(process).healthy:
                    port = process.port or Ports().rpc
                    guesses.append(replace(process, host=host, port=port, p2p_port=p2p_port, public_url=""))
        for guess, told in zip(guesses, self._prober.ask(guesses).values(), strict=True):
            if told.address in (guess.address, ""):  # else another node of that host has the port
                self.processes[guess.name] = guess
                self.health[guess.name] = told


def _named_by_half(lists: Iterable[Collection[T]]) -> set[T]:
    """The items that at least half of the lists have. An empty list says nothing, and is not counted."""
    given = [set(one) for one in lists if one]
    counts = Counter(item for one in given for item in one)
    return {item for item, count in counts.items() if 2 * count >= len(given)}


def _leads_to(link: Link, process: Process) -> bool:
    return link.address == process.address if process.address else link.name == process.name
