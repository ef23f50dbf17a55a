"""Tells an operator about the node.

`metrics` are for Prometheus, `warnings` for the log and /ready, and `trace` keeps what consensus did at the last
heights. `log_names` names the validators in the log. `interfaces` is the running node as metrics and JSON-RPC see it.
"""
