"""Health check for containers: `python -m psephos.healthcheck [CONFIG]` sends GET /health to a process.

CONFIG is that process's configuration file; the default is the one in the current folder. The mirror and the publisher
serve only metrics: for them, give that port instead. This module loads no third-party library,
because it runs every few seconds beside each process.

With `--when-ready`, it waits until the process of the current folder is ready for votes, and prints its host and port.
"""

import contextlib
import http.client
import ipaddress
import os
import sys
import time
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path

from serving.text.encoding import as_utf8

TIMEOUT_S = 3.0
READY_WITHIN_S = 20.0
ASK_EVERY_S = 0.2
READY = "/ready?max_level=2"  # a gateway needs a quorum for this level; other processes ignore the parameter
# For each configuration file: the setting for the listening address, the environment variable that overrides it, and
# the default address.
BINDS = {
    "bootnode.toml": (("bind",), "PSEPHOS_BOOTNODE_BIND", "127.0.0.1:30300"),
    "node.toml": (("rpc", "bind"), "PSEPHOS_NODE_RPC__BIND", "127.0.0.1:8001"),
    "gateway.toml": (("bind",), "PSEPHOS_GATEWAY_BIND", "127.0.0.1:8000"),
}


class Unhealthy(Exception):
    """The process cannot be found, does not answer, or is not healthy; the message says which."""


def find_config(folder: Path) -> Path:
    """The only configuration file in `folder` or its direct subfolders. Raises Unhealthy."""
    found = [path for name in BINDS for path in (*folder.glob(name), *folder.glob(f"*/{name}"))]
    if len(found) != 1:
        raise Unhealthy(f"{folder} holds {len(found)} configuration files; expected exactly one")
    return found[0]


def endpoint(config: Path, environment: Mapping[str, str]) -> tuple[str, int]:
    """The host and port at which this machine reaches the process configured by `config`. Raises Unhealthy."""
    if config.name not in BINDS:
        raise Unhealthy(f"{config} is not one of {', '.join(BINDS)}")
    keys, variable, default = BINDS[config.name]
    try:
        value: object = tomllib.loads(as_utf8(config.read_bytes()).decode())
    except (OSError, ValueError) as error:
        raise Unhealthy(f"{config}: {error}") from None
    for key in keys:
        value = value.get(key, {}) if isinstance(value, dict) else {}
    text = environment.get(variable) or (value if isinstance(value, str) else default)
    host, _, port = text.rpartition(":")
    host = host.strip("[]")
    if not host or not port.isdecimal():
        raise Unhealthy(f"{config}: '{text}' is not HOST:PORT")
    return _reachable(host), int(port)


def _reachable(host: str) -> str:
    """The address for requests to a server that listens on `host`: loopback if it listens on all interfaces."""
    with contextlib.suppress(ValueError):
        address = ipaddress.ip_address(host)
        if address.is_unspecified:
            return "127.0.0.1" if address.version == 4 else "::1"
    return host


def check(host: str, port: int, path: str = "/health") -> None:
    """Send the request GET `path`. Raises Unhealthy if the process does not report that it is healthy."""
    connection = http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)
    try:
        connection.request("GET", path)
        status = connection.getresponse().status
    except (OSError, http.client.HTTPException) as error:
        raise Unhealthy(f"{host}:{port} does not answer: {error}") from None
    finally:
        connection.close()
    if status != 200:
        raise Unhealthy(f"{host}:{port} answers {path} with {status}")


def wait_until_ready(host: str, port: int) -> None:
    """Ask again and again, since Docker's next check would come only after a whole interval. Raises Unhealthy."""
    deadline = time.monotonic() + READY_WITHIN_S
    while time.monotonic() < deadline:
        with contextlib.suppress(Unhealthy):
            check(host, port, READY)
            return
        time.sleep(ASK_EVERY_S)
    check(host, port, READY)


def main(arguments: Sequence[str]) -> int:
    """Return 0 if the process is healthy; else print the reason and return 1."""
    try:
        if "--when-ready" in arguments:
            host, port = endpoint(find_config(Path.cwd()), os.environ)
            wait_until_ready(host, port)
            print(host, port)
        elif arguments and arguments[0].isdecimal():
            check("127.0.0.1", int(arguments[0]), "/metrics")
        else:
            check(*endpoint(Path(arguments[0]) if arguments else find_config(Path.cwd()), os.environ))
    except Unhealthy as error:
        print(f"unhealthy: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
