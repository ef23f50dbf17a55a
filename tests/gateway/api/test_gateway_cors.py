"""Web pages of the origins in `cors_origins` may call the gateway; other pages may not."""

import aiohttp
import pytest

from gateway.config import ApiKeyConfig
from serving.http.cors import parse_origin
from tests.support.gateway.network import Network, key_for

APP = "https://app.example"
ALLOW = "access-control-allow-origin"
ASKING = {"Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "authorization,content-type"}
ANCHOR = {"batch_id": "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11", "merkle_root": "ab" * 32, "product_count": 1}


@pytest.mark.usefixtures("fast_lane")
@pytest.mark.parametrize("has_keys", [False, True])
async def test_a_listed_origin_reads_every_response(network: Network, has_keys: bool) -> None:
    key, entry = key_for("admin")
    page = {"Origin": APP, "Sec-Fetch-Site": "cross-site"}
    keyed = page | {"Authorization": f"Bearer {key}", "Prefer": "wait=20"}
    async with network.gateway(cors_origins=(APP,), api_keys=(ApiKeyConfig(**entry),) * has_keys) as (_, api):
        preflight = await network.client.options(f"{api.url}/v1/anchor", headers=page | ASKING)
        assert (preflight.status_code, preflight.headers[ALLOW]) == (204, APP)
        assert preflight.headers["access-control-allow-headers"] == "authorization,content-type"
        assert "POST" in preflight.headers["access-control-allow-methods"]
        votes = [{"voter_id": voter, "election_id": 1, "choice": 0} for voter in "abc"]
        responses = [await api.post("/api/votes/submit", vote, **keyed) for vote in votes]
        responses += [await api.post("/v1/anchor", body, **keyed) for body in (ANCHOR, {})]
        responses += [await network.client.get(f"{api.url}/nothing", headers=page)]
        responses += [await api.get("/api/admin/validators/health", headers=page)]
        assert [one.status_code for one in responses] == [200, 200, 200, 202, 422, 404, 401 if has_keys else 200]
        for response in responses:
            assert (response.headers[ALLOW], response.headers["vary"]) == (APP, "Origin")
            assert "X-Request-Id" in response.headers["access-control-expose-headers"]
            assert "access-control-allow-credentials" not in response.headers
        async with aiohttp.ClientSession() as session, session.ws_connect(f"{api.url}/api/live", origin=APP) as socket:
            assert "network" in await socket.receive_json(timeout=20)


@pytest.mark.parametrize("listed", [(), ("http://app.example", "https://app.example:8443", "https://p.example")])
async def test_other_origins_get_no_permission(network: Network, listed: tuple[str, ...]) -> None:
    async with network.gateway(cors_origins=listed) as (_, api):
        responses = [
            await network.client.options(f"{api.url}/v1/anchor", headers={"Origin": APP} | ASKING),
            await api.post("/v1/anchor", ANCHOR, Origin=APP),
            await api.get("/health", headers={"Origin": APP}),
        ]
        assert [one.status_code for one in responses] == [405, 403, 200]
        assert not [name for one in responses for name in one.headers if name.startswith("access-control")]


async def test_any_origin_does_not_mean_any_host(network: Network) -> None:
    async with network.gateway(cors_origins=("*",)) as (_, api):
        response = await api.post("/v1/anchor", ANCHOR, Origin=APP)
        assert (response.status_code, response.headers[ALLOW]) == (202, "*")
        rebound = await api.post("/v1/anchor", ANCHOR, Origin=APP, Host="evil.example")
        assert rebound.json()["code"] == "host-not-listed"


def test_origins_are_written_as_browsers_write_them() -> None:
    assert parse_origin("HTTPS://App.example:443") == APP
    assert parse_origin("http://[::1]:8080") == "http://[::1]:8080"
    for wrong in ("app.example", APP + "/", "null", "https://*.example"):
        with pytest.raises(ValueError, match="an origin without a path"):
            parse_origin(wrong)
