"""Logs a warning when the pure code in `chain`, which cannot log, has to use a library in a slower way."""

import logging
from functools import cache

from chain.secret import edwards

log = logging.getLogger(__name__)

ADVICE = "Install the version in requirements.lock"


def report_fallbacks() -> None:
    """Warn of each fallback that happens from now on in this process. Each is logged only once."""
    edwards.fallback_watchers.add(_warn_of_wasmtime)


def check_libraries() -> None:
    """Like `report_fallbacks`, but also try wasmtime now (50 ms), not only at the first secret ballots. For servers."""
    report_fallbacks()
    edwards.probe()


def _warn_of_wasmtime(fault: str) -> None:
    _warn(
        f"wasmtime cannot run ({fault}), so secret ballots are checked one by one, which is about ten times slower. "
        f"{ADVICE}, and do not limit the address space (ulimit -v)"
    )


@cache
def _warn(text: str) -> None:
    log.warning("%s", text)
