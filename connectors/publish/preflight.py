"""Tests each endpoint with the queries that a publisher needs, without sending a transaction."""

from collections.abc import AsyncIterator
from typing import Any, NamedTuple

from connectors.publish.config import PublishConfig
from connectors.publish.endpoints import Endpoints, NoMajority, host_of
from connectors.publish.evidence import BadEvidence
from connectors.publish.fees import GWEI
from connectors.publish.publisher import read_market, read_publication
from connectors.publish.state import FinalTransaction
from light.checking.publication import BlockName
from light.following.rpc_client import RpcFailure, ValidatorRefusal, hex_int
from serving.text.plural import counted

YEAR_S = 365 * 86_400


class Finding(NamedTuple):
    """The result of one test: whether it passed, and a human-readable description."""

    passed: bool
    description: str


async def check_endpoints(config: PublishConfig, account: str) -> AsyncIterator[Finding]:
    """Test each endpoint, and yield the findings one by one. `account` is 0x-hex."""
    endpoints = Endpoints(config.endpoints)
    try:
        for url in endpoints.urls:
            try:
                async for finding in _check_endpoint(config, endpoints, url):
                    yield finding._replace(description=f"{host_of(url)}: {finding.description}")
            except (RpcFailure, ValidatorRefusal, KeyError, TypeError) as error:
                yield Finding(False, f"{host_of(url)}: {str(error) or type(error).__name__}")
        yield await _check_account(config, endpoints, account)
    except NoMajority as error:
        yield Finding(False, str(error))
    finally:
        await endpoints.close()


async def _check_endpoint(config: PublishConfig, endpoints: Endpoints, url: str) -> AsyncIterator[Finding]:
    chain_id = hex_int(await endpoints.ask(url, "eth_chainId"))
    yield Finding(chain_id == config.chain_id, f"is on chain {chain_id}; the configuration names {config.chain_id}")
    head = hex_int(await endpoints.ask(url, "eth_blockNumber"))
    if config.confirmations is None:
        try:
            final: dict[str, Any] = await endpoints.ask(url, "eth_getBlockByNumber", "finalized", False)
        except ValidatorRefusal as error:
            yield Finding(False, f"refuses the `finalized` tag ({error}): if it lacks the tag, set `confirmations`")
            return
        behind = head - hex_int(final["number"])
        yield Finding(True, f"its last block is {head}, and its last final block is {counted(behind, 'block')} older")
    else:
        final = await endpoints.ask(url, "eth_getBlockByNumber", hex(max(head - config.confirmations, 0)), False)
    if not final["transactions"]:
        yield Finding(True, "its last final block is empty, so offline proofs were not tested: repeat the test later")
        return
    wanted = FinalTransaction(final["transactions"][0], 0, final["hash"], 0)
    try:
        await read_publication(endpoints, url, config.chain_id, wanted)
    except BadEvidence as error:
        yield Finding(False, f"block {hex_int(final['number'])} cannot be proven offline: {error}")
    else:
        yield Finding(True, f"a transaction in block {hex_int(final['number'])} can be proven offline")


async def _check_account(config: PublishConfig, endpoints: Endpoints, account: str) -> Finding:
    """Check that the account can pay for a publication now, and estimate the yearly cost. Raises NoMajority."""
    calldata = BlockName(1, bytes(32), 1, b"\xff" * 32).encoded()
    call = {"from": account, "to": account, "data": "0x" + calldata.hex()}
    balance = await endpoints.number("eth_getBalance", account, "latest")
    price = (await read_market(config, endpoints)).total
    cost = price * await endpoints.number("eth_estimateGas", call)
    a_year = cost * YEAR_S / config.interval_s / 10**18
    description = f"{account} has {balance / 10**18:.6f} coins; at {price / GWEI:.3g} gwei a publication costs"
    yearly = f"or {a_year:.4g} a year if one is sent every {config.interval_s:g} s"
    return Finding(balance > cost, f"{description} {cost / 10**18:.8f}, {yearly}")
