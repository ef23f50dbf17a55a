"""Reads from a request's headers who has sent it: the caller's API key, and its address behind proxies."""

from base64 import b64decode
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address

from aiohttp import hdrs
from multidict import CIMultiDictProxy

from gateway.access import Gatekeeper
from gateway.api.csrf import is_from_web_page
from gateway.config import ApiKeyConfig
from serving.http.hosts import host_of

PROXIES_MAX = 32  # entries of X-Forwarded-For that are read, from its end


def api_key_of(headers: CIMultiDictProxy[str], gatekeeper: Gatekeeper) -> str | None:
    """The API key that came with a request: as a Bearer token, in `X-API-Key`, or as Basic's password (RFC 7617).

    A password that is none of our keys is ignored, since it may be meant for a proxy. So is a web page's: a browser
    that has learnt a password adds it to the requests of other sites, too.
    """
    scheme, _, value = headers.get(hdrs.AUTHORIZATION, "").partition(" ")
    if scheme.lower() == "bearer":
        return value.strip()
    key = headers.get("X-API-Key")
    if key is not None or scheme.lower() != "basic" or is_from_web_page(headers):
        return key
    try:
        password = b64decode(value.strip(), validate=True).partition(b":")[2].decode()
    except ValueError:
        return None
    return password if gatekeeper.find(password) is not None else None


def has_proxys_password(headers: CIMultiDictProxy[str]) -> bool:
    """Whether a browser has added a password to a web page's request. Only a proxy can have asked for it."""
    return headers.get(hdrs.AUTHORIZATION, "").startswith("Basic ") and is_from_web_page(headers)


def key_settings_of(headers: CIMultiDictProxy[str], gatekeeper: Gatekeeper) -> ApiKeyConfig | None:
    """The settings of a request's API key; None if it has none of ours."""
    return gatekeeper.find(api_key_of(headers, gatekeeper)) if gatekeeper.requires_keys else None


def address_of(peer: str, headers: CIMultiDictProxy[str], trusted: Sequence[IPv4Network | IPv6Network]) -> str:
    """The caller's IP address: the last one of `X-Forwarded-For`, followed by `peer`, that is no trusted proxy.

    If all are trusted, it is the first. If a proxy has written something other than an address, it is that proxy.
    """
    if not trusted:
        return peer
    forwarded = ",".join(headers.getall(hdrs.X_FORWARDED_FOR, ())).rsplit(",", PROXIES_MAX)
    caller = peer
    for text in filter(None, map(str.strip, (peer, *reversed(forwarded)))) if peer else ():
        if (address := _parse(text)) is None:
            break
        caller = str(address)
        if not any(address in network for network in trusted):
            break
    return caller


def subscriber_of(address: str) -> str:
    """An IPv4 address itself, or the /64 prefix of an IPv6 address: one host may use all of that (RFC 8981)."""
    if ":" not in address or not isinstance(parsed := _parse(address), IPv6Address):
        return address
    return parsed.packed[:8].hex()


def _parse(text: str) -> IPv4Address | IPv6Address | None:
    """An address, without the port that some proxies add, and as IPv4 if it is one in IPv6's form."""
    try:
        address = ip_address(host_of(text) if text.startswith("[") or text.count(":") == 1 else text)
    except ValueError:
        return None
    return (isinstance(address, IPv6Address) and address.ipv4_mapped) or address
