"""Routes for monitoring: whether the gateway is alive, whether it is ready, and how degraded it is."""

from aiohttp import web

from gateway.api.common import GATEWAY, Json, number_of, respond
from gateway.api.operations import Admission, Reply, number, operation
from gateway.health.catching_up import CATCHING_UP
from gateway.health.level import LEVELS
from gateway.messages import responses
from serving.monitoring.conditions import Code, Condition
from serving.version import VERSION

_LEVEL = number("max_level", (1, 4), 4, "the highest level of degradation that counts as ready")
_NOT_READY = {"ready": False, "status": "not_ready", "level": 5, "meaning": LEVELS[5], "journal_depth": 12}
_REPLIES = {
    200: Reply(responses.ReadyResponse, "The gateway accepts records."),
    503: Reply(
        responses.ReadyResponse,
        "The gateway is starting, stopping or catching up, or its level is above `max_level`.",
        _NOT_READY,
    ),
}


@operation("GET /health", "open", "operation", responses.HealthResponse, admission=Admission.HEALTH)
async def health(request: web.Request) -> Json[responses.HealthResponse]:
    """Answer 200, to show that the process is running."""
    gateway = request.app[GATEWAY]
    shown: responses.HealthResponse = {
        "status": "ok",
        "service": "psephos-gateway",
        "name": gateway.config.name,
        "height": gateway.follower.head.header.number,
        "version": VERSION,
        "genesis_hash": "0x" + gateway.domain.genesis_hash.hex(),
        "address": "0x" + gateway.address.hex(),
        "fingerprints": gateway.fingerprints,
    }
    return respond(shown)


@operation("GET /ready", "open", "operation", _REPLIES, _LEVEL, admission=Admission.HEALTH)
async def ready(request: web.Request) -> Json[responses.ReadyResponse]:
    """Answer 200 if the degradation level is at most `max_level` (default: 4), and 503 otherwise.

    By default, the gateway is ready even without a quorum, because it can still accept records. After a stop signal,
    the response is 503, although the gateway keeps serving requests for `drain_s` seconds. It is also 503 for up to 30
    s after a start far behind a quorum of validators, until the gateway has caught up.

    `status` is `forked` if the validators have another history than the gateway, and `ahead` if they lack its blocks.
    """
    gateway = request.app[GATEWAY]
    level = gateway.health.level()
    level_max = number_of(request, _LEVEL, 4)
    stopping = gateway.stop_signal is not None and gateway.stop_signal.requested
    is_ready = level <= level_max and not (stopping or gateway.is_starting or gateway.catch_up.is_on)
    meaning = CATCHING_UP if gateway.catch_up.is_on else gateway.health.meaning(level)
    head = gateway.follower.head.header
    conditions = [*gateway.loss_watch.conditions(), *gateway.concerns.conditions(), *gateway.diagnosis.delays()]
    if gateway.is_starting:
        meaning = "the gateway is still reading its journal"
        conditions = [Condition(Code.STARTING, meaning)]
    elif gateway.catch_up.is_on:
        conditions.append(Condition(Code.STARTING, meaning))
    shown: responses.ReadyResponse = {
        "ready": is_ready,
        "status": gateway.pool.verdict.status or ("ready" if is_ready else "not_ready"),
        "level": level,
        "meaning": "stopping" if stopping else meaning,
        "cause": gateway.diagnosis.cause(),
        "validators": gateway.pool.taking_part(),
        "height": head.number,
        "block_hash": "0x" + head.hash.hex(),
        "journal_depth": gateway.outbox.pending_count,
        "concerns": [condition.message for condition in conditions],
        "conditions": [{"code": condition.code, "message": condition.message} for condition in conditions],
    }
    return respond(shown, 200 if is_ready else 503)
