"""Prometheus metrics of `psephos publish` and `psephos mirror`."""

import contextlib
from collections.abc import AsyncIterator, Callable

from serving.endpoint import parse_bind
from serving.metrics import INFO, LOOP_LAG, Metric, MetricsServer, Page
from serving.version import VERSION

AFFORDABLE = Metric(
    "psephos_publisher_affordable",
    "gauge",
    "How many publications the account could pay for at the last attempt to send one.",
)
MIRRORED = Metric(
    "psephos_mirror_head_timestamp_seconds", "gauge", "Unix time of the newest block that the database has."
)


@contextlib.asynccontextmanager
async def serve_metric(
    bind: str | None, kind: str, metric: Metric, read: Callable[[], int | None]
) -> AsyncIterator[None]:
    """Answer GET /metrics at `bind` (host:port) while the body of `async with` runs. If `bind` is None, do nothing.

    `read` gives the metric's value, or None while there is none. Raises OSError if the port is taken.
    """

    async def fill(page: Page) -> None:
        page.put(INFO, 1, VERSION, kind, kind, "")
        if (value := read()) is not None:
            page.put(metric, value)

    if bind is None:
        yield
        return
    server = MetricsServer(parse_bind(bind), (INFO, LOOP_LAG, metric), fill)
    await server.start()
    try:
        yield
    finally:
        await server.stop()
