"""The base class of the objects that implement JSON-RPC methods."""

from node.monitoring.interfaces import NodePort
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks


class MethodGroup:
    """Related JSON-RPC methods. Subclasses mark each of them with the decorator `rpc`."""

    def __init__(self, node: NodePort, blocks: Blocks, limits: Limits) -> None:
        self._node = node
        self._chain = node.chain
        self._blocks = blocks
        self._limits = limits
