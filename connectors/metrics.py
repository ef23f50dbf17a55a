"""Prometheus metrics of `psephos publish` and `psephos mirror`."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

from serving.monitoring.metrics import FORK_DETECTED, INFO, LOOP_LAG, Metric, MetricsServer, Page
from serving.version import VERSION

AFFORDABLE = Metric(
    "psephos_publisher_affordable",
    "gauge",
    "How many publications the account could pay for at the last attempt to send one.",
)
MIRRORED = Metric(
    "psephos_mirror_head_timestamp_seconds", "gauge", "Unix time of the newest block that the database has."
)


def serve_metric(
    bind: str | None, kind: str, metric: Metric, read: Callable[[], int | None], sees_fork: Callable[[], bool]
) -> AbstractAsyncContextManager[None]:
    """Answer GET /metrics at `bind` (host:port) while the body of `async with` runs. If `bind` is None, do nothing.

    `read` gives the metric's value, or None while there is none. Raises OSError if the port is taken.
    """

    async def fill(page: Page) -> None:
        page.put(INFO, 1, VERSION, kind, kind, "")
        page.put(FORK_DETECTED, sees_fork())
        if (value := read()) is not None:
            page.put(metric, value)

    return MetricsServer((INFO, LOOP_LAG, FORK_DETECTED, metric), fill).running(bind)
