"""Names our equivalent of another client's consensus or tracing method that does not exist here."""

_GROUPS = ("qbft", "ibft", "istanbul", "clique")
_VOTE = "votes are transactions here: run `psephos validators propose`"
_DISCARD = "a vote of `psephos validators propose` cannot be withdrawn, but its proposal expires after seven days"
# The groups use the same names for the same things, so the keys are names without their group.
_ADVICE = {
    "getValidators": "use qbft_getValidatorsByBlockNumber",
    "getValidatorsByBlockNumber": "use qbft_getValidatorsByBlockNumber",
    "getSigners": "use qbft_getValidatorsByBlockNumber",
    "getValidatorsAtHash": "use qbft_getValidatorsByBlockHash",
    "getValidatorsByBlockHash": "use qbft_getValidatorsByBlockHash",
    "getSignersAtHash": "use qbft_getValidatorsByBlockHash",
    "getSnapshot": "use poa_getValidators",
    "getSnapshotAtHash": "use poa_getValidators",
    "getSigner": "use the field `miner` of eth_getBlockByNumber",
    "getSignersFromBlock": "use poa_getCertificate",
    "getSignersFromBlockByHash": "use poa_getCertificate",
    "getSignerMetrics": "use qbft_getSignerMetrics",
    "status": "use poa_getStatistics",
    "nodeAddress": "use poa_status",
    "isValidator": "use poa_status",
    "getRequestTimeoutSeconds": "timeouts adapt here: poa_consensus shows the current deadline",
    "candidates": "use qbft_getPendingVotes",
    "proposals": "use qbft_getPendingVotes",
    "getPendingVotes": "use qbft_getPendingVotes",
    "propose": _VOTE,
    "proposeValidatorVote": _VOTE,
    "discard": _DISCARD,
    "discardValidatorVote": _DISCARD,
}
_TRACING = {  # the `trace_` methods of OpenEthereum, Erigon and Besu
    "block": "debug_traceBlockByNumber",
    "filter": "debug_traceBlockByNumber",
    "replayBlockTransactions": "debug_traceBlockByNumber",
    "get": "debug_traceTransaction",
    "transaction": "debug_traceTransaction",
    "replayTransaction": "debug_traceTransaction",
    "call": "debug_traceCall",
    "callMany": "debug_traceCall",
    "rawTransaction": "debug_traceCall",
}


def advice_for(method: str) -> str | None:
    """Say what to use instead of a missing method. Returns None if we have nothing like it."""
    group, _, name = method.partition("_")
    if group == "trace" and name in _TRACING:
        return f"use {_TRACING[name]} with the tracer callTracer"
    if group not in _GROUPS:
        return None
    return _ADVICE.get(name, "see poa_getValidators, poa_consensus and the other poa_ methods in rpc.discover")
