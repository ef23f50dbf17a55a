"""Tests the benchmark: its arithmetic, its load generator against servers that misbehave, and a real run."""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.transaction import decode_transaction
from laboratory.bench import anchors, figures, machine, testbed, transactions, votes
from laboratory.bench.follower import FinalityWatcher, log_reader, transactions_reader
from laboratory.bench.generator import Generator, Requests
from laboratory.bench.wire import RESPONSE_BYTES_MAX, HttpTarget, RpcCaller, RpcFailed
from merkle.keccak import keccak256
from psephos.cli import main

STEPS = st.lists(st.tuples(st.floats(0, 5, allow_nan=False), st.integers(1, 50)), max_size=30)


def series_of(steps: Sequence[tuple[float, int]]) -> list[tuple[float, int]]:
    at_s, records, series = 0.0, 0, [(0.0, 0)]
    for wait_s, more in steps:
        at_s, records = at_s + wait_s + 0.01, records + more
        series.append((at_s, records))
    return series


# -- arithmetic ------------------------------------------------------------------------------------------------------


@given(st.lists(st.floats(0, 1e6, allow_nan=False), min_size=1), st.integers(1, 100))
def test_percentile_uses_the_nearest_rank(values: list[float], percent: int) -> None:
    found = figures.percentile(sorted(values), percent)
    assert found in values
    assert 100 * sum(value <= found for value in values) >= percent * len(values)
    assert 100 * sum(value < found for value in values) < percent * len(values)


@given(STEPS, st.floats(0, 100, allow_nan=False), st.integers(0, 2_000))
def test_series_lookups_match_a_linear_search(steps: list[tuple[float, int]], at_s: float, records: int) -> None:
    series = series_of(steps)
    assert figures.final_at(series, at_s) == max(count for when, count in series if when <= at_s)
    assert figures.reached_s(series, records) == min(
        (when for when, count in series if count >= records), default=float("inf")
    )


@given(STEPS, st.floats(0, 50, allow_nan=False), st.floats(0, 50, allow_nan=False))
def test_longest_gap_is_the_longest_time_without_a_final_record(
    steps: list[tuple[float, int]], one: float, other: float
) -> None:
    series, begins, ends = series_of(steps), min(one, other), max(one, other)
    gap = figures.longest_gap_s(series, begins, ends)
    inside = sorted([begins, ends, *(when for when, _ in series if begins < when < ends)])
    assert gap == max(inside[at + 1] - inside[at] for at in range(len(inside) - 1))


def test_failover_figures_compare_rates_before_and_after_the_kill() -> None:
    # 1,000 records a second for 10 s, then a pause of 1.5 s, and then 500 records a second for 10 s.
    before = [(second / 10, 100 * second) for second in range(1, 101)]
    after = [(11.5 + second / 10, 10_000 + 50 * second) for second in range(1, 101)]
    told = figures.failover_figures([(0.0, 0), *before, *after], 0.0, 10.0, 21.5, 2.0)
    assert told["per_second_before"] == pytest.approx(1_000)
    assert told["ratio"] == pytest.approx(0.5, abs=0.01)
    assert told["ratio_with_settling"] == pytest.approx(5_000 / 11.5 / 1_000)
    assert told["longest_gap_s"] == pytest.approx(1.6)
    assert told["longest_gap_settled_s"] == pytest.approx(0.1)


def test_medians_keep_the_shape_and_the_worst_verdict() -> None:
    runs = [
        {
            "per_second": rate,
            "checked": rate != 3,
            "generator_was_limit": rate == 3,
            "deep": {"p99": rate * 2},
            "kind": "x",
        }
        for rate in (1, 9, 3)
    ]
    told = figures.medians(runs)
    assert told == {"per_second": 3, "checked": False, "generator_was_limit": True, "deep": {"p99": 6}, "kind": "x"}
    chunks: list[dict[str, Any]] = [{"chunks": [{"us": us}, {"us": 10 * us}]} for us in (4, 1, 2)]
    assert figures.medians(chunks) == {"chunks": [{"us": 2}, {"us": 20}]}
    # Lists of different lengths have no medians, so the first run's list is taken.
    assert figures.medians([*chunks, {"chunks": []}]) == chunks[0]


# -- the generator ---------------------------------------------------------------------------------------------------

Respond = Callable[[int, bytes], tuple[float, bytes]]  # (request number, body) → (delay in seconds, response)


def http(body: bytes, status: int = 200) -> bytes:
    return b"HTTP/1.1 %d X\r\nContent-Type: a/b\r\ncontent-length: %d\r\n\r\n%s" % (status, len(body), body)


@asynccontextmanager
async def server(respond: Respond, *, piece: int = 1 << 20) -> AsyncIterator[tuple[HttpTarget, list[bytes]]]:
    """Run an HTTP server that sends its responses in pieces. Yields its endpoint and the list of received bodies.

    If `respond` returns an empty response, the server closes the connection.
    """
    bodies: list[bytes] = []
    tasks: set[asyncio.Task[None]] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        tasks.add(task)
        try:
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                length = int(head.lower().partition(b"content-length: ")[2].split(b"\r\n")[0])
                bodies.append(await reader.readexactly(length))
                wait_s, said = respond(len(bodies) - 1, bodies[-1])
                await asyncio.sleep(wait_s)
                if not said:
                    break
                for at in range(0, len(said), piece):
                    writer.write(said[at : at + piece])
                    await writer.drain()
                    await asyncio.sleep(0)
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            writer.close()
            tasks.discard(task)

    listening = await asyncio.start_server(serve, "127.0.0.1", 0)
    try:
        yield HttpTarget("127.0.0.1", listening.sockets[0].getsockname()[1], "/x"), bodies
    finally:
        listening.close()
        for task in list(tasks):
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def count_accepted(status: int, body: bytes) -> int:
    return int(status == 200 and body == b"yes")


async def run(generator: Generator) -> None:
    await generator.connect()
    generator.start()
    async with asyncio.timeout(10):
        await generator.wait()
    generator.close()


@pytest.mark.parametrize("piece", [1, 7, 1 << 20])
async def test_every_request_is_sent_once_and_judged_however_its_response_arrives(piece: int) -> None:
    def respond(number: int, body: bytes) -> tuple[float, bytes]:
        if int(body) % 5 == 0:
            return 0, http(b"no", 409)
        if int(body) % 3 == 0:  # a chunked response, as some servers send
            return 0, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nye\r\n1\r\ns\r\n0\r\n\r\n"
        return 0, http(b"yes")

    async with server(respond, piece=piece) as (endpoint, bodies):
        requests = Requests([endpoint.post(b"%d" % number) for number in range(60)], 1)
        generator = Generator([endpoint], requests, count_accepted, clients=7)
        await run(generator)
    assert sorted(map(int, bodies)) == list(range(60))
    assert [bool(one) for one in generator.accepted] == [number % 5 != 0 for number in range(60)]
    assert len(generator.failures) == 3
    assert generator.failures[0].startswith("409 no")
    assert all(0 < sent <= answered for sent, answered in zip(generator.sent, generator.answered, strict=True))


async def test_generator_keeps_lane_order_and_limits_records_in_flight() -> None:
    async with server(lambda _number, _body: (0, http(b"yes"))) as (endpoint, bodies):
        requests = Requests([endpoint.post(b"%d" % number) for number in range(40)], 1, lanes=4)
        generator = Generator([endpoint], requests, count_accepted, clients=4, in_flight_max=10)
        await generator.connect()
        generator.start()
        async with asyncio.timeout(10):
            while sum(generator.accepted) < 10:  # noqa: ASYNC110 - it has no event for this
                await asyncio.sleep(0.005)
        generator.pump()
        await asyncio.sleep(0.05)
        assert len(bodies) == 10  # no transaction is final, so no more are sent
        for final in range(1, 41):
            generator.set_final_count(final)
        async with asyncio.timeout(10):
            await generator.wait()
        generator.close()
    for lane in range(4):
        assert [number for number in map(int, bodies) if number % 4 == lane] == list(range(lane, 40, 4))


async def test_open_loop_latency_starts_at_the_scheduled_send_time() -> None:
    """A stall of 0.3 s delays all requests that are due during the stall. Their latencies must include that delay."""

    def respond(number: int, _body: bytes) -> tuple[float, bytes]:
        return (0.3 if number == 20 else 0), http(b"yes")

    async with server(respond) as (endpoint, _):
        requests = Requests([endpoint.post(b"%d" % number) for number in range(60)], 1)
        generator = Generator([endpoint], requests, count_accepted, clients=1, rate=200)
        await run(generator)
    latencies = [end - due for end, due in zip(generator.answered, generator.due, strict=True)]
    assert generator.due[59] - generator.due[0] == pytest.approx(59 / 200)
    assert latencies[20] >= 0.3
    assert latencies[40] >= 0.15  # request 40 was due 0.1 s into the stall, so it waited about 0.2 s
    assert sum(one > 0.1 for one in latencies) > 20


async def test_a_lost_connection_is_replaced_and_its_request_sent_again() -> None:
    async with server(lambda number, _body: (0, b"" if number in (3, 4) else http(b"yes"))) as (endpoint, bodies):
        requests = Requests([endpoint.post(b"%d" % number) for number in range(12)], 1)
        generator = Generator([endpoint], requests, count_accepted, clients=2)
        await run(generator)
    assert sum(generator.accepted) == 12
    assert len(bodies) == 14
    assert set(map(int, bodies)) == set(range(12))


async def test_rpc_caller_raises_on_errors_and_reconnects() -> None:
    said = iter([b'{"result": 7}', b'{"error": {"code": 1, "message": "not so"}}', b"", b'{"result": 8}'])
    async with server(lambda _number, _body: (0, http(body) if (body := next(said)) else b"")) as (endpoint, _):
        caller = RpcCaller(f"http://127.0.0.1:{endpoint.port}/x")
        assert await caller.call("a") == 7
        with pytest.raises(RpcFailed, match="not so"):
            await caller.call("b")
        with pytest.raises(RpcFailed, match="closed"):
            await caller.call("c")
        assert await caller.call("d") == 8
        caller.close()


async def test_finality_watcher_waits_for_a_lagging_node() -> None:
    """At first, this node lacks the newest block and the election, so the benchmark must ask it again."""
    said = iter([b'{"error": {"message": "there is no election"}}'])
    later = {
        b"eth_blockNumber": b'{"result": "0x1"}',
        b"poa_getBlocks": b'{"result": []}',
        b"poa_getLog": b'{"result": {"blockNumber": "0x1", "size": "0x5"}}',
    }

    def respond(_number: int, body: bytes) -> tuple[float, bytes]:
        return 0, http(next(said, None) or later[json.loads(body)["method"].encode()])

    async with server(respond) as (endpoint, _):
        url = f"http://127.0.0.1:{endpoint.port}/x"
        async with FinalityWatcher({"behind": url}, log_reader(7), {}) as follower:
            assert follower.records == 5
        with RpcCaller(url) as caller:
            assert await transactions_reader(9)(caller) == (1, 0)


@pytest.mark.parametrize("can_wait", [True, False])
async def test_finality_watcher_reads_once_for_each_block_and_polls_only_a_foreign_node(can_wait: bool) -> None:
    methods: list[str] = []

    def respond(_number: int, body: bytes) -> tuple[float, bytes]:
        call = json.loads(body)
        methods.append(call["method"])
        if call["method"] == "poa_getLog":
            height = hex(methods.count("poa_getLog"))
            return 0, http(json.dumps({"result": {"blockNumber": height, "size": height}}).encode())
        assert call["params"][1] == 0  # a block's body would cost more than the polling did
        return 0, http(b'{"result": []}' if can_wait else b'{"error": {"message": "method not found"}}')

    async with server(respond) as (endpoint, _):
        url = f"http://127.0.0.1:{endpoint.port}/x"
        async with FinalityWatcher({"node": url}, log_reader(7), {}) as follower:
            assert await follower.wait_until_final(4, stalled_s=10)
    each_block = ["poa_getBlocks", "poa_getLog"] if can_wait else ["poa_getLog"]
    assert methods[2 : 2 + 3 * len(each_block)] == 3 * each_block


# -- what is sent ----------------------------------------------------------------------------------------------------


def test_transfers_are_deterministic_and_have_consecutive_nonces() -> None:
    one, other = (transactions.sign(7770, [0, 5], 12, 3) for _ in range(2))
    assert one.requests.data == other.requests.data
    sent = [[bytes.fromhex(call["params"][0][2:]) for call in json.loads(body)] for body in one.requests.data]
    decoded = [[decode_transaction(raw) for raw in raws] for raws in sent]
    assert [[each.nonce for each in group] for group in decoded] == [[0, 1, 2], [5, 6, 7], [3, 4, 5], [8, 9, 10]]
    assert len({each.sender for group in decoded for each in group}) == 2
    assert one.hashes[1][2] == keccak256(sent[1][2])
    assert len(json.loads(one.requests.data[0])) == 3
    assert transactions.judge(200, b'[{"id":1,"result":"0xaa"},{"id":2,"error":{}},{"id":3,"result":"0xbb"}]') == 2


def test_prepared_votes_are_distinct_and_match_the_expected_counts() -> None:
    requests, counts = votes.prepare("http://127.0.0.1:1", 9, 1_000, 250, "v")
    sent = [vote for data in requests.data for vote in json.loads(data.partition(b"\r\n\r\n")[2])["votes"]]
    assert len(requests.data) == 4
    assert len({vote["voter_id"] for vote in sent}) == len({vote["transaction_id"] for vote in sent}) == 1_000
    assert [sum(vote["choice"] == option for vote in sent) for option in range(3)] == [counts[o] for o in range(3)]
    assert len(set(counts.values())) > 1
    assert votes.judge_one(200, b'{"status":"confirmed"}') == 1
    assert votes.judge_one(202, b'{"status":"pending"}') == 0
    assert anchors.judge(409, b"") == 0


def test_cpu_memory_and_folder_size_are_measured(tmp_path: Path) -> None:
    program = "import time\nwhile time.process_time() < 0.3: pass\nprint('done', flush=True)\ninput()"
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "done\n"
        found = machine.process_usage(process.pid)
        assert found is not None
        assert 0.28 <= found.cpu_s < 2
        assert found.resident_bytes > 1 << 20
        peak_bytes = machine.resident_peak_bytes(process.pid)
        assert peak_bytes >= found.resident_bytes if Path("/proc/self").exists() else peak_bytes == 0
        process.communicate("\n", timeout=20)
    assert machine.process_usage(process.pid) is None
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "b").write_bytes(bytes(1234))
    (tmp_path / "c").write_bytes(bytes(66))
    assert machine.folder_bytes(tmp_path) == 1300


# -- the command -----------------------------------------------------------------------------------------------------


def psephos(*arguments: str) -> "subprocess.CompletedProcess[str]":
    command = [sys.executable, "-P", "-m", "psephos", "bench", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["votes", "--count", "0"], "--count 0: must be from 1 to"),
        (["votes", "--kill-at", "1"], "--kill-at 1: must be from 0.01 to 0.99"),
        (["votes", "--form", "json"], "--form needs --kind secret"),
        (["votes", "--through", "tasks", "--rate", "5"], "omit --rate"),
        (["reads", "--seconds", "0"], "--seconds 0: must be from 0.01 to"),
        (["votes", "--hang"], "--hang needs --kill-at"),
        (["votes", "--kill-at", "0.5", "--rpc", "http://x", "--gateway", "http://y"], "--kill-at works only on"),
        (["votes", "--rpc", "http://x"], "pass --gateway and one --rpc"),
        (["anchors", "--scratch", "/nowhere/at/all"], "there is no such folder"),
        (["transactions", "--rpc", "http://127.0.0.1:1"], "eth_chainId"),
    ],
)
def test_bench_explains_invalid_options(arguments: list[str], told: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["bench", *arguments]) == 1
    assert told in capsys.readouterr().err


def test_bench_says_that_it_needs_the_client(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "psephos_client", None)  # as if it were not installed
    assert main(["bench", "votes", "--through", "threads"]) == 1
    assert "needs psephos-client" in capsys.readouterr().err


@pytest.mark.e2e
@pytest.mark.parametrize("way", ["threads", "tasks"])
def test_votes_through_the_client_are_counted_and_its_cpu_time_is_apart(
    way: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    prints = f"import sys\nif sys.orig_argv[-2] == {way!r}: print('the Python of the client prints', 'this', sep='\\n')"
    (tmp_path / "sitecustomize.py").write_text(prints)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    options = ("--through", way, "--count", "400", "--clients", "16", "--validators", "1", "--json")
    done = psephos("votes", *options, "--scratch", str(tmp_path))
    assert done.returncode == 0, done.stderr
    (run,) = json.loads(done.stdout)["runs"]
    assert (run["final"], run["refused"], run["through"]) == (400, 0, way)
    assert run["processes"]["client"]["cpu_s"] > 0
    assert f"16 {way} of psephos-client" in done.stderr


@pytest.mark.e2e
@pytest.mark.parametrize("form", ["packed", "json"])
def test_secret_ballots_of_each_form_are_counted_from_single_requests(form: str, tmp_path: Path) -> None:
    options = ("--kind", "secret", "--form", form, "--count", "20", "--clients", "10", "--validators", "1")
    done = psephos("votes", *options, "--scratch", str(tmp_path))
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.e2e
def test_vote_benchmark_starts_its_own_network_and_survives_a_kill(tmp_path: Path) -> None:
    """The benchmark keeps measuring when a validator dies, and it cleans up when it is done."""
    began_s = time.time()
    done = psephos(
        "votes", "--count", "600", "--clients", "40", "--rate", "300", "--kill-at", "0.5",
        "--scratch", str(tmp_path), "--json", "--plot", str(tmp_path / "run.png"),
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    told = json.loads(done.stdout)
    median = told["median"]
    assert (median["records"], median["final"], median["refused"], median["checked"]) == (600, 600, 0, True)
    assert 2 / 300 * 299 < median["seconds"] < time.time() - began_s
    assert median["per_second"] == pytest.approx(600 / median["seconds"])
    assert 0 < median["latency_ms"]["p50"] <= median["latency_ms"]["p99"] <= median["latency_ms"]["max"]
    assert set(median["processes"]) == {"generator", "bootnode", "validator-1", "validator-2", "validator-3", "gateway"}
    total = sum(count_accepted["us_a_record"] for count_accepted in median["processes"].values())
    assert median["cpu_us_a_record"] == pytest.approx(total)
    assert median["death"]["ratio"] >= 0  # 0 if no record became final between the kill and the run's end
    assert set(median["bytes_a_record"]) == {"validator-1", "validator-2", "gateway"}
    assert (tmp_path / "run.png").read_bytes().startswith(b"\x89PNG")
    assert "checked afterwards" in done.stderr
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == []


@pytest.mark.e2e
async def test_a_network_that_runs_is_measured_by_its_urls() -> None:
    async with testbed.fresh_network() as bed:
        rpc = [word for url in bed.rpc_urls.values() for word in ("--rpc", url)]
        for arguments in (
            ["votes", "--gateway", bed.gateway_url, *rpc, "--count", "200", "--clients", "20", "--runs", "2"],
            # The accounts may have sent transactions before, so their nonces need not begin at 0.
            ["transactions", *rpc, "--count", "200", "--mode", "batch"],
        ):
            done = await asyncio.to_thread(psephos, *arguments)
            assert done.returncode == 0, done.stdout + done.stderr
            assert "checked afterwards" in done.stdout
            assert "the network's processes were not measured" in done.stdout


async def test_an_oversized_response_counts_as_a_lost_connection() -> None:
    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"}")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (RESPONSE_BYTES_MAX + 1))
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        caller = RpcCaller(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", timeout_s=5)
        with pytest.raises(RpcFailed, match="the connection was closed"):
            await caller.call("m")


@pytest.mark.e2e
def test_reads_are_measured_idle_and_while_votes_arrive(tmp_path: Path) -> None:
    done = psephos(
        "reads", "--count", "100", "--clients", "4", "--seconds", "0.1", "--json", "--scratch", str(tmp_path)
    )
    assert done.returncode == 0, done.stderr
    (run,) = json.loads(done.stdout)["runs"]
    assert run["idle"]["first receipt, batched"]["reads"] == run["voting"]["first status, batched"]["reads"] == 100
    assert any(row["vote_median_ms"] for row in run["voting"].values())
    assert "verification again" in done.stderr
