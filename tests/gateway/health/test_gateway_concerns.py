"""`/ready` names faults in a gateway's set-up, and stays 200."""

import hmac

import pytest

from chain.signing import SigningKey
from tests.support.gateway.network import SECRET, Network, key_for, until


async def test_a_gateway_that_is_not_voted_in_says_so(network: Network) -> None:
    outsider = SigningKey(bytes([77] * 32))
    async with network.gateway(key=outsider) as (gateway, api):
        await until(gateway.concerns.conditions, "it has read the list of gateways", 30)
        ready = await api.get("/ready")
    (concern,) = ready.json()["concerns"]
    assert ready.status_code == 200
    assert ready.json()["conditions"] == [{"code": "not-voted-in", "message": concern}]
    assert f"psephos gateways propose add 0x{outsider.address.hex()}" in concern


async def test_a_validator_that_is_not_listed_is_a_concern_and_one_that_is_down_is_none(network: Network) -> None:
    first, _, last = network.proxies
    last.alive = False
    async with network.gateway() as (gateway, api):
        await until(lambda: gateway.health.level() == 2, "two validators answer")
        assert (await api.get("/ready")).json()["concerns"] == []
        missing, last.address, last.alive = last.address, first.address, True  # two URLs of one validator
        await until(gateway.concerns.conditions, "all URLs have answered", 30)
        ready = await api.get("/ready")
    unknown, twice = ready.json()["concerns"]
    assert (ready.status_code, missing in unknown, first.address in unknown) == (200, True, False)
    assert f"validator-1 and validator-3 claim the same address, {first.address}" in twice


@pytest.mark.parametrize("has_key", [True, False])
async def test_a_gateway_behind_a_proxy_says_that_it_has_no_keys(network: Network, has_key: bool) -> None:
    keys = [key_for("vote")[1]] * has_key
    async with network.gateway(trusted_proxies=["127.0.0.1"], allow_anonymous=True, api_keys=keys) as (_, api):
        ready = await api.get("/ready")
    assert ready.status_code == 200
    assert ("no-api-keys" in [condition["code"] for condition in ready.json()["conditions"]]) != has_key


async def test_fingerprints_are_those_that_the_reference_describes(network: Network) -> None:
    """Gateways of different releases compare them, so they must never change."""
    async with network.gateway() as (gateway, api):
        told = (await api.get("/health")).json()
    digest = hmac.digest(SECRET, b"psephos:secret-fingerprint:1" + gateway.domain.genesis_hash, "sha256")
    assert told["fingerprints"] == {"master.secret": digest[:8].hex()}, "no callback secret is in use"
