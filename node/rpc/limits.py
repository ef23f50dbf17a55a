"""Limits on what callers may ask of a node at once. An error for exceeding a limit names that limit."""

from dataclasses import dataclass, fields
from typing import Annotated


@dataclass(frozen=True, slots=True)
class Limits:
    """Bounds of JSON-RPC: the table `[rpc.limits]`. The defaults are safe for a node that strangers can reach."""

    body_bytes_max: Annotated[int, "Largest HTTP body and WebSocket message."] = 16 << 20
    requests_bytes_max: Annotated[int, "Most bytes of unanswered requests and unread answers at a time."] = 128 << 20
    sender_timeout_s: Annotated[float, "How long a request may take to arrive, and an answer to be read."] = 9.0
    idle_timeout_s: Annotated[float, "How long a connection is kept between two requests."] = 75.0
    connections_max: Annotated[int, "Most connections to one listener at a time."] = 1_024
    connections_per_address_max: Annotated[int, "Most connections from one IP address at a time."] = 512
    json_depth_max: Annotated[int, "How deeply a message may nest arrays and objects."] = 64
    batch_items_max: Annotated[int, "Most requests in a batch."] = 2_000
    call_timeout_s: Annotated[float, "Time limit of a call or a whole batch; keep it above poll_wait_ms_max."] = 45.0
    code_timeout_s: Annotated[float, "Time limit for running EVM code in one call."] = 5.0
    reading_share: Annotated[float, "Share of a core for long reads. A burst of up to 1 s is not throttled."] = 0.2
    response_bytes_max: Annotated[int, "Largest response, in bytes. A batch has one response."] = 64 << 20
    log_blocks_max: Annotated[int, "Widest block range of eth_getLogs."] = 100_000
    logs_max: Annotated[int, "Most event logs in one answer of eth_getLogs."] = 20_000
    filters_max: Annotated[int, "Most filters at a time."] = 1_000
    filter_idle_s: Annotated[float, "A filter that is not polled for this long is forgotten."] = 300.0
    filter_hashes_max: Annotated[int, "Most block hashes in one poll of a filter."] = 20_000
    fee_history_blocks_max: Annotated[int, "Most blocks in one eth_feeHistory."] = 1_024
    poll_blocks_max: Annotated[int, "Most blocks in one poa_getBlocks."] = 64
    poll_bytes_max: Annotated[int, "Most bytes of blocks in one poa_getBlocks; a single block may be larger."] = 8 << 20
    poll_wait_ms_max: Annotated[int, "Longest wait of one poa_getBlocks."] = 30_000
    polls_waiting_max: Annotated[int, "Most waiting poa_getBlocks calls at a time; further calls return at once."] = 256
    statistics_blocks_max: Annotated[int, "Widest block range of poa_getStatistics and poa_getEvidence."] = 10_000
    cached_blocks_max: Annotated[int, "How many decoded blocks are kept in memory at most."] = 64
    cached_bytes_max: Annotated[int, "How many bytes of decoded blocks are kept in memory at most."] = 32 << 20
    websockets_max: Annotated[int, "Most WebSocket connections at a time."] = 256
    subscriptions_max: Annotated[int, "Most subscriptions of one connection."] = 64
    calls_at_once_max: Annotated[int, "Most calls of one connection that run at a time; further calls wait unread."] = 8
    send_timeout_s: Annotated[float, "A connection is closed if its client reads nothing for this long."] = 10.0
    subscription_lag_blocks_max: Annotated[int, "A subscriber further behind the head than this is dropped."] = 1_024
    subscription_waiting_max: Annotated[int, "Limit on the transactions queued for one subscriber."] = 20_000

    def __post_init__(self) -> None:
        """Raise ValueError for a limit that would let nothing through."""
        for field in fields(self):
            if getattr(self, field.name) <= 0:
                raise ValueError(f"{field.name}: expected more than 0, not {getattr(self, field.name)}")
