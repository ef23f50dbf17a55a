"""Histograms, metrics pages, and the HTTP listener that serves them."""

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families

from serving.http.connections import ConnectionGuard, GuardedConnection
from serving.monitoring import metrics
from serving.monitoring.histogram import FAST_S, Calls, Histogram
from serving.monitoring.metrics import COMMON, Metric, MetricsServer, Page
from serving.process.tasks import in_thread
from tests.support.harness.system import needs_linux

GAUGE = Metric("psephos_test_gauge", "gauge", "A gauge.", ("what",))
COUNTER = Metric("psephos_test_total", "counter", "A counter.")
HISTOGRAM = Metric("psephos_test_seconds", "histogram", "A histogram.", ("what",))


@given(st.lists(st.tuples(st.floats(0, 20), st.integers(1, 1000)), max_size=50))
def test_buckets_count_values_at_or_below_their_bound(values: list[tuple[float, int]]) -> None:
    one = Histogram()
    for value, times in values:
        one.observe(value, times)
    for (name, count), bound in zip(one.buckets(), [*FAST_S, float("inf")], strict=True):
        assert float(name) == bound
        assert count == sum(times for value, times in values if value <= bound)
    assert one.count == sum(times for _, times in values)
    assert one.sum == pytest.approx(sum(value * times for value, times in values))


def test_a_page_names_every_metric_and_is_prometheus_text() -> None:
    page = Page((GAUGE, COUNTER, HISTOGRAM))
    page.put(GAUGE, 1.5, 'a "quoted"\nname')
    histogram = Histogram((1, 2))
    histogram.observe(1.5, 3)
    page.put_histogram(HISTOGRAM, histogram, "x")
    families = {family.name: family for family in text_string_to_metric_families(page.text().decode())}
    assert families["psephos_test_gauge"].samples[0].labels == {"what": 'a "quoted"\nname'}
    assert families["psephos_test_seconds"].type == "histogram"
    samples = {
        (sample.name, sample.labels.get("le")): sample.value for sample in families["psephos_test_seconds"].samples
    }
    assert samples["psephos_test_seconds_bucket", "2"] == 3.0
    assert samples["psephos_test_seconds_bucket", "1"] == 0.0
    assert samples["psephos_test_seconds_sum", None] == 4.5
    assert b"# TYPE psephos_test_total counter" in page.text()


@needs_linux
def test_a_page_has_the_standard_metrics_of_a_process() -> None:
    assert b"process_resident_memory_bytes" in Page(()).text()


def test_calls_record_durations_and_failures() -> None:
    calls = Calls()
    calls.note("eth_call", 0.01)
    calls.note("eth_call", 0.02, failures=1)
    assert [(name, one.count) for name, one in calls.seconds] == [("eth_call", 2)]
    assert calls.failed == {"eth_call": 1}


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics, "REQUEST_S_MAX", 0.3)


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[MetricsServer]:
    """A listener on a free port; its page has one gauge, whose value is the number of scrapes."""
    scrapes = 0

    async def fill(page: Page) -> None:
        nonlocal scrapes
        scrapes += 1
        if scrapes == 3:
            raise RuntimeError("the third scrape fails")
        page.put(GAUGE, scrapes, "scrapes")

    one = MetricsServer((*COMMON, GAUGE), fill)
    async with one.running("127.0.0.1:0", tmp_path / "metrics.url"):
        yield one


async def test_metrics_server_publishes_its_url_and_answers(server: MetricsServer, tmp_path: Path) -> None:
    url = (tmp_path / "metrics.url").read_text().strip()
    assert url == server.url
    async with httpx.AsyncClient(trust_env=False) as client:
        first = await client.get(url)
        assert first.status_code == 200
        assert first.headers["content-type"].startswith("text/plain; version=0.0.4")
        assert 'psephos_test_gauge{what="scrapes"} 1.0' in first.text
        assert "psephos_event_loop_lag_seconds_bucket" in first.text
        assert (await client.get(url + "?x=1")).status_code == 200
        assert (await client.get(url)).status_code == 500  # the third scrape fails, but the server keeps running
        assert (await client.get(url)).status_code == 200
        assert (await client.get(url.replace("/metrics", "/"))).status_code == 404
        assert (await client.post(url)).status_code == 405


@pytest.mark.usefixtures("impatient")
async def test_client_that_sends_half_a_request_is_disconnected(server: MetricsServer) -> None:
    port = int(server.url.split(":")[2].split("/")[0])
    for begin in (b"GET /metr", b""):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(begin)
        with contextlib.suppress(ConnectionError):
            async with asyncio.timeout(5):
                assert await reader.read() == b""
        writer.close()


@pytest.mark.slow
@pytest.mark.usefixtures("impatient")
async def test_client_that_does_not_read_the_response_is_disconnected(
    server: MetricsServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If a client does not read its response, the server discards the unsent data after a timeout."""
    size = 64 << 20  # more than the socket buffers can hold

    async def page() -> bytes:
        return bytes(size)

    def note_abort(guard: ConnectionGuard, connection: GuardedConnection) -> None:
        abort(guard, connection)
        aborted.set()

    abort = ConnectionGuard.abort
    aborted = asyncio.Event()
    monkeypatch.setattr(ConnectionGuard, "abort", note_abort)
    monkeypatch.setattr(server, "page", page)
    reader, writer = await asyncio.open_connection("127.0.0.1", int(server.url.split(":")[2].split("/")[0]), limit=1)
    writer.write(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n")
    await asyncio.wait_for(aborted.wait(), 20)
    taken = 0
    with contextlib.suppress(ConnectionError):
        async with asyncio.timeout(10):
            while chunk := await reader.read(1 << 20):
                taken += len(chunk)
    writer.close()
    assert taken < size


async def test_a_scrape_takes_the_place_of_an_idle_connection(server: MetricsServer) -> None:
    port = int(server.url.split(":")[2].split("/")[0])
    held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(metrics.CONNECTIONS_MAX)]
    async with httpx.AsyncClient(trust_env=False, timeout=30) as client:
        assert (await client.get(server.url)).status_code == 200
    assert any(reader.at_eof() or reader.exception() for reader, _ in held)
    for _, one in held:
        one.close()


async def test_no_scrape_runs_after_the_server_has_stopped() -> None:
    """A node closes its database next, and LevelDB crashes if a scrape's thread is still reading it."""
    has_begun, may_end, steps = threading.Event(), threading.Event(), []

    def read() -> None:
        has_begun.set()
        may_end.wait(30)
        steps.append("read")

    async def fill(_: Page) -> None:
        await in_thread(read)

    server = MetricsServer(COMMON, fill)
    async with asyncio.timeout(30), server.running("127.0.0.1:0"):
        clients = [await asyncio.open_connection("127.0.0.1", httpx.URL(server.url).port) for _ in range(3)]
        for _, writer in clients[1:]:  # the first has not asked yet, and the last waits for its turn
            writer.write(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n")
        assert await asyncio.to_thread(has_begun.wait, 30)
        asyncio.get_running_loop().call_later(0.05, may_end.set)
    steps.append("stopped")
    for reader, writer in clients:
        with contextlib.suppress(ConnectionError), contextlib.closing(writer):
            assert await asyncio.wait_for(reader.read(), 30) == b""
    assert steps == ["read", "stopped"]


async def test_blocked_event_loop_is_measured_as_lag(server: MetricsServer, monkeypatch: pytest.MonkeyPatch) -> None:
    def over(text: str) -> float:
        family = next(f for f in text_string_to_metric_families(text) if f.name == "psephos_event_loop_lag_seconds")
        count = {sample.labels.get("le"): sample.value for sample in family.samples if sample.name.endswith("_bucket")}
        return count["+Inf"] - count["0.1"]

    await asyncio.sleep(0)  # starts the measurement of the event loop's lag
    deadline = time.monotonic() + 10
    while True:
        time.sleep(0.4)  # noqa: ASYNC251 - what a handler must not do
        await asyncio.sleep(0.01)
        with contextlib.suppress(RuntimeError):  # the third scrape fails
            if over((await server.page()).decode()):
                return
        assert time.monotonic() < deadline
