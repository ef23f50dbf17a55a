"""Logs a warning when the pure code in `chain`, which cannot log, has to use a library in a slower way."""

import logging
from functools import cache

from chain.secret import edwards

log = logging.getLogger(__name__)

ADVICE = "Install the version in requirements.lock"


def check_libraries() -> None:
    """Try wasmtime now (50 ms), not only at the first secret ballots. Warn once of each fallback, also a later one."""
    edwards.fallback_watchers.add(_warn_of_wasmtime)
    edwards.probe()


def _warn_of_wasmtime(error: str) -> None:
    _warn(
        f"wasmtime cannot run ({error}), so secret ballots are checked one by one, which is about ten times slower. "
        f"{ADVICE}, and do not limit the address space (ulimit -v)"
    )


@cache
def _warn(text: str) -> None:
    log.warning("%s", text)
