"""The JSON-RPC methods, in files named after their namespaces. `common/` has what they are built from.

Begin with `eth_state`, as an example of a group of methods. `node.rpc.api` lists all groups.
"""
