"""A gateway's degradation level counts only validators that take part in consensus, not every reachable one."""

import asyncio
from typing import Any, cast

import pytest

from light.following import pool as validators
from light.following.pool import Pool, ValidatorNode, ValidatorStatus
from light.following.rpc_client import RpcClient
from tests.support.gateway.network import Network, until
from tests.support.gateway.records import DOMAIN

MEMBERS = [bytes([number] * 20) for number in range(1, 5)]


class Rpc:
    """Validators by URL: their addresses, heights and peers."""

    def __init__(self) -> None:
        self.told = {
            str(number): {"address": member, "height": 100, "peers": [one for one in MEMBERS if one != member]}
            for number, member in enumerate(MEMBERS)
        }

    async def call(self, url: str, *_: object) -> dict[str, Any]:
        told = cast(dict[str, Any], self.told[url])
        return {
            "genesisHash": "0x" + DOMAIN.genesis_hash.hex(),
            "address": "0x" + told["address"].hex(),
            "height": hex(told["height"]),
            "peers": [{"address": "0x" + peer.hex()} for peer in told["peers"]],
        }


async def pool_of(rpc: Rpc, monkeypatch: pytest.MonkeyPatch) -> Pool:
    """Return a pool of the validators in `rpc`, set up as if block 100 had been verified long ago."""
    monkeypatch.setattr(validators, "LAG_S_MAX", 0)
    nodes = [ValidatorNode(f"validator-{url}", url, "") for url in rpc.told]
    pool = Pool(nodes, cast(RpcClient, cast(Any, rpc)), DOMAIN, timeout_s=1, probe_interval_s=1)
    pool.note_head(100, MEMBERS)
    await pool.probe_all()
    assert (pool.level(), pool.taking_part()) == (1, 4)
    return pool


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ({"peers": []}, "reaches 1 of 4 validators, but a quorum is 3"),
        ({"peers": [b"\x99" * 20, b"\x98" * 20, MEMBERS[1]]}, "reaches 2 of 4 validators, but a quorum is 3"),
        ({"height": 99}, "is behind: at height 99, expected at least 100"),
    ],
)
async def test_isolated_or_lagging_validator_does_not_count_as_active(
    monkeypatch: pytest.MonkeyPatch, change: dict[str, object], says: str
) -> None:
    rpc = Rpc()
    pool = await pool_of(rpc, monkeypatch)
    sound = dict(rpc.told["0"])
    rpc.told["0"] |= change
    await pool.probe_all()
    first = pool.validators[0]
    assert (pool.level(), pool.taking_part()) == (2, 3)
    assert (first.status, first.last_error) == (ValidatorStatus.DEGRADED, says)
    assert pool.ordered()[-1] is first
    rpc.told["1"] |= change | {"address": MEMBERS[1]}
    await pool.probe_all()
    assert pool.level() == 3
    rpc.told["0"], rpc.told["1"] = sound, sound | {"address": MEMBERS[1]}
    await pool.probe_all()
    assert (pool.level(), first.last_error) == (1, None)


async def test_an_observer_and_one_address_named_twice_make_no_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    rpc = Rpc()
    pool = await pool_of(rpc, monkeypatch)
    rpc.told["3"]["address"] = b"\x99" * 20
    await pool.probe_all()
    assert (pool.level(), pool.taking_part()) == (1, 3), "an observer is not missing either"
    for url in ("0", "1", "2"):
        rpc.told[url]["address"] = MEMBERS[0]
    await pool.probe_all()
    assert (pool.level(), pool.taking_part()) == (3, 1)


@pytest.mark.slow
async def test_a_validator_that_is_cut_off_delays_no_vote(network: Network) -> None:
    """The gateway stops following a validator that is cut off, and follows the others."""
    async with network.gateway() as (gateway, api):
        assert (await api.vote("first", wait=20)).status_code == 200
        for proxy in network.proxies:
            left_at = network.node.chain.head.number

            def cut_off(method: str, result: Any, height: int = left_at) -> Any:
                if method == "poa_status":
                    return result | {"peers": [], "height": hex(height)}
                return [] if method == "poa_getBlocks" else result

            proxy.tamper = cut_off
            await until(lambda: gateway.health.level() == 2, "it does not count", 20)
            assert (await api.get("/ready", max_level=1)).status_code == 503
            assert (await api.get("/ready")).json()["validators"] == 2
            began_s = asyncio.get_running_loop().time()
            for number in range(5):
                assert (await api.vote(f"{proxy.address}-{number}", wait=20)).status_code == 200
            assert asyncio.get_running_loop().time() - began_s < 5 * 2
            proxy.tamper = None
            await until(lambda: gateway.health.level() == 1, "it counts again", 20)
