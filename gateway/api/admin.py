"""Routes for operators: show the validators' health, or probe the validators now."""

import time

from aiohttp import web

from gateway.api.common import GATEWAY, Json, answer
from gateway.api.operations import Admission, operation
from gateway.messages import responses
from gateway.messages.timestamps import format_time
from gateway.votes.views import validators_view
from light.following.pool import ValidatorStatus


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
    return answer({"timestamp": format_time(time.time()), "validators": validators_view(pool), "summary": summary})


@operation("POST /api/admin/validators/refresh-status", "admin", "admin", responses.ValidatorsRefreshed)
async def refresh_status(request: web.Request) -> Json[responses.ValidatorsRefreshed]:
    """Probe every validator now."""
    pool = request.app[GATEWAY].pool
    await pool.probe_all()
    now = format_time(time.time())
    return answer({"message": "Validator status refreshed", "validators": validators_view(pool), "timestamp": now})
