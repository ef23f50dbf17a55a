"""Renders the configuration files of a network's processes from its description: TOML, with a comment on each key."""

import json

from cluster.network import ANYWHERE, ANYWHERE_IPV6, NetworkLayout, Process
from serving.http.hosts import is_address
from serving.network.endpoint import Endpoint

METRICS_PORT = 9700  # the port of the first process on a host; the next process uses the next port

_COMMON = """\
# Written by psephos. Paths are relative to this folder. An environment variable can override any setting.
# The variable's name is {prefix}_ plus the setting's name in capitals. For a setting in a table, put the
# table's name and two underscores before the setting's name, as in {example}.
"""

_NODE = """
name = {name}            # this node's name, shown in logs and to its peers
genesis = "genesis.json"      # the network's rules; must be the same file everywhere
key = "node.key"              # the node's private key, 0x-hex or a keystore V3, mode 0600
# key_password_file = "…"     # a keystore's password, on the first line of a file of mode 0600
guard = "guard"               # records what the node signed, so that it signs nothing twice; keep it out of backups
data = "chain"                # the LevelDB folder, which only one process can open
sign = {sign}                 # false: follow the chain and sign nothing
# override = "override.json"  # only to replace a permanently lost quorum: docs/guides/lost-quorum.md
{drain}
[p2p]
bind = {p2p_bind}             # the address on which to listen for peers
advertise = {p2p_advertise}   # the address that peers should dial; host names are allowed
bootnodes = {bootnodes}       # the bootnodes from which the node learns its first peers
peers_file = "peers.json"     # remembers peers, in case the bootnode fails
{observers}         # accounts of nodes that may follow the chain without being validators

[rpc]
bind = {bind}             # JSON-RPC over HTTP and WebSocket, GET /health, GET /ready
dev_accounts = {dev_accounts}         # let callers trace and, on loopback, send from the development accounts
hosts = {hosts}                    # host names that callers may use, besides IP addresses and localhost
# [rpc.limits] has the limits for each caller; docs/reference/json-rpc.md lists them

[rpc.operators]               # a separate listener for admin_, debug_ and txpool_ methods; callers need a token
bind = {operators_bind}          # use only loopback. Port 0: any free port, written to operators.url
jwt_secret = "jwt.hex"        # signs the tokens (HS256); 32 bytes of hex, mode 0600, created if missing

[consensus]                   # the pace of blocks, which does not affect their validity
block_interval_min_ms = {interval}    # minimum pause after a full block; smaller blocks get a shorter pause
block_interval_empty_s = 60   # longest time between empty blocks; the same on all validators
block_time_s = {block_time:g}              # unless 0: a fixed time between blocks, instead of the two settings above
round_timeout_ms = 1000       # how long round 0 may take; later rounds and slow links get longer by themselves

[trustee]                     # with `secrets`, a node that is voted in as a trustee helps to count secret elections
{trustee}

[chain]
keep_states = 0               # 0 keeps all states. With N >= 128, each start deletes all but the newest N states

{monitoring}"""

_BOOTNODE = """
name = {name}            # this process's name in logs
genesis = "genesis.json"      # the network whose peer records this bootnode keeps
bind = {bind}                 # HTTP: POST and GET /records, GET /health, GET /ready
data = "records.json"         # the file that keeps the records across restarts

{monitoring}"""

_GATEWAY = """
name = {name}            # this process's name in logs
genesis = "genesis.json"      # the network's rules, which the gateway needs to check certificates
key = {key}           # the gateway's private key, 0x-hex or a keystore V3, mode 0600; no other process may use it
# key_password_file = "…"     # a keystore's password, on the first line of a file of mode 0600
master_secret = {secret}   # turns voter ids into nullifiers; all gateways of a network share it. If it is
                              # lost, voters can vote twice. If it leaks, voters can be identified
journal = "journal"           # holds accepted records until they are final; each is synced before it is acknowledged
spool = "spool"               # takes over if the journal's disk fails; put it on another disk
state = "verified.json"       # caches the last verified head and tallies, for use while no validator is reachable
bind = {bind}                 # the HTTP API
hosts = {hosts}                    # host names that callers without an API key may use, in addition to IP addresses,
                              # localhost and names without a dot (containers)
{drain}{proxy}
[elections]
auto_create = {auto_create}            # an unknown election is created on its first ballot: for development only

[batch]
gather_ms = 5                 # how long ballots are gathered for one transaction
ballots_max = 500             # the maximum number of ballots in one transaction

[limits]
wait_s = 2.0                  # how long requests without `Prefer: wait=SECONDS` wait for finality

{callbacks}{monitoring}{validators}"""

_PROXY = """\
trusted_proxies = [{loopback}]   # nginx on this host. With this setting, the gateway needs API keys

[pages]
url = {url}   # this gateway's own public address
{shared}"""
_SHARED_URL = "shared_url = {}   # the address that all gateways serve, for slips and labels\n"

# Written only if it differs from the default, so that operators can append this table themselves.
_CALLBACKS = """\
[callbacks]
secret = {secret}   # signs callbacks; all gateways of a network share it
{hosts}
"""
_CALLBACK_HOSTS = "hosts = {}   # the hosts that a callback_url may name\n"

_MONITORING = """\
[log]
level = "INFO"                # DEBUG, INFO, WARNING or ERROR
format = "text"               # text for people, json for machines

[metrics]
bind = {metrics}         # GET /metrics, without a key. Port 0: any free port, written to metrics.url
"""

_GATEWAY_VALIDATOR = """
[[validators]]
name = {name}
rpc_url = {rpc_url}
p2p_url = {p2p_url}
"""


# Development networks do not get this setting: they have no load balancer, so their processes stop at once.
_DRAIN = """\
drain_s = 3                   # seconds to keep serving after SIGTERM; meanwhile /ready answers 503 for load balancers
"""


def _text(value: str) -> str:
    return json.dumps(value)  # a JSON string of printable ASCII is a TOML basic string


def _listen(host: str, port: int) -> str:
    return _text(str(Endpoint(host, port)))


def metrics_port(network: NetworkLayout, process: Process) -> int:
    """The port of a process's metrics. Local networks use port 0, which picks any free port."""
    if process.host == process.loopback and not network.open_metrics:
        return 0
    return METRICS_PORT + [other for other in network if other.host == process.host].index(process)


def _monitoring(network: NetworkLayout, process: Process) -> str:
    """The tables [log] and [metrics]. Metrics stay on loopback, except in containers, or if they were opened."""
    anywhere = ANYWHERE_IPV6 if process.is_ipv6 else ANYWHERE
    host = anywhere if network.containers or network.open_metrics else process.loopback
    return _MONITORING.format(metrics=_listen(host, metrics_port(network, process)))


def _shared(network: NetworkLayout, process: Process) -> dict[str, str]:
    """The values that the templates have in common."""
    return {
        "name": _text(process.name),
        "bind": _listen(process.bind, process.port),
        "hosts": json.dumps([] if is_address(process.host) else [process.host]),
        "drain": "" if network.dev else _DRAIN,
        "monitoring": _monitoring(network, process),
    }


def _node(network: NetworkLayout, process: Process, *, is_trustee: bool) -> str:
    """The configuration of a validator or observer. Any validator may be voted in as a trustee."""
    is_trustee = is_trustee or process.kind == "validator"
    observers = [observer.address for observer in network.of_kind("observer") if observer != process]
    return _COMMON.format(prefix="PSEPHOS_NODE", example="PSEPHOS_NODE_RPC__BIND") + _NODE.format(
        **_shared(network, process),
        p2p_bind=_listen(process.bind, process.p2p_port),
        p2p_advertise=_text(process.p2p_endpoint),
        operators_bind=_listen(process.loopback, 0),
        bootnodes=json.dumps([bootnode.url for bootnode in network.of_kind("bootnode")]),
        sign="false" if process.kind == "observer" else "true",
        observers=f"observers = {json.dumps(observers)}" if observers else '# observers = ["0x…"]',
        dev_accounts="true" if network.dev else "false",
        interval=network.block_interval_ms,
        block_time=network.block_time_s,
        trustee=("" if is_trustee else "# ") + 'secrets = "trustee.json"',
    )


def secrets_folder(network: NetworkLayout, process: Process) -> str:
    """The folder of the gateway's key and secrets, relative to the gateway's own folder; empty outside containers.

    In containers, the secrets have their own read-only volume, because the data volume is writable and gets backed up.
    """
    return f"../{process.name}-secrets/" if network.containers else ""


def _gateway(network: NetworkLayout, process: Process) -> str:
    validators = "".join(
        _GATEWAY_VALIDATOR.format(
            name=_text(validator.name),
            rpc_url=_text(validator.url),
            p2p_url=_text(validator.p2p_endpoint),
        )
        for validator in network.of_kind("validator")
    )
    secrets = secrets_folder(network, process)
    hosts = _CALLBACK_HOSTS.format(json.dumps(network.callback_hosts)) if network.callback_hosts else ""
    callbacks = _CALLBACKS.format(secret=_text(f"{secrets}callback.secret"), hosts=hosts)
    shared = _SHARED_URL.format(_text(network.shared_url)) if network.shared_url else ""
    proxy = _PROXY.format(loopback=_text(process.loopback), url=_text(process.public_url), shared=shared)
    return _COMMON.format(prefix="PSEPHOS_GATEWAY", example="PSEPHOS_GATEWAY_BATCH__GATHER_MS") + _GATEWAY.format(
        **_shared(network, process),
        key=_text(f"{secrets}gateway.key"),
        secret=_text(f"{secrets}master.secret"),
        auto_create="true" if network.dev else "false",
        proxy=proxy if process.public_url else "",
        callbacks=callbacks if network.containers or hosts else "",
        validators=validators,
    )


def render(network: NetworkLayout, process: Process, *, is_trustee: bool = False) -> str:
    """The configuration file of one process of `network`. `is_trustee` makes a node a trustee."""
    if process.kind == "bootnode":
        head = _COMMON.format(prefix="PSEPHOS_BOOTNODE", example="PSEPHOS_BOOTNODE_LOG__LEVEL")
        return head + _BOOTNODE.format(**_shared(network, process))
    if process.kind == "gateway":
        return _gateway(network, process)
    return _node(network, process, is_trustee=is_trustee)
