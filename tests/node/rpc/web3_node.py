"""A node for web3.py's module tests. It runs in a thread, and makes a block once transactions stop arriving."""

import asyncio
import contextlib
import threading
from collections.abc import Sequence
from typing import Any

from web3 import Web3
from web3._utils.contract_sources.contract_data.emitter_contract import EMITTER_CONTRACT_DATA
from web3._utils.contract_sources.contract_data.math_contract import MATH_CONTRACT_DATA
from web3._utils.contract_sources.contract_data.offchain_lookup import OFFCHAIN_LOOKUP_DATA
from web3._utils.contract_sources.contract_data.panic_errors_contract import PANIC_ERRORS_CONTRACT_DATA
from web3._utils.contract_sources.contract_data.revert_contract import REVERT_CONTRACT_DATA
from web3._utils.contract_sources.contract_data.storage_contract import STORAGE_CONTRACT_DATA

from chain.errors import InvalidTransaction
from chain.evm.calls import created_address
from chain.evm.settings import EvmSettings
from node.rpc.server import RpcServer
from tests.support.node.lone_node import ALICE, LoneNode

CHAIN_ID = 131277322940537  # the chain id that the module tests expect
STARTED_WITHIN_S = 30
CONTRACTS: dict[str, Any] = {  # name of the tests' fixture → bytecode and ABI
    "math_contract": MATH_CONTRACT_DATA,
    "emitter_contract": EMITTER_CONTRACT_DATA,
    "storage_contract": STORAGE_CONTRACT_DATA,
    "revert_contract": REVERT_CONTRACT_DATA,
    "panic_errors_contract": PANIC_ERRORS_CONTRACT_DATA,
    "offchain_lookup_contract": OFFCHAIN_LOOKUP_DATA,
}
LOG_DOUBLE_WITH_INDEX = 9  # index of the event in the emitter contract


class QuietNode(LoneNode):
    """Makes a block `quiet_s` seconds after the last submission. The delay lets clients replace transactions."""

    client_version = "psephos/test/python"

    def __init__(self, quiet_s: float) -> None:
        super().__init__(CHAIN_ID, EvmSettings())
        self._quiet_s = quiet_s
        self._timer: asyncio.TimerHandle | None = None

    async def submit(self, transactions: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        outcomes = await super().submit(transactions)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(self._quiet_s, self.mine)
        return outcomes

    def prepare(self) -> dict[str, Any]:
        """Make the blocks and contracts that the module tests need. Return them in a dict keyed by fixture name."""
        empty = self.include().block
        # The module tests expect that the proposer of block 0 has received ether, and that transactions pay fees.
        genesis_miner = self.chain.header(0).miner  # type: ignore[union-attr]
        fees: dict[str, Any] = {"max_fee_per_gas": 2, "max_priority_fee_per_gas": 1}
        transfer = self.sign(ALICE, genesis_miner, value=1, **fees)
        with_transaction = self.include(transfer).block
        creations = {
            name: self.sign(ALICE, b"", bytes.fromhex(contract["bytecode"][2:])) for name, contract in CONTRACTS.items()
        }
        for creation in creations.values():
            self.include(creation)
        addresses = {
            name: Web3.to_checksum_address(created_address(ALICE.address, one.nonce)) for name, one in creations.items()
        }
        emitter = Web3().eth.contract(addresses["emitter_contract"], abi=EMITTER_CONTRACT_DATA["abi"])
        call = emitter.encode_abi("logDouble", [LOG_DOUBLE_WITH_INDEX, 12_345, 54_321])
        emission = self.sign(ALICE, bytes.fromhex(emitter.address[2:]), bytes.fromhex(call[2:]))
        with_log = self.include(emission).block
        for _ in range(6):
            self.include()
        return {
            "empty_block": empty.number,
            "block_with_txn": with_transaction.number,
            "mined_txn_hash": "0x" + transfer.hash.hex(),
            "block_with_txn_with_log": with_log.number,
            "txn_hash_with_log": "0x" + emission.hash.hex(),
            "math_contract_deploy_txn_hash": "0x" + creations["math_contract"].hash.hex(),
            "addresses": addresses,
        }


class ThreadedNode:
    """A node and its server in a thread with its own event loop, for blocking clients."""

    def __init__(self, quiet_s: float) -> None:
        self._quiet_s = quiet_s
        self._started = threading.Event()
        self._stop: asyncio.Event | None = None
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), name="node")
        self._loop: asyncio.AbstractEventLoop | None = None
        self.port = 0
        self.prepared: dict[str, Any] = {}

    def start(self) -> None:
        """Start the thread, and wait until the server listens."""
        self._thread.start()
        assert self._started.wait(STARTED_WITHIN_S), "the node did not start"

    def stop(self) -> None:
        """Stop the server, and wait until the thread ends."""
        if self._loop is not None and self._stop is not None:
            with contextlib.suppress(RuntimeError):  # the event loop has ended already
                self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join(STARTED_WITHIN_S)

    async def _run(self) -> None:
        self._loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
        node = QuietNode(self._quiet_s)
        self.prepared = node.prepare()
        server = RpcServer(node, ("127.0.0.1", 0), dev_accounts=True)
        _, self.port = await server.start()
        self._started.set()
        ticks = asyncio.create_task(self._tick(node))
        await self._stop.wait()
        ticks.cancel()
        await server.stop()

    async def _tick(self, node: QuietNode) -> None:
        """Make blocks quickly, even empty ones, since subscribers wait for them."""
        while self._quiet_s < 1:
            await asyncio.sleep(self._quiet_s)
            node.mine()
