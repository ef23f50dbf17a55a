"""web3.py's own reusable module tests against a node: HTTP and WebSocket, blocking and asynchronous.

Every excluded test is listed below with its reason.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest
from web3 import AsyncWeb3, Web3
from web3._utils.module_testing.eth_module import AsyncEthModuleTest, EthModuleTest
from web3._utils.module_testing.net_module import AsyncNetModuleTest, NetModuleTest
from web3._utils.module_testing.persistent_connection_provider import PersistentConnectionProviderTest
from web3._utils.module_testing.utils import RequestMocker
from web3._utils.module_testing.web3_module import AsyncWeb3ModuleTest, Web3ModuleTest

from tests.node.rpc.web3_node import CONTRACTS, ThreadedNode
from tests.support.node.lone_node import DEV_KEYS

pytestmark = [
    pytest.mark.filterwarnings("ignore::UserWarning"),  # web3.py's own tests trigger these warnings
    pytest.mark.filterwarnings("ignore::DeprecationWarning"),
]

METHOD = "calls a method that these nodes do not have"
TYPE_4 = "delegates an account, which is refused here"
LONDON = "expects a header with 'withdrawalsRoot' (Shanghai); headers here are London's sixteen fields"
EVENTS = "expects no event in the newest block, where other tests leave some"
FREE = "expects a suggested price above 0; it is 0 here, since the base fee stays 0"
ENS = "web3.py 8.0 resolves names with a normaliser that fails on idna 3.20, before it sends anything"
TYPED = "web3.py 8.0 (web3._utils.abi, async_map_if_collection) fails on any mapping, before it sends anything"
MADE_UP = "gives web3.py a made-up notification, and fails if that of a real block comes first"
# The test cancels a call after 10 ms. Over WebSocket, that passes through nested `asyncio.wait_for`s of web3.py, which
# on Python 3.11 lose a cancellation that coincides with the response. No node can make that test reliable.
FLAKY = "web3.py itself marks it as flaky (`xfail`), so it could never fail; its blocking variant runs"
OTHER_CLASS = "expects eth-tester's class of exception; the same refusal is tested in test_rpc_signing.py"

# Maps each excluded test to the reason. Names omit the prefix `test_` or `test_async_`, so they match both variants.
EXCLUDED = {
    **dict.fromkeys(("eth_create_access_list", "eth_simulate_v1"), METHOD),
    "sign_authorization_send_raw_and_send_set_code_transactions": TYPE_4,
    **dict.fromkeys(
        (
            "asyncio_gather_for_multiple_requests_matches_the_responses",
            "eth_subscribe_creates_and_handles_new_heads_subscription_type",
            "eth_subscribe_new_heads",
            "public_socket_api",
            "run_forever_starts_with_0_subs_and_runs_until_task_cancelled",
            "subscription_manager_subscribes_to_many_subscriptions",
        ),
        LONDON,
    ),
    **dict.fromkeys(
        (
            "eth_get_balance_with_ens_name",
            "eth_get_code_ens_address",
            "eth_get_storage_at_ens_name",
            "eth_get_transaction_count_ens_name",
            "eth_sign_ens_names",
            "eth_sign_transaction_ens_names",
            "solidity_keccak_ens",
        ),
        ENS,
    ),
    "eth_gas_price": FREE,
    "extradata_poa_middleware_on_eth_subscription": MADE_UP,
    "eth_new_filter": EVENTS,
    "invalid_eth_sign_typed_data": OTHER_CLASS,
}
EXCLUDED_ASYNC = {"eth_sign_typed_data": TYPED, "eth_wait_for_transaction_receipt_unmined": FLAKY}
BASES = (
    *(EthModuleTest, NetModuleTest, Web3ModuleTest, AsyncEthModuleTest, AsyncNetModuleTest, AsyncWeb3ModuleTest),
    PersistentConnectionProviderTest,
)


def short(name: str) -> str:
    return name.removeprefix("test_").removeprefix("async_")


def runs(base: type) -> dict[str, Any]:
    """Return class attributes that disable the excluded tests by setting them to None."""
    excluded = EXCLUDED | EXCLUDED_ASYNC if base is AsyncEthModuleTest else EXCLUDED
    return {name: None for name in dir(base) if name.startswith("test_") and short(name) in excluded}


def test_what_is_excluded_exists() -> None:
    """Every name that is excluded still exists in web3.py."""
    known = {short(name) for base in BASES for name in dir(base) if name.startswith("test_")}
    assert EXCLUDED.keys() | EXCLUDED_ASYNC.keys() <= known


def checksummed(index: int) -> str:
    return Web3.to_checksum_address(DEV_KEYS[index].address)


@pytest.fixture(scope="module", params=[2.0])
def threaded(request: pytest.FixtureRequest) -> Iterator[ThreadedNode]:
    node = ThreadedNode(quiet_s=request.param)
    node.start()
    yield node
    node.stop()


@pytest.fixture(scope="module")
def w3(threaded: ThreadedNode) -> Iterator[Web3]:
    provider = Web3.HTTPProvider(f"http://127.0.0.1:{threaded.port}")
    yield Web3(provider)
    for _, session in provider._request_session_manager.session_cache.items():  # noqa: PERF102 - it is no dict
        session.close()


def contract_fixture(name: str, connection: str) -> Any:
    """A contract that the module tests use; `connection` is the fixture through which it is called."""

    @pytest.fixture
    def fixture(_self: object, request: pytest.FixtureRequest, threaded: ThreadedNode) -> Any:
        w3 = request.getfixturevalue(connection)
        return w3.eth.contract(address=threaded.prepared["addresses"][name], abi=CONTRACTS[name]["abi"])

    return fixture


class Fixtures:
    """Accounts, blocks and contracts under the names that the module tests ask for."""

    @pytest.fixture
    def request_mocker(self) -> type[RequestMocker]:
        return RequestMocker

    @pytest.fixture(name="skip_if_testrpc")
    def _skip_if_testrpc(self) -> Callable[[Any], None]:
        return lambda _w3: None

    @pytest.fixture(name="async_skip_if_testrpc")
    def _async_skip_if_testrpc(self) -> Callable[[Any], None]:
        return lambda _w3: None

    @pytest.fixture
    def keyfile_account_address(self) -> str:
        return checksummed(1)

    @pytest.fixture
    def async_keyfile_account_address(self) -> str:
        return checksummed(1)

    @pytest.fixture
    def keyfile_account_address_dual_type(self) -> str:
        return checksummed(2)

    @pytest.fixture
    def async_keyfile_account_address_dual_type(self) -> str:
        return checksummed(2)

    @pytest.fixture
    def keyfile_account_pkey(self) -> str:
        return "0x" + DEV_KEYS[0].secret.hex()

    @pytest.fixture
    def mined_txn_hash(self, threaded: ThreadedNode) -> Any:
        return threaded.prepared["mined_txn_hash"]

    @pytest.fixture
    def txn_hash_with_log(self, threaded: ThreadedNode) -> Any:
        return threaded.prepared["txn_hash_with_log"]

    @pytest.fixture
    def math_contract_deploy_txn_hash(self, threaded: ThreadedNode) -> Any:
        return threaded.prepared["math_contract_deploy_txn_hash"]

    @pytest.fixture
    def math_contract_address(self, threaded: ThreadedNode) -> Any:
        return threaded.prepared["addresses"]["math_contract"]

    @pytest.fixture
    def emitter_contract_address(self, threaded: ThreadedNode) -> Any:
        return threaded.prepared["addresses"]["emitter_contract"]

    async_math_contract_address = math_contract_address
    async_emitter_contract_address = emitter_contract_address


class BlockingFixtures(Fixtures):
    @pytest.fixture
    def empty_block(self, w3: Web3, threaded: ThreadedNode) -> Any:
        return w3.eth.get_block(threaded.prepared["empty_block"])

    @pytest.fixture
    def block_with_txn(self, w3: Web3, threaded: ThreadedNode) -> Any:
        return w3.eth.get_block(threaded.prepared["block_with_txn"])

    @pytest.fixture
    def block_with_txn_with_log(self, w3: Web3, threaded: ThreadedNode) -> Any:
        return w3.eth.get_block(threaded.prepared["block_with_txn_with_log"])


class AsyncFixtures(Fixtures):
    @pytest.fixture
    async def async_empty_block(self, async_w3: Any, threaded: ThreadedNode) -> Any:
        return await async_w3.eth.get_block(threaded.prepared["empty_block"])

    @pytest.fixture
    async def async_block_with_txn(self, async_w3: Any, threaded: ThreadedNode) -> Any:
        return await async_w3.eth.get_block(threaded.prepared["block_with_txn"])

    @pytest.fixture
    async def async_block_with_txn_with_log(self, async_w3: Any, threaded: ThreadedNode) -> Any:
        return await async_w3.eth.get_block(threaded.prepared["block_with_txn_with_log"])


for _name in CONTRACTS:
    setattr(BlockingFixtures, _name, contract_fixture(_name, "w3"))
    setattr(AsyncFixtures, f"async_{_name}", contract_fixture(_name, "async_w3"))


class OverHttp:
    @pytest.fixture
    async def async_w3(self, threaded: ThreadedNode) -> AsyncIterator[Any]:
        w3 = AsyncWeb3(AsyncWeb3.AsyncHTTPProvider(f"http://127.0.0.1:{threaded.port}"))
        yield w3
        await w3.provider.disconnect()


class OverWebSocket:
    @pytest.fixture
    async def async_w3(self, threaded: ThreadedNode) -> AsyncIterator[Any]:
        w3 = await AsyncWeb3(AsyncWeb3.WebSocketProvider(f"ws://127.0.0.1:{threaded.port}"))
        yield w3
        await w3.provider.disconnect()


class Version:
    def _check_web3_client_version(self, client_version: str) -> None:
        assert client_version.startswith("psephos/")


def suite(*bases: type) -> Any:
    """Build a test class. The last base class provides the tests, minus the excluded ones; the others add fixtures."""
    return type("Suite", bases, runs(bases[-1]))


TestEth = suite(BlockingFixtures, EthModuleTest)
TestNet = suite(NetModuleTest)
TestWeb3 = suite(BlockingFixtures, Version, Web3ModuleTest)
TestAsyncEth = suite(AsyncFixtures, OverHttp, AsyncEthModuleTest)
TestAsyncNet = suite(OverHttp, AsyncNetModuleTest)
TestAsyncWeb3 = suite(AsyncFixtures, BlockingFixtures, OverHttp, Version, AsyncWeb3ModuleTest)
TestWebSocketEth = suite(AsyncFixtures, OverWebSocket, AsyncEthModuleTest)
TestWebSocketNet = suite(OverWebSocket, AsyncNetModuleTest)
TestWebSocketWeb3 = suite(AsyncFixtures, BlockingFixtures, OverWebSocket, Version, AsyncWeb3ModuleTest)
TestWebSocketSubscriptions = pytest.mark.parametrize("threaded", [0.1], indirect=True)(
    suite(AsyncFixtures, OverWebSocket, PersistentConnectionProviderTest)
)
