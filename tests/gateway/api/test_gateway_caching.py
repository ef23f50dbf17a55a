"""No response of a gateway leaves it to a cache whether to keep it. tests/e2e/test_e2e_proxies.py tries Varnish."""

import re

import httpx

from tests.support.gateway.network import Network, key_for, make_whole_app
from tests.support.gateway.raw_requests import open_connection, read_response, request


async def test_every_route_and_every_error_says_how_it_may_be_cached(network: Network) -> None:
    key, settings = key_for("admin")
    async with network.gateway(api_keys=[settings]) as (gateway, api), httpx.AsyncClient(trust_env=False) as client:
        reader, writer = await open_connection(api)
        for raw, status in ((request("ada", more=f"X-API-Key: {key}\r\n"), " 200 "), (b"no HTTP\r\n\r\n", " 400 ")):
            writer.write(raw)  # neither the fast lane nor an unreadable request reaches the router
            line, headers, _ = await read_response(reader)
            assert (status in line, headers.get("Cache-Control")) == (True, "no-store")
        writer.close()

        routes = [route for route in make_whole_app(gateway).router.routes() if route.method != "HEAD"]
        calls = {(one.method, re.sub("{.*?}", "1", one.resource.canonical)) for one in routes if one.resource}
        assert len(calls) > 50
        for method, path in (*sorted(calls), ("GET", "/api/unknown"), ("PUT", "/ready")):
            for given in (key, "wrong"):
                response = await client.request(method, f"{api.url}{path}?election_id=1", headers={"X-API-Key": given})
                expected = "no-cache" if "ETag" in response.headers else "no-store"
                assert response.headers.get("Cache-Control") == expected, (method, path, response.status_code)
