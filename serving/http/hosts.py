"""Blocks DNS rebinding by checking the Host header.

In that attack, a malicious web page points its own host name at this server.
"""

import ipaddress
import re
from collections.abc import Iterable

ANY = "*"
LOCAL = "localhost"
# How containers call their host. Development networks accept it: nobody can register a name under `.internal`.
DOCKER_HOST = "host.docker.internal"
KNOWN_MAX = 64  # size limit of the cache of accepted Host headers; clients keep sending the same header

_NAME = re.compile(r"[A-Za-z0-9_.-]{1,253}", re.ASCII)
_PLAIN = re.compile(r"[a-z0-9_-]{1,63}", re.ASCII)


def parse_host(text: str) -> str:
    """Validate a configured host. It must be a name without a port, or "*" for any host. Raises ValueError."""
    if text != ANY and not _NAME.fullmatch(text):
        raise ValueError(f"expected a host name without a port, or \"*\", not '{text}'")
    return text.rstrip(".")


def host_of(header: str) -> str:
    """The name or IP address in a Host header, in lower case, without its port."""
    host = header.strip().lower()
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.partition(":")[0].rstrip(".")


def is_address(host: str) -> bool:
    """Whether a host is an IP address."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Whether a host can be reached only from this machine."""
    return host == LOCAL or (is_address(host) and ipaddress.ip_address(host).is_loopback)


class Hosts:
    """The host names that a listener accepts in the Host header, in addition to IP addresses and localhost.

    Requests with an IP address, or without the header, are allowed: DNS rebinding needs a host name.

    Args:
        names: the allowed names; "*" for any.
        plain: whether to also allow names without a dot, such as container names. This is safe, because an attacker
            cannot register such a name.
    """

    def __init__(self, names: Iterable[str], *, plain: bool = False) -> None:
        self._names = frozenset(name.lower() for name in names)
        self._plain = plain
        self._known: set[str | None] = {None, ""}

    def allow(self, header: str | None) -> bool:
        """Whether a request with this Host header is answered."""
        if header in self._known:
            return True
        if header is None or not self._is_allowed(header):
            return False
        if len(self._known) < KNOWN_MAX:
            self._known.add(header)
        return True

    def _is_allowed(self, header: str) -> bool:
        if ANY in self._names:
            return True
        host = host_of(header)
        if host == LOCAL or is_address(host) or host in self._names:
            return True
        return self._plain and not header.strip().startswith("[") and bool(_PLAIN.fullmatch(host))
