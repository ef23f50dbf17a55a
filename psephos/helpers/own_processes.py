"""Reads the processes of a production host, which has their folders, but no folder of the whole network."""

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from bootnode.config import BootnodeConfig
from chain.errors import OperatorError, as_command_error
from chain.genesis import domain_of
from cluster.network import NetworkLayout, Process, ProcessKind
from cluster.survey import process_at
from gateway.config import GatewayConfig
from node.config import NodeConfig
from psephos.healthcheck import Unhealthy, endpoint
from serving.disk.keyfiles import describe_key
from serving.network.endpoint import Endpoint
from serving.settings import load_genesis, load_settings

_MODELS: dict[ProcessKind, type[NodeConfig | GatewayConfig | BootnodeConfig]] = {
    "validator": NodeConfig,
    "gateway": GatewayConfig,
    "bootnode": BootnodeConfig,
}


def read_own(configs: dict[Path, ProcessKind]) -> tuple[NetworkLayout, list[Process]]:
    """The network as far as these files tell, and the processes that they configure. Raises OperatorError."""
    own = []
    others = []
    settings = {path: load_settings(_MODELS[kind], path) for path, kind in configs.items()}
    for path, config in settings.items():
        kind = "observer" if isinstance(config, NodeConfig) and not config.sign else configs[path]
        with as_command_error(Unhealthy, prefix=""):
            process = process_at(config.name, kind, f"http://{Endpoint(*endpoint(path, os.environ))}")
        if not isinstance(config, BootnodeConfig):
            with suppress(OperatorError):  # only its owner may read the key, and a running process names its account
                process = replace(process, address=describe_key(config.key)[0])
        own.append(process)
        if isinstance(config, GatewayConfig):
            others += [process_at(one.name, "validator", one.rpc_url) for one in config.validators]
    genesis = load_genesis(next(iter(settings.values())).genesis)
    domain = domain_of(genesis)
    names = tuple(("0x" + address.hex(), name) for address, name in genesis.names.items())
    processes = {process.name: process for process in (*others, *own)}
    network = NetworkLayout(domain.chain_id, False, 0, tuple(processes.values()), "0x" + domain.genesis_hash.hex())
    return replace(network, names=names), own
