"""Finds the environment variables that look like ours, but that nothing reads."""

import difflib
import pkgutil
import re
from collections.abc import Iterable, Mapping

# The classes of settings by the prefix of their variables, which is also the name of the command that reads them.
# A class is imported only if a variable needs it, so that no process starts more slowly.
SETTINGS = {
    "PSEPHOS_NODE_": "node.config:NodeConfig",
    "PSEPHOS_GATEWAY_": "gateway.config:GatewayConfig",
    "PSEPHOS_BOOTNODE_": "bootnode.config:BootnodeConfig",
    "PSEPHOS_PUBLISH_": "connectors.publish.config:PublishConfig",
}
NOT_SETTINGS = (
    # of commands and of psephos_client
    "PSEPHOS_API_KEY",
    "PSEPHOS_EVM",
    "PSEPHOS_GATEWAYS",
    "PSEPHOS_SMTP_PASSWORD",
    "PSEPHOS_STARTER",
    # of make and compose
    "PSEPHOS_ALLOW_BUILD",
    "PSEPHOS_BASE_IMAGE",
    "PSEPHOS_BOOTNODE_PORT",
    "PSEPHOS_COMMAND",
    "PSEPHOS_ENV_FILE",
    "PSEPHOS_GATEWAY_PORT",
    "PSEPHOS_GATEWAY_PORT_2",
    "PSEPHOS_GRAFANA_PORT",
    "PSEPHOS_MIRROR_URL",
    "PSEPHOS_OBSERVER_PORT",
    "PSEPHOS_PROMETHEUS_PORT",
    "PSEPHOS_PUBLISHED_GATEWAY",
    "PSEPHOS_PUBLISHED_RPC",
    *(f"PSEPHOS_RPC_PORT_{number}" for number in range(1, 5)),
    # of tests
    "PSEPHOS_BUILD_FOLDER",
    "PSEPHOS_GATEWAY_URL",
    "PSEPHOS_JWT_SECRET",
    "PSEPHOS_LONG",
    "PSEPHOS_OPERATORS_URL",
    "PSEPHOS_RPC_URL",
    "PSEPHOS_SCHEMATHESIS_EXAMPLES",
    "PSEPHOS_TRANSACTIONS_MIN",
)
# Kubernetes describes each service of a namespace, such as `psephos-gateway`, in variables of these forms.
_SERVICE_LINK = re.compile(r"\w+_(SERVICE_HOST=|SERVICE_PORT\w*=|PORT_\d+_(TCP|UDP|SCTP)\w*=|PORT=(tcp|udp|sctp)://)")


def warnings_about(environment: Mapping[str, str], server: str | None = None) -> list[str]:
    """A sentence for each unknown variable, with the nearest known name. It never has the value, which may be secret.

    `server` is the command of a server, such as "node". It leaves the variables of other servers to them.
    """
    warnings = []
    for name, value in sorted(environment.items()):
        upper = name.upper()  # settings are read in any case
        if not upper.startswith("PSEPHOS_") or name in NOT_SETTINGS or _SERVICE_LINK.match(f"{name}={value}"):
            continue
        if prefix := next(filter(upper.startswith, SETTINGS), None):
            if server is not None and prefix != f"PSEPHOS_{server.upper()}_":
                continue
            if pkgutil.resolve_name(SETTINGS[prefix]).reads(name):
                continue
        nearest = _nearest(upper, [prefix] if prefix else SETTINGS)
        shown = name if name.isprintable() else repr(name)
        warnings.append(f"the environment variable {shown} is unknown, and sets nothing. Did you mean {nearest}?")
    return warnings


def _nearest(name: str, prefixes: Iterable[str]) -> str:
    known = list(NOT_SETTINGS)
    for prefix in prefixes:
        known += pkgutil.resolve_name(SETTINGS[prefix]).variables()
    return difflib.get_close_matches(name, known, n=1, cutoff=0)[0]
