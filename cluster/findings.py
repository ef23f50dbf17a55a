"""Turns what a network's processes say into a list of what their operator should fix. It asks nobody."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from cluster.network import NODES
from cluster.probe import Health
from cluster.survey import Survey
from serving.monitoring.conditions import Code
from serving.text.urls import without_password

_WAITING = "See docs/guides/troubleshooting.md#why-records-wait"
# For the conditions whose messages do not say what to do.
_REMEDIES: Mapping[str, str] = {
    Code.STARTING: "Wait",
    Code.SLOW_LINK: "Use a faster link, or accept the delays in docs/reference/slow-links.md",
    Code.SLOW_DISK: "Use a faster disk, or let nothing else use this one",
    Code.LAGGING: _WAITING,
}
_SECRETS = {
    "master.secret": (
        "so they refuse votes in each other's elections",
        "Overwriting a master secret strands the elections that were created with it: finish those first, and keep a "
        "copy. Then copy one gateway's file to the others, and restart them",
    ),
    "callback.secret": (
        "so a receiver refuses some of their callbacks",
        "Keep a copy of each file. Then copy the one that the receivers know to the other gateways, and restart them",
    ),
}


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing to fix. `code` is that of a condition, and `processes` are the names of those that it concerns."""

    code: str
    processes: tuple[str, ...]
    message: str
    remedy: str

    def __str__(self) -> str:
        return f"{', '.join(self.processes)}: {self.message}. {self.remedy}"


def list_findings(survey: Survey) -> list[Finding]:
    """What the responding processes report, and how they differ. Equal findings of several processes become one."""
    names = defaultdict[tuple[str, str, str], list[str]](list)
    for process in survey.processes.values():
        for problem in _problems(survey.health_of(process), survey.genesis_hash):
            names[problem].append(process.name)
    reported = [Finding(code, tuple(names[code, message, remedy]), message, remedy) for code, message, remedy in names]
    return [*_differences(survey), *reported]


def list_unreachable(survey: Survey) -> list[Finding]:
    """The processes that neither this machine nor any responding process reaches.

    A firewall may hide validators and bootnodes from this machine, so their silence alone is no finding.
    """
    witnesses = survey.serving(*NODES, "gateway").values()
    found = []
    for process in survey.processes.values():
        told = survey.health_of(process)
        is_excused = {
            "bootnode": bool(witnesses),  # the nodes that miss it say so
            "validator": any(witness.level == 1 for witness in witnesses),  # that gateway misses none
            "gateway": not process.host,  # it was not asked
        }.get(process.kind)
        if told.healthy or is_excused or survey.reached_by(process):
            continue
        message = (
            f"unreachable at {without_password(process.url)} ({told.detail})"
            if process.host
            else "no responding process reaches it"
        )
        remedy = f"Check its host, its firewall, and `systemctl status psephos-{process.kind}` there. "
        if not process.is_ipv6:
            remedy += "If the host has only IPv6, see docs/reference/hosts.md#ipv6. "
        if process.kind == "gateway":
            remedy += "Check its proxy, too. If it has another URL now, give that with --gateway"
        else:
            remedy += "If the host is lost, see docs/guides/replace-host.md"
        found.append(Finding(Code.UNREACHABLE, (process.name,), message, remedy))
    return found


def lost_validators(told: Health) -> list[str]:
    """A sentence for each validator that a gateway does not reach."""
    return [f"it does not reach {link.name}" for link in told.links if not link.is_up]


def _problems(told: Health, genesis_hash: str) -> Iterator[tuple[str, str, str]]:
    """The code, message and remedy of each problem of one process."""
    if told.genesis_hash not in (genesis_hash, ""):
        message = f"its genesis hash is {told.genesis_hash}, but this folder's is {genesis_hash}"
        remedy = "Check that the URL leads to the right host, and that all hosts have the folders of one `genesis` run"
        yield Code.GENESIS_DIFFERS, message, remedy
        return
    if told.reason and told.reason not in (condition.message for condition in told.conditions):
        yield Code.NOT_READY, told.reason, _WAITING if told.cause else "If that lasts, read its log"
    for condition in told.conditions:
        more = f"See `{condition.code}` in docs/reference/alerts.md#conditions"
        yield condition.code, condition.message, _REMEDIES.get(condition.code, more)
    remedy = "If that validator runs, check its firewall, and its `rpc_url` in gateway.toml"
    for message in lost_validators(told):
        yield Code.VALIDATOR_UNREACHABLE, message, remedy
    if told.level == 2 and not told.links:
        message = "a validator is missing, which GET /api/admin/validators/health names to a key with `admin`"
        yield Code.VALIDATOR_UNREACHABLE, message, remedy
    for link in told.links:
        if link.is_up and link.problem:
            yield Code.NOT_READY, f"{link.name} takes no part: {link.problem}", "Run `psephos status` on its host"
    for url, is_up in told.bootnodes.items():
        if not is_up:
            remedy = "If that bootnode runs, check its firewall. If it has moved, correct `bootnodes` in node.toml"
            yield Code.BOOTNODE_UNREACHABLE, f"it does not reach the bootnode {url}", remedy


def _differences(survey: Survey) -> Iterator[Finding]:
    serving = {process.name: told for process, told in survey.serving("bootnode", *NODES, "gateway").items()}
    if groups := _groups({name: told.release for name, told in serving.items() if told.release}):
        remedy = "Finish the upgrade, one process at a time: docs/guides/upgrades.md"
        yield Finding(Code.RELEASES_DIFFER, tuple(serving), f"their releases differ ({groups})", remedy)
    for secret, (effect, remedy) in _SECRETS.items():
        values = {name: told.fingerprints[secret] for name, told in serving.items() if secret in told.fingerprints}
        if groups := _groups(values):
            message = f"their files {secret} differ (fingerprints: {groups}), {effect}"
            yield Finding(Code.SECRETS_DIFFER, tuple(values), message, remedy)


def _groups(values: Mapping[str, str]) -> str:
    """Say who has which value, as in "2.0.0 at a, b; 2.1.0 at c". Empty if all have the same."""
    names = defaultdict[str, list[str]](list)
    for name, value in values.items():
        names[value].append(name)
    return "; ".join(f"{value} at {', '.join(names[value])}" for value in names) if len(names) > 1 else ""
