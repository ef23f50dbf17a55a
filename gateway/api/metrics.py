"""A gateway's Prometheus metrics. The values are collected on request, and identify no voter, nullifier or record."""

import time

from gateway.health.cause import CAUSES
from gateway.service import Gateway
from light.following.pool import ValidatorStatus
from serving.http.connections import ConnectionGuard
from serving.monitoring.histogram import Calls
from serving.monitoring.metrics import COMMON, DISK_FREE, FORK_DETECTED, INFO, Metric, Page
from serving.process.tasks import wait_at_most
from serving.version import VERSION

LEVEL = Metric(
    "psephos_gateway_level",
    "gauge",
    "Service level. 1: all validators; 2: a quorum; 3: records wait; 4: only the spool works; 5: no disk.",
)
CAUSE = Metric("psephos_gateway_waiting", "gauge", "1 if this cause holds records up, else 0.", ("cause",))
HEIGHT = Metric("psephos_gateway_height", "gauge", "Height of the newest block that this gateway has verified.")
HEAD_TIME = Metric("psephos_gateway_head_timestamp_seconds", "gauge", "Unix time of the newest verified block.")
UP = Metric(
    "psephos_gateway_validator_status", "gauge", "1 if the validator has this status, else 0.", ("validator", "status")
)
TAKING_PART = Metric("psephos_gateway_validators_taking_part", "gauge", "Validators that take part in deciding blocks.")
LATENCY = Metric("psephos_gateway_validator_latency_seconds", "gauge", "Time to answer the last probe.", ("validator",))
VALIDATOR_HEIGHT = Metric("psephos_gateway_validator_height", "gauge", "Height the validator reports.", ("validator",))
DEPTH = Metric("psephos_gateway_journal_depth", "gauge", "Records that are accepted and not final.")
BYTES = Metric("psephos_gateway_journal_bytes", "gauge", "Bytes of pending records in memory, approximately.")
AGE = Metric(
    "psephos_gateway_journal_age_seconds", "gauge", "How long the oldest pending record has waited; 0 if none waits."
)
LOSS = Metric(
    "psephos_gateway_journal_loss", "gauge", "1 while an unfinished election may lack votes that this gateway has lost."
)
DURABLE = Metric("psephos_gateway_durable_total", "counter", "Records synced to disk before they were acknowledged.")
RECORDS = Metric("psephos_gateway_records_total", "counter", "Records that are final or refused.", ("kind", "outcome"))
FINALITY = Metric(
    "psephos_gateway_finality_seconds",
    "histogram",
    "Time from acceptance to verified finality. All records of a transaction get the time of its oldest record.",
)
FAILED_ANCHORS = Metric("psephos_gateway_anchors_failed", "gauge", "Anchors refused repeatedly, but still retried.")
IN_FLIGHT = Metric("psephos_gateway_in_flight_transactions", "gauge", "Transactions that are sent and not final.")
IN_FLIGHT_AGE = Metric("psephos_gateway_in_flight_age_seconds", "gauge", "Age of the oldest transaction in flight.")
CALLBACKS = Metric("psephos_gateway_callbacks_waiting", "gauge", "Callbacks that are still to be made.")
FAILED_CALLBACKS = Metric("psephos_gateway_callbacks_failed", "gauge", "Callbacks that were given up, until a retry.")
PUBLISHED = Metric(
    "psephos_gateway_published_timestamp_seconds",
    "gauge",
    "Unix time at which a block of this network was last published in a public chain; 0 if never.",
)
CONNECTIONS = Metric("psephos_gateway_connections", "gauge", "Open connections of callers.")
HTTP = Metric("psephos_gateway_http_seconds", "histogram", "Time to answer a request, waits included.", ("route",))
HTTP_FAILED = Metric("psephos_gateway_http_failed_total", "counter", "Requests answered with 5xx.", ("route",))
OVERLOADED = Metric("psephos_gateway_overloaded_total", "counter", "Requests refused for lack of time or memory.")
REJECTED = Metric(
    "psephos_gateway_rejected_ballots_total", "counter", "Ballots that were accepted, and rejected later.", ("reason",)
)
DELIVERY_LEFT = Metric(
    "psephos_gateway_delivery_left_seconds",
    "gauge",
    "The least time left for this or another gateway to deliver, by the remaining steps of the grace; present only "
    "while an election has waited unusually long.",
    ("gateway",),
)
FINGERPRINT = Metric(
    "psephos_gateway_secret_info",
    "gauge",
    "Always 1; the labels name a shared secret that is in use, and an HMAC under it.",
    ("secret", "fingerprint"),
)

METRICS = (
    *COMMON, LEVEL, HEIGHT, HEAD_TIME, UP, TAKING_PART, LATENCY, VALIDATOR_HEIGHT, DEPTH, BYTES, AGE, DURABLE, RECORDS,
    FINALITY, FAILED_ANCHORS, IN_FLIGHT, IN_FLIGHT_AGE, CALLBACKS, FAILED_CALLBACKS, PUBLISHED, CONNECTIONS, HTTP,
    HTTP_FAILED, OVERLOADED, FORK_DETECTED, CAUSE, REJECTED, DELIVERY_LEFT, LOSS, FINGERPRINT,
)  # fmt: skip
DISK_WAIT_S = 2.0  # a stalled disk must not hold back the level, on which its alert rests


async def fill(page: Page, gateway: Gateway, calls: Calls, guard: ConnectionGuard) -> None:
    """Write all metrics to a page."""
    head = gateway.follower.head.header
    now_s = time.time()
    page.put(INFO, 1, VERSION, "gateway", gateway.config.name, "0x" + gateway.address.hex())
    for secret, fingerprint in gateway.fingerprints.items():
        page.put(FINGERPRINT, 1, secret, fingerprint)
    page.put(LEVEL, gateway.health.level())
    cause = gateway.diagnosis.cause()
    for known_cause in CAUSES:
        page.put(CAUSE, int(known_cause == cause), known_cause)
    page.put(FORK_DETECTED, bool(gateway.loss_watch.forks.open) or gateway.pool.verdict.is_forked)
    page.put(HEIGHT, head.number)
    page.put(HEAD_TIME, head.timestamp)
    for validator in gateway.pool.validators:
        name = validator.node.node_id
        for status in ValidatorStatus:
            page.put(UP, int(validator.status is status), name, status.value)
        if validator.latency_ms is not None:
            page.put(LATENCY, validator.latency_ms / 1000, name)
        page.put(VALIDATOR_HEIGHT, max(0, validator.height), name)
    page.put(TAKING_PART, gateway.pool.taking_part())
    page.put(DEPTH, gateway.outbox.pending_count)
    page.put(BYTES, gateway.outbox.pending_bytes)
    oldest_ms = gateway.journal.oldest_received_at_ms()
    page.put(AGE, 0 if oldest_ms is None else max(0.0, now_s - oldest_ms / 1000))
    page.put(LOSS, len(gateway.known_loss.conditions()))
    page.put(DURABLE, gateway.journal.accepted_count)
    for (kind, outcome), count in sorted(gateway.outbox.delivery.ends.items()):
        page.put(RECORDS, count, kind, outcome)
    page.put_counts(REJECTED, gateway.ballots.rejected)
    for overdue in gateway.concerns.overdue_gateways:
        page.put(DELIVERY_LEFT, overdue.left_s(gateway.follower.now_s()), overdue.address)
    page.put_histogram(FINALITY, gateway.outbox.delivery.finality)
    page.put(FAILED_ANCHORS, len(gateway.anchors.kind.failed()))
    page.put(IN_FLIGHT, gateway.sender.in_flight_count)
    page.put(IN_FLIGHT_AGE, gateway.sender.oldest_age_s())
    page.put(CALLBACKS, len(gateway.callbacks))
    page.put(FAILED_CALLBACKS, gateway.callbacks.failed_count())
    page.put(PUBLISHED, gateway.publications.last_published_at)
    page.put(CONNECTIONS, len(guard))
    page.put(OVERLOADED, gateway.overload.refused_count)
    page.put_histograms(HTTP, calls.seconds)
    page.put_counts(HTTP_FAILED, {route: calls.failed[route] for route, _ in calls.seconds})
    measuring = gateway.free_bytes.add()
    if await wait_at_most(DISK_WAIT_S, measuring.result()):
        page.put_counts(DISK_FREE, await measuring.result())
