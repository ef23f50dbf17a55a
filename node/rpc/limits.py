"""The resource limits of the JSON-RPC server. When a caller exceeds a limit, the error message states the limit."""

from dataclasses import dataclass, fields
from typing import Annotated

from chain.calls import CODE_GAS_MAX
from node.rpc.jsonrpc import VALUES_MAX


@dataclass(frozen=True, slots=True)
class Limits:
    """The settings of the `[rpc.limits]` table. The defaults are safe for a publicly reachable node."""

    body_bytes_max: Annotated[int, "Maximum size of an HTTP body or WebSocket message."] = 16 << 20
    requests_bytes_max: Annotated[int, "Total size of pending requests and unread responses: half each."] = 128 << 20
    working_bytes_max: Annotated[int, "Total memory of calls in progress. Above it, the largest are shed."] = 128 << 20
    sender_timeout_s: Annotated[float, "Time limit for headers, and idle timeout of a body or a response."] = 9.0
    idle_timeout_s: Annotated[float, "How long an idle connection is kept open."] = 75.0
    connections_max: Annotated[int, "Maximum number of open connections per listener."] = 1_024
    connections_per_address_max: Annotated[int, "Maximum number of open connections per IP address."] = 512
    json_depth_max: Annotated[int, "How deeply a message may nest arrays and objects; 200 at most."] = 64
    json_values_max: Annotated[int, "Maximum number of JSON values in a message, counted before parsing."] = VALUES_MAX
    batch_items_max: Annotated[int, "Maximum number of requests in a batch."] = 2_000
    call_timeout_s: Annotated[float, "Time limit of a call or a whole batch; keep it above poll_wait_ms_max."] = 45.0
    code_timeout_s: Annotated[float, "Time limit for running EVM code in one call."] = 5.0
    code_gas_max: Annotated[int, "Maximum gas for EVM code in one eth_call or debug_traceCall."] = CODE_GAS_MAX
    reading_share: Annotated[float, "Share of a CPU core for long reads on a busy chain, after a 1 s burst."] = 0.2
    strangers_share: Annotated[float, "Share of a CPU core for all calls but gateways', while records wait."] = 0.1
    response_bytes_max: Annotated[int, "Maximum size of a response. A batch counts as one response."] = 64 << 20
    log_blocks_max: Annotated[int, "Blocks that eth_getLogs searches; with `address`, only those with its logs."] = (
        100_000
    )
    logs_max: Annotated[int, "Maximum number of event logs that eth_getLogs returns."] = 20_000
    filters_max: Annotated[int, "Maximum number of installed filters."] = 1_000
    filter_terms_max: Annotated[int, "Addresses and topics of all filters and subscriptions, beyond 8 each."] = 100_000
    filter_idle_s: Annotated[float, "A filter that is not polled for this long is deleted."] = 300.0
    filter_hashes_max: Annotated[int, "Maximum number of block hashes that one filter poll returns."] = 20_000
    fee_history_blocks_max: Annotated[int, "Maximum number of blocks that eth_feeHistory returns."] = 1_024
    poll_blocks_max: Annotated[int, "Maximum number of blocks that poa_getBlocks returns."] = 64
    poll_bytes_max: Annotated[int, "Size limit of a poa_getBlocks result. A single block may exceed it."] = 8 << 20
    poll_wait_ms_max: Annotated[int, "Maximum time that poa_getBlocks waits for a new block."] = 30_000
    polls_waiting_max: Annotated[int, "How many poa_getBlocks calls may wait. Further calls return at once."] = 256
    statistics_blocks_max: Annotated[int, "Widest block range of poa_getStatistics and poa_getEvidence."] = 10_000
    cached_blocks_max: Annotated[int, "Maximum number of blocks in the cache for readers."] = 64
    cached_bytes_max: Annotated[int, "Maximum memory of these blocks, with what has been decoded of them."] = 32 << 20
    websockets_max: Annotated[int, "Maximum number of open WebSocket connections."] = 256
    subscriptions_max: Annotated[int, "Maximum number of subscriptions per connection."] = 64
    calls_at_once_max: Annotated[int, "Maximum number of concurrent calls per WebSocket. Further calls wait."] = 8
    send_timeout_s: Annotated[float, "A connection is closed if its client reads nothing for this long."] = 10.0
    subscription_lag_blocks_max: Annotated[int, "A subscriber further behind the head than this is dropped."] = 1_024
    subscription_waiting_max: Annotated[int, "Limit on the transactions queued for one subscriber."] = 20_000

    def __post_init__(self) -> None:
        """Raise ValueError if a limit is zero or negative."""
        for field in fields(self):
            if getattr(self, field.name) <= 0:
                raise ValueError(f"{field.name}: expected more than 0, not {getattr(self, field.name)}")
