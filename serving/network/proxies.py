"""Chooses the proxy for a command's call, by `HTTPS_PROXY` and `NO_PROXY`. Nodes and gateways never use one."""

import contextlib
import os
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

from chain.errors import CommandError
from serving.network.endpoint import Endpoint

_LOOPBACK = ("localhost", "127.0.0.0/8", "::1")


def proxy_for(url: str) -> str | None:
    """The URL of the proxy through which a command calls `url`; None for a direct call.

    Plain HTTP and loopback stay inside the network, and are always direct. Raises CommandError for a bad proxy.
    """
    try:
        parts = urlsplit(url)
        target = Endpoint((parts.hostname or "").rstrip("."), parts.port or 443)
    except ValueError:  # the call itself will say what is wrong
        return None
    proxy = _variable("HTTPS_PROXY")
    if not proxy or parts.scheme != "https":
        return None
    exceptions = _variable("NO_PROXY").lower().replace(",", " ").split()
    if any(_covers(entry, target) for entry in (*_LOOPBACK, *exceptions)):
        return None
    with contextlib.suppress(ValueError):
        parts = urlsplit(proxy if "://" in proxy else f"http://{proxy}")
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            return parts.geturl()
    raise CommandError(f"HTTPS_PROXY names {_without_password(proxy)}: expected an HTTP proxy, like http://HOST:PORT")


def naming_proxy(reason: str, proxy: str | None) -> str:
    """The reason why a call has failed, together with its proxy if it had one."""
    return f"{reason}, through the proxy {_without_password(proxy)} of HTTPS_PROXY" if proxy else reason


def _variable(name: str) -> str:
    return os.environ.get(name.lower(), os.environ.get(name, "")).strip()  # lower case wins, as in curl


def _covers(entry: str, target: Endpoint) -> bool:
    """Whether an entry of NO_PROXY names the target. `urllib` would not know networks, such as 10.0.0.0/8."""
    with contextlib.suppress(ValueError):
        return ip_address(target.host) in ip_network(entry.strip("[]"), strict=False)
    domain = "." + entry.strip("*.")
    return entry == "*" or f".{target.host}".endswith(domain) or f".{target}".endswith(domain)


def _without_password(proxy: str) -> str:
    return proxy.rpartition("@")[2]
