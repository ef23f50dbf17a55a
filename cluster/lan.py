"""Lets other machines on the LAN reach the gateway. Anyone can read the public pages; all else needs an API key."""

import io
import json
import logging
import os
import socket
from pathlib import Path

import segno

from cluster.network import ANYWHERE, CONFIG_FILES, Process
from cluster.processes import ENVIRONMENT_FILE, environment
from gateway.access import hash_api_key, new_api_key
from gateway.config import load_config
from serving.disk.files import delete, write_atomically

KEY_FILE = "admin.key"
KEY_NAME = "lan"
# A reserved address (RFC 5737). `_own_host` looks up the route to this address, but sends nothing to it.
_ELSEWHERE = ("192.0.2.1", 9)


def open_gateway(folder: Path, gateway: Process) -> tuple[str, bool]:
    """Let the gateway accept connections from other machines after its next start.

    Returns an API key with the scope `admin`, and a flag that is True if the settings changed.
    Raises ConfigError if the gateway's configuration is invalid.
    """
    path = folder / KEY_FILE
    if not path.exists():
        write_atomically(path, new_api_key()[0] + "\n", mode=0o600)
    key = path.read_text().strip()
    configured = load_config(folder / CONFIG_FILES["gateway"]).api_keys
    others = [one.model_dump(mode="json", exclude_none=True) for one in configured]
    keys = [*others, {"name": KEY_NAME, "sha256": hash_api_key(key), "scopes": ["admin"]}]
    wanted = {
        "PSEPHOS_GATEWAY_BIND": f"{ANYWHERE}:{gateway.port}",
        "PSEPHOS_GATEWAY_API_KEYS": json.dumps(keys),
        "PSEPHOS_GATEWAY_PAGES__URL": address(gateway),
    }
    for name in ("PSEPHOS_GATEWAY_BIND", "PSEPHOS_GATEWAY_PAGES__URL"):
        if os.environ.get(name, wanted[name]) != wanted[name]:
            logging.getLogger(__name__).warning("--lan replaces the value of %s with %s", name, wanted[name])
    if environment(folder) == wanted:
        return key, False
    write_atomically(folder / ENVIRONMENT_FILE, json.dumps(wanted) + "\n", mode=0o600)
    return key, True


def close_gateway(folder: Path) -> bool:
    """Let the gateway accept only local connections after its next start. Return True if the settings changed."""
    was_open = (folder / ENVIRONMENT_FILE).exists()
    delete(folder / ENVIRONMENT_FILE)
    return was_open


def address(gateway: Process) -> str:
    """The address of the gateway's pages for other machines on the network."""
    return f"http://{_own_host()}:{gateway.port}"


def _own_host() -> str:
    """Return this machine's IP address on the LAN, or its host name if it is not connected to a network."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(_ELSEWHERE)
        except OSError:
            return socket.gethostname()
        return str(probe.getsockname()[0])


def qr_text(url: str) -> str:
    """`url` as a QR code of text characters, for a terminal."""
    picture = io.StringIO()
    segno.make(url, micro=False).terminal(picture, compact=True)
    return picture.getvalue()
