"""Routes for operators: show the validators' health, or probe the validators now."""

import time

from aiohttp import web

from gateway.api.common import GATEWAY, Json, respond
from gateway.api.operations import Admission, operation
from gateway.messages import responses
from gateway.messages.timestamps import format_time
from light.following.pool import Pool, Validator, ValidatorStatus
from serving.text.urls import without_password


@operation("GET /api/admin/validators/health", "admin", "admin", responses.ValidatorsHealth, admission=Admission.READ)
async def validators_health(request: web.Request) -> Json[responses.ValidatorsHealth]:
    """The health of each validator, from the probes of the last half second."""
    pool = request.app[GATEWAY].pool
    healthy = sum(validator.status is ValidatorStatus.HEALTHY for validator in pool.validators)
    total = len(pool.validators)
    summary: responses.HealthSummary = {
        "healthy": healthy,
        "total": total,
        "health_percentage": round(100 * healthy / total, 2),
    }
    return respond({"timestamp": format_time(time.time()), "validators": validators_view(pool), "summary": summary})


@operation("POST /api/admin/validators/refresh-status", "admin", "admin", responses.ValidatorsRefreshed)
async def refresh_status(request: web.Request) -> Json[responses.ValidatorsRefreshed]:
    """Probe every validator now."""
    pool = request.app[GATEWAY].pool
    await pool.probe_all()
    now = format_time(time.time())
    return respond({"message": "Validator status refreshed", "validators": validators_view(pool), "timestamp": now})


def validators_view(pool: Pool) -> list[responses.ValidatorHealth]:
    """Every validator of the pool."""
    best = pool.best_height()
    return [_validator(validator, best) for validator in pool.validators]


def _validator(validator: Validator, best_height: int) -> responses.ValidatorHealth:
    seen = validator.height >= 0
    return {
        "node_id": validator.node.node_id,
        "rpc_url": without_password(validator.node.rpc_url),
        "p2p_url": validator.node.p2p_url,
        "status": validator.status.value,
        "height": validator.height if seen else None,
        "lag": max(best_height - validator.height, 0) if seen else None,
        "latency_ms": None if validator.latency_ms is None else round(validator.latency_ms, 2),
        "last_error": validator.last_error,
        "last_seen_at": None if validator.last_seen_at is None else format_time(validator.last_seen_at),
        "address": "0x" + validator.address.hex() if validator.address else None,
    }
