"""Lets one more observer connect to a local network's validators, for the duration of an attack."""

import contextlib
import json
import time
from collections.abc import Iterator

from cluster.network import CONFIG_FILES, ClusterError, Network, Process
from cluster.probe import Prober
from cluster.processes import ProcessTable
from node.config import load_config

VARIABLE = "PSEPHOS_NODE_P2P__OBSERVERS"
READY_S = 60.0


@contextlib.contextmanager
def admitted(address: bytes, network: Network, table: ProcessTable) -> Iterator[None]:
    """Restart the validators one after the other, so that they let `address` connect.

    The permission is passed in an environment variable, which is removed when the `with` block ends. Validators that
    start after that refuse `address` again. Raises ClusterError if a validator does not become ready after its restart.
    """
    validators = network.of_kind("validator")
    known = {
        observer
        for validator in validators
        for observer in load_config(table.folder(validator) / CONFIG_FILES[validator.kind]).p2p.observers
    }
    table.environment[VARIABLE] = json.dumps(sorted({*known, "0x" + address.hex()}))
    try:
        for validator in validators:
            _restart(validator, table)
        yield
    finally:
        del table.environment[VARIABLE]


def _restart(validator: Process, table: ProcessTable) -> None:
    table.stop([validator.name])
    table.start(validator)
    deadline = time.monotonic() + READY_S
    with contextlib.closing(Prober()) as prober:
        while not prober.ask([validator])[validator.name].ready:
            if time.monotonic() > deadline:
                raise ClusterError(
                    f"{validator.name} did not become ready after a restart: see {table.log_file(validator.name)}"
                )
            time.sleep(0.1)
