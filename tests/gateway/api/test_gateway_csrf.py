"""Even if a gateway has no API keys, foreign web pages cannot post to it, or read from it through DNS rebinding."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import orjson
import pytest

from gateway.config import ApiKeyConfig, load_config
from serving.settings import ConfigError
from tests.support.gateway.network import OPERATIONS, Caller, Network, key_for, openapi_checker

VOTE = {"voter_id": "ann", "election_id": 1, "choice": 0}
POSTS = [one.path for one in OPERATIONS if one.method == "POST"]
BODILESS = [one.path for one in OPERATIONS if one.method == "POST" and one.body is None]
FORMS = [
    "text/plain",
    "application/x-www-form-urlencoded",
    "multipart/form-data; boundary=x",
    "TEXT/PLAIN;a=b",
    "json",
    "",
]
OURS = ["application/json", "application/json; charset=utf-8", "Application/JSON"]


@pytest.fixture
async def api(network: Network) -> AsyncIterator[Caller]:
    async with network.gateway(hosts=("gateway.example",)) as (_, caller):
        yield caller


def fill_path(path: str) -> str:
    for name in ("election_id", "batch_id", "anchor_id"):
        path = path.replace(f"{{{name}}}", "1")
    return path


async def send(api: Caller, method: str, path: str, content: bytes | None, **headers: str) -> httpx.Response:
    """Send a request with these headers, and check the response against its schema."""
    shown = {name.replace("_", "-"): value for name, value in headers.items()}
    response = await api._client.request(method, api.url + path, content=content, headers=shown)
    openapi_checker().check(response)
    return response


def code(response: httpx.Response) -> tuple[int, Any]:
    assert response.headers["content-type"] == "application/problem+json", response.text
    return response.status_code, response.json()["code"]


@pytest.mark.slow
@pytest.mark.parametrize("path", POSTS)
async def test_form_content_types_are_refused(api: Caller, path: str) -> None:
    body = orjson.dumps(VOTE)
    for form in FORMS:
        for content in (body, b"", None):
            response = await send(api, "POST", fill_path(path), content, Content_Type=form)
            assert code(response) == (415, "not-json-type"), (form, content)
    bare = await send(api, "POST", fill_path(path), body)  # as from a script that posts a Blob without a type
    assert code(bare) == (415, "not-json-type")


async def chunks() -> AsyncIterator[bytes]:
    yield orjson.dumps(VOTE)


async def test_chunked_body_also_needs_the_json_content_type(api: Caller) -> None:
    response = await api._client.post(f"{api.url}/api/votes/submit", content=chunks())
    assert code(response) == (415, "not-json-type")


async def test_html_form_cannot_cast_a_vote(api: Caller) -> None:
    for form in FORMS:
        await send(api, "POST", "/api/votes/submit", orjson.dumps(VOTE), Content_Type=form, Prefer="wait=20")
    other = await api.vote("ann", 1, wait=20)
    assert other.status_code == 200, "ann has not voted before"


@pytest.mark.parametrize("type_", OURS)
async def test_json_content_type_is_accepted_in_every_spelling(api: Caller, type_: str) -> None:
    response = await send(api, "POST", "/api/votes/submit", orjson.dumps(VOTE), Content_Type=type_, Prefer="wait=20")
    assert response.status_code == 200, response.text


async def test_post_without_a_body_needs_no_content_type(api: Caller) -> None:
    assert sorted(BODILESS) == [
        "/api/admin/validators/refresh-status",
        "/api/elections/{election_id}/cancel",
        "/api/elections/{election_id}/close",
        "/v1/anchor/{anchor_id}/retry",
    ]
    for path in BODILESS:
        for more in ({}, {"Content_Type": "application/json"}):
            response = await send(api, "POST", fill_path(path), None, **more)
            assert response.status_code not in (403, 415), (path, response.text)


@pytest.mark.slow
@pytest.mark.parametrize(
    "page",
    [
        {"Origin": "https://evil.example"},
        {"Origin": "null"},
        {"Origin": "http://127.0.0.1"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "https://evil.example", "Sec-Fetch-Site": "cross-site"},
        {"Origin": "http://localhost:3000", "Sec-Fetch-Site": "same-site"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "elsewhere"},
    ],
)
async def test_posts_from_other_origins_are_refused(api: Caller, page: dict[str, str]) -> None:
    for path in POSTS:
        response = await send(api, "POST", fill_path(path), None, **page)
        assert code(response) == (403, "foreign-page"), path
    reading = await send(api, "GET", "/health", None, **page)
    assert reading.status_code == 200, "reading does no harm: the page is not shown the answer"
    assert not [name for name in reading.headers if name.startswith("access-control")]


@pytest.mark.parametrize("site", ["same-origin", "none", None])
async def test_posts_from_the_same_origin_are_accepted(api: Caller, site: str | None) -> None:
    own = {"Origin": api.url, "Content-Type": "application/json"}
    if site is not None:  # a browser behind a proxy that changes the Host header
        own |= {"Sec-Fetch-Site": site, "Origin": "https://votes.example"}
    response = await send(api, "POST", "/api/votes/submit", orjson.dumps(VOTE), Prefer="wait=20", **own)
    assert response.status_code == 200, response.text


@pytest.mark.slow
@pytest.mark.parametrize(
    "host", ["rebound.example:8000", "127.0.0.1.nip.io", "a.gateway.example", "localhost.evil.example"]
)
async def test_unlisted_host_name_is_refused(api: Caller, host: str) -> None:
    for path in (
        "/health",
        "/ready",
        "/docs",
        "/openapi.json",
        "/api/votes/results?election_id=1",
        "/log/anchors/head",
    ):
        response = await send(api, "GET", path, None, Host=host)
        assert code(response) == (403, "host-not-listed")
        assert "'hosts'" in response.json()["detail"]
    posted = await send(api, "POST", "/api/votes/submit", orjson.dumps(VOTE), Host=host, Content_Type=OURS[0])
    assert code(posted) == (403, "host-not-listed")


@pytest.mark.slow
@pytest.mark.parametrize(
    "host", ["gateway.example", "Gateway.Example.:80", "blockchain-service:8003", "localhost", "[::1]:1"]
)
async def test_known_names_and_addresses_are_answered(api: Caller, host: str) -> None:
    for path in ("/health", "/ready", "/docs", "/api/elections"):
        assert (await send(api, "GET", path, None, Host=host)).status_code == 200


async def test_request_with_an_api_key_skips_host_and_origin_checks(network: Network) -> None:
    """A foreign web page cannot know the API key, so requests with the key may come from any host name and origin."""
    key, entry = key_for("vote")
    async with network.gateway(api_keys=(ApiKeyConfig(**entry),)) as (_, api):
        proxied = {"Host": "votes.example", "Origin": "https://votes.example", "Sec-Fetch-Site": "cross-site"}
        body = orjson.dumps(VOTE)
        bare = await send(api, "POST", "/api/votes/submit", body, Content_Type=OURS[0], **proxied)
        assert code(bare) == (401, "no-api-key")
        with_key = proxied | {"Authorization": f"Bearer {key}", "Prefer": "wait=20"}
        assert code(await send(api, "POST", "/api/votes/submit", body, **with_key)) == (415, "not-json-type")
        response = await send(api, "POST", "/api/votes/submit", body, Content_Type=OURS[0], **with_key)
        assert response.status_code == 200, response.text


def test_listed_host_with_a_port_is_a_configuration_error(tmp_path: Path) -> None:
    path = tmp_path / "gateway.toml"
    path.write_text('hosts = ["https://votes.example"]\n[[validators]]\nname = "v"\nrpc_url = "http://v:1"\n')
    with pytest.raises(ConfigError, match=r"hosts\.0.*a host name without a port"):
        load_config(path)
