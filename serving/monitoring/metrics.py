"""Defines a process's Prometheus metrics, and serves them over HTTP.

A process keeps its metrics as plain integers and `Histogram`s, and copies them to a `Page` at each scrape. Between
scrapes, metrics need no further computation, locks or allocations.
"""

import asyncio
import logging
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal

from aiohttp import web
from prometheus_client import ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.core import Metric as Family
from prometheus_client.registry import Collector

from serving.http.connections import ConnectionGuard
from serving.http.server import HttpServer
from serving.monitoring.histogram import Histogram
from serving.network.endpoint import Endpoint, parse_bind
from serving.process.tasks import cancel_and_wait, spawn

log = logging.getLogger(__name__)

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
REQUEST_S_MAX = 5.0  # the time limit for a scraper to send its request, and again to read the response
CONNECTIONS_MAX = 16  # a further one takes the place of an idle one
BYTES_MAX = 4 << 20  # of all requests, and of all unread responses
BACKLOG = 128
SHUTDOWN_S = 0.1
LAG_EVERY_S = 0.25


@dataclass(frozen=True, slots=True)
class Metric:
    """Defines and documents one metric.

    A counter's name ends with `_total`. Other names end with the base unit, if there is one.
    """

    name: str
    kind: Literal["gauge", "counter", "histogram"]
    help: str
    labels: tuple[str, ...] = ()


_FAMILIES: dict[str, Callable[..., Family]] = {
    "gauge": GaugeMetricFamily,
    "counter": CounterMetricFamily,
    "histogram": HistogramMetricFamily,
}


class Page(Collector):
    """The response to one scrape. It lists all `metrics` in order, including those without samples."""

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._families = {
            metric.name: _FAMILIES[metric.kind](metric.name, metric.help, labels=metric.labels) for metric in metrics
        }

    def put(self, metric: Metric, value: float, *labels: str) -> None:
        """Add a sample of a gauge or counter. `labels` are the label values, in the order of `metric.labels`."""
        family = self._families[metric.name]
        assert isinstance(family, (GaugeMetricFamily, CounterMetricFamily))
        family.add_metric(labels, value)

    def put_histogram(self, metric: Metric, histogram: Histogram, *labels: str) -> None:
        """Add a histogram."""
        family = self._families[metric.name]
        assert isinstance(family, HistogramMetricFamily)
        family.add_metric(labels, histogram.buckets(), histogram.sum)

    def put_counts(self, metric: Metric, counts: Mapping[str, int]) -> None:
        """Add the samples of a metric with a single label. `counts` maps each label value to its count."""
        for label, count in sorted(counts.items()):
            self.put(metric, count, label)

    def put_histograms(self, metric: Metric, histograms: Iterable[tuple[str, Histogram]]) -> None:
        """Add the histograms of a metric with a single label, given as pairs of (label value, histogram)."""
        for label, histogram in histograms:
            self.put_histogram(metric, histogram, label)

    def collect(self) -> Iterable[Family]:
        """The metric families, for prometheus-client to write out."""
        return self._families.values()

    def text(self) -> bytes:
        """The page in Prometheus's text format, with the standard process metrics such as CPU time and memory."""
        return generate_latest(self) + generate_latest(_PROCESS)


_PROCESS = ProcessCollector(registry=None)

INFO = Metric(
    "psephos_info",
    "gauge",
    "Always 1; the labels name the version and the account.",
    ("version", "kind", "name", "address"),
)
LOOP_LAG = Metric(
    "psephos_event_loop_lag_seconds",
    "histogram",
    "How late the event loop resumes a sleeping task, measured 4 times a second.",
)
DISK_FREE = Metric("psephos_disk_free_bytes", "gauge", "Bytes left on the disk that this process writes to.", ("what",))
COMMON = (INFO, LOOP_LAG, DISK_FREE)
FORK_DETECTED = Metric(
    "psephos_fork_detected",
    "gauge",
    "1 from the sight of a fork until an operator accepts it, and while a recovery point stops the process.",
)


def disk_free_bytes(folder: Path) -> int:
    """The bytes that this process may still write to the disk that holds `folder`. Raises OSError."""
    return shutil.disk_usage(folder).free


Fill = Callable[[Page], Awaitable[None]]


class MetricsServer:
    """Answers GET /metrics on a separate port, so that the metrics can stay private.

    Args:
        metrics: every metric of this process, including COMMON.
        fill: puts all samples on a page; called for one scrape at a time.
    """

    def __init__(self, metrics: Sequence[Metric], fill: Fill) -> None:
        self._metrics = metrics
        self._fill = fill
        self.url = ""  # set by `running`
        self._lag = Histogram()
        self._scrapes: set[asyncio.Task[bytes]] = set()
        self._is_stopping = False
        self._one_at_a_time = asyncio.Lock()

    @asynccontextmanager
    async def running(self, bind: str | None, url_file: Path | None = None) -> AsyncIterator[None]:
        """Listen at `bind` (host:port) and measure the loop's lag until the context ends. Does nothing without `bind`.

        Writes the URL to `url_file`, since the port may differ at each start. Raises OSError if the port is in use, or
        if `url_file` cannot be written. Once the context has ended, no scrape is running, so what `fill` reads may be
        closed.
        """
        if bind is None:
            yield
            return
        host, port = parse_bind(bind)
        guard = ConnectionGuard(
            connections_max=CONNECTIONS_MAX, sender_s=REQUEST_S_MAX, idle_s=REQUEST_S_MAX, bytes_max=BYTES_MAX
        )
        app = web.Application()
        app.router.add_get("/metrics", partial(self._scrape, guard))
        server = HttpServer(app, guard, backlog=BACKLOG, shutdown_s=SHUTDOWN_S)
        _, port = await server.start(host, port)
        measuring = spawn(self._measure_loop_lag(), forever=True)
        try:
            self.url = f"http://{Endpoint(host, port)}/metrics"
            if url_file is not None:
                url_file.write_text(self.url + "\n")  # noqa: ASYNC240 - one short line, once
            log.info("metrics on %s", self.url)
            yield
        finally:
            self._is_stopping = True
            await cancel_and_wait(measuring, *self._scrapes)  # first, so that no cancellation can skip it
            await server.stop()

    async def page(self) -> bytes:
        """Collect all metrics, and return them in Prometheus's text format."""
        async with self._one_at_a_time:
            page = Page(self._metrics)
            await self._fill(page)
            page.put_histogram(LOOP_LAG, self._lag)
            return await asyncio.to_thread(page.text)  # in a thread, since it takes some milliseconds

    async def _measure_loop_lag(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            due_s = loop.time() + LAG_EVERY_S
            await asyncio.sleep(LAG_EVERY_S)
            self._lag.observe(max(0.0, loop.time() - due_s))

    async def _scrape(self, guard: ConnectionGuard, request: web.Request) -> web.Response:
        if self._is_stopping or len(self._scrapes) >= CONNECTIONS_MAX:  # a scrape goes on when its client has left
            raise web.HTTPServiceUnavailable
        connection = guard.begin_request(request.transport)
        scrape = asyncio.create_task(self.page())
        self._scrapes.add(scrape)
        try:
            response = web.Response(body=await scrape, headers={"Content-Type": CONTENT_TYPE})
        except Exception:
            log.exception("the metrics could not be gathered")
            response = web.Response(status=500, text="the log has the reason\n")
        finally:
            self._scrapes.discard(scrape)
            guard.end_request(connection)
        response.force_close()
        return response
