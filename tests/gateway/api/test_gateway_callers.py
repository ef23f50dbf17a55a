"""A caller's identity: a key in a URL, and an address behind proxies."""

import uuid
from base64 import b64encode
from ipaddress import ip_network
from pathlib import Path

import pytest
from multidict import CIMultiDict, CIMultiDictProxy

from gateway.api.callers import address_of
from tests.support.gateway.network import Network, key_for


def basic(credentials: str) -> dict[str, str]:
    return {"Authorization": "Basic " + b64encode(credentials.encode("latin-1")).decode()}


async def test_a_key_is_accepted_as_the_password_of_a_url(network: Network) -> None:
    key, listed = key_for("anchor")
    anchor = {"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
    async with network.gateway(api_keys=(listed,)) as (_, api):
        url = api.url.replace("//", f"//factory:{key}@")
        assert (await network.client.post(url + "/v1/anchor", json=anchor)).status_code == 202
        for user in ("", "Jörg"):
            assert (await api.post("/v1/anchor", anchor, **basic(f"{user}:{key}"))).status_code == 200
        right = basic(f"factory:{key}")
        assert (await api.post("/api/elections/1/close", **right)).json()["code"] == "scope-missing"
        assert (await api.get("/v1/anchors", headers=right)).status_code == 200, "public, as without the password"
        for headers in (
            right | {"X-API-Key": "none"},
            *map(basic, (key, f"{key}:", "factory:ÿ")),
            {"Authorization": "Basic ?"},
        ):
            refused = await api.post("/v1/anchor", anchor, **headers)
            assert (refused.status_code, refused.headers["WWW-Authenticate"]) == (401, "Bearer"), headers
        for name in ("Origin", "Sec-Fetch-Site"):  # after a 401, a browser would forget a proxy's password
            refused = await api.post("/v1/anchor", anchor, **right, **{name: "none"})
            assert (refused.status_code, refused.json()["code"]) == (403, "no-api-key")
        of_a_proxy = basic("staff:password")
        assert (await api.get("/api/elections", headers=of_a_proxy)).status_code == 200
        assert (await api.post("/v1/anchor", anchor, **of_a_proxy, **{"X-API-Key": key})).status_code == 200


@pytest.mark.parametrize(
    ("peer", "forwarded", "caller"),
    [
        ("192.0.2.9", ["192.0.2.1"], "192.0.2.9"),
        ("", ["192.0.2.1"], ""),
        ("10.0.0.1", [], "10.0.0.1"),
        ("10.0.0.1", ["192.0.2.66, 192.0.2.1,, 10.0.0.2"], "192.0.2.1"),
        ("10.0.0.1", ["192.0.2.66", "192.0.2.1:4711"], "192.0.2.1"),
        ("10.0.0.1", ["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
        ("10.0.0.1", ["192.0.2.66, unknown, 10.0.0.2"], "10.0.0.2"),
        ("::ffff:10.0.0.1", ["::ffff:192.0.2.1"], "192.0.2.1"),
        ("::1", ["[2001:DB8:0::1]:443"], "2001:db8::1"),
    ],
)
def test_the_caller_is_the_last_address_that_is_no_trusted_proxy(peer: str, forwarded: list[str], caller: str) -> None:
    headers = CIMultiDictProxy(CIMultiDict(("X-Forwarded-For", line) for line in forwarded))
    assert address_of(peer, headers, [ip_network("10.0.0.0/8"), ip_network("::1")]) == caller


@pytest.mark.parametrize(("trusted", "status"), [(["127.0.0.1"], 200), ([], 429)])
async def test_a_flood_through_a_trusted_proxy_limits_only_its_sender(
    network: Network, trusted: list[str], status: int
) -> None:
    async with network.gateway(trusted_proxies=trusted, rates={"client_per_s": 0.001, "client_burst": 1}) as (_, api):
        senders = ("192.0.2.1", "192.0.2.7, 192.0.2.1", "192.0.2.2")
        responses = [await api.get("/api/network", headers={"X-Forwarded-For": one}) for one in senders]
    assert [one.status_code for one in responses] == [200, 429, status]


def test_every_limit_by_address_goes_through_the_proxies() -> None:
    root = Path(__file__).resolve().parents[3]
    sources = [*root.glob("gateway/**/*.py"), *root.glob("portal/**/*.py")]
    assert {one.name for one in sources if "request.remote" in one.read_text()} == {"common.py", "unreadable.py"}
