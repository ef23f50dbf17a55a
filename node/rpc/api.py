"""Collects the JSON-RPC methods of one node."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from node.monitoring.interfaces import NodePort
from node.rpc.definitions import JsonType, Method, Param, methods_of, registry, rpc
from node.rpc.jsonrpc import METHOD_NOT_FOUND, RpcError
from node.rpc.limits import Limits
from node.rpc.methods.admin_net_txpool_web3 import AdminMethods, MempoolMethods, NodeMethods
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.dev_accounts import DevAccounts
from node.rpc.methods.common.results import STRING, map_of
from node.rpc.methods.debug import TraceMethods
from node.rpc.methods.eth_blocks import BlockMethods, RawMethods
from node.rpc.methods.eth_logs import LogMethods
from node.rpc.methods.eth_signing import SigningMethods, TransactionMethods
from node.rpc.methods.eth_state import StateMethods
from node.rpc.methods.eth_subscribe import Subscriptions
from node.rpc.methods.poa import PoaMethods
from node.rpc.methods.poa_history import HistoryMethods
from node.rpc.methods.poa_logs import ProofMethods
from node.rpc.methods.qbft import QbftMethods

OPERATORS_GROUPS = ("admin", "debug", "txpool")  # methods with these prefixes are only for operators
EXPLORERS_METHODS = ("admin_nodeInfo", "admin_peers", "txpool_status")  # explorers call these without a token
SIGNERS_GROUP = "personal"
_METHOD_CLASSES = (  # SigningMethods and Subscriptions are created separately
    NodeMethods,
    BlockMethods,
    RawMethods,
    StateMethods,
    TraceMethods,
    TransactionMethods,
    LogMethods,
    PoaMethods,
    HistoryMethods,
    ProofMethods,
    QbftMethods,
    MempoolMethods,
    AdminMethods,
)


class Api:
    """The JSON-RPC methods of one node.

    The public listener serves the methods in `methods`. The operators' listener serves `operators`, the full set.

    Args:
        accounts: keys with which the node signs for its callers; empty outside of development networks.
        is_development: whether the public listener also serves the `debug_trace` methods and EXPLORERS_METHODS.
    """

    def __init__(self, node: NodePort, limits: Limits, accounts: DevAccounts, *, is_development: bool = False) -> None:
        self._node = node
        self._limits = limits
        self.blocks = Blocks(node.chain, limits, self._is_contended)
        groups = [make(node, self.blocks, limits) for make in _METHOD_CLASSES]
        signing = SigningMethods(node, accounts, StateMethods(node, self.blocks, limits))
        found = registry([*groups, signing])
        for name, method in methods_of(self.subscriptions()).items():
            found[name] = replace(method, handler=_refuse_subscription)
        if not accounts:
            found = {name: method for name, method in found.items() if group_of(name) != SIGNERS_GROUP}
        public = {name: method for name, method in found.items() if group_of(name) not in OPERATORS_GROUPS}
        if is_development:
            public |= {name: found[name] for name in EXPLORERS_METHODS}
            public |= {name: method for name, method in found.items() if name.startswith("debug_trace")}
        self.methods: dict[str, Method] = public | methods_of(MethodList(public, node.client_version))
        self.operators: dict[str, Method] = found | methods_of(MethodList(found, node.client_version))

    def _is_contended(self) -> bool:
        """Whether readers compete with the chain's progress. After a block that changed state, more work is likely."""
        node = self._node
        return node.has_work() or node.chain.idle_blocks == 0 or node.syncing() is not None

    def subscriptions(self) -> Subscriptions:
        """Create the subscriptions object of a new connection."""
        return Subscriptions(self._node, self.blocks, self._limits)


def _refuse_subscription(*_arguments: Any) -> None:
    raise RpcError(METHOD_NOT_FOUND, "notifications not supported: connect by WebSocket to subscribe")


OPENRPC_VERSION = "1.3.2"
OPENRPC = JsonType({"type": "object", "required": ["openrpc", "info", "methods"], "title": "OpenRPC document"})


def group_of(name: str) -> str:
    """The group in a method's name: `eth` for `eth_call`, `rpc` for `rpc.discover`."""
    return name.partition("_")[0].partition(".")[0]


def _content(param: Param) -> dict[str, Any]:
    """OpenRPC's content descriptor, which describes a parameter or a result."""
    content = {"name": param.name, "required": param.required, "schema": param.kind.schema}
    return content | ({"description": param.description} if param.description else {})


def openrpc_document(methods: Mapping[str, Method], version: str) -> dict[str, Any]:
    """The document that describes `methods` (spec.open-rpc.org)."""
    return {
        "openrpc": OPENRPC_VERSION,
        "info": {"title": "Psephos JSON-RPC", "version": version},
        "methods": [
            {
                "name": method.name,
                "summary": method.summary,
                "description": method.description or method.summary,
                "tags": [{"name": group_of(method.name)}],
                "paramStructure": "either",
                "params": [_content(param) for param in method.params],
                "result": _content(Param("result", method.result, "")),
            }
            for _, method in sorted(methods.items())
        ],
    }


class MethodList:
    """Lists the methods that can be called."""

    def __init__(self, methods: Mapping[str, Method], version: str) -> None:
        self._methods = {**methods, **methods_of(self)}
        self._version = version

    @rpc("rpc.discover", result=OPENRPC)
    def discover(self) -> dict[str, Any]:
        """The OpenRPC document of this node: every method, its parameters and its result, with JSON schemas."""
        return openrpc_document(self._methods, self._version)

    @rpc("rpc_modules", result=map_of(STRING))
    def modules(self) -> dict[str, str]:
        """The method namespaces that this listener serves, with their versions."""
        return dict.fromkeys(sorted({group_of(name) for name in self._methods}), "1.0")
