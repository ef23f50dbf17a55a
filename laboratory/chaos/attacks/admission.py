"""Lets one more observer connect to a local network's validators, for the duration of an attack."""

import contextlib
import json
from collections.abc import Iterator

from cluster.network import CONFIG_FILES, NetworkLayout
from cluster.probe import wait_for_start
from cluster.processes import ProcessTable
from node.config import load_config

VARIABLE = "PSEPHOS_NODE_P2P__OBSERVERS"
READY_S = 60.0


@contextlib.contextmanager
def admitted(address: bytes, network: NetworkLayout, table: ProcessTable) -> Iterator[None]:
    """Restart the validators one after the other, so that they let `address` connect.

    The permission is passed in an environment variable, which is removed when the `with` block ends. Validators that
    start after that refuse `address` again. Raises CommandError if a validator does not become ready after its restart.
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
            try:
                table.stop([validator.name])
            except KeyboardInterrupt:
                table.stop([validator.name])  # it is stopping already, and must not be left so
                raise
            finally:
                table.start(validator)
            wait_for_start(table, [validator], lambda health: health.ready, READY_S)
        yield
    finally:
        del table.environment[VARIABLE]
