"""Tests how servers handle malformed requests, and bodies that are compressed, damaged, truncated or too long."""

import asyncio
import contextlib
import gzip
import random
import zlib
from collections.abc import Callable

import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from serving.http.bodies import ANY_RATIO_BYTES, MEMBERS_MAX, BodyRefused, read_body, unpack
from serving.http.connections import ConnectionGuard
from serving.process.logs import configure

MAX = 4096
BODIES = st.binary(max_size=MAX)


def raw_deflate(body: bytes) -> bytes:
    packer = zlib.compressobj(wbits=-15)
    return packer.compress(body) + packer.flush()


Pack = Callable[[bytes], bytes]
WAYS: list[tuple[str, Pack]] = [("gzip", gzip.compress), ("X-GZip", gzip.compress), ("deflate", zlib.compress)]
PACKED = st.sampled_from(WAYS)


@given(BODIES, PACKED)
def test_compressed_body_round_trips(body: bytes, how: tuple[str, Pack]) -> None:
    assert unpack(how[1](body), f"identity, {how[0]}", MAX) == body


@given(BODIES)
def test_raw_deflate_and_multi_member_gzip_are_decoded(body: bytes) -> None:
    assert unpack(raw_deflate(body), "deflate", MAX) == body
    assert unpack(gzip.compress(body[:99]) + gzip.compress(body[99:]), "gzip", MAX) == body


@given(st.binary(min_size=1), PACKED, st.data())
def test_truncated_body_is_refused(body: bytes, how: tuple[str, Pack], data: st.DataObject) -> None:
    packed = how[1](body)
    cut = packed[: data.draw(st.integers(1, len(packed) - 1))]
    with pytest.raises(BodyRefused) as refused:
        unpack(cut, how[0], MAX)
    assert refused.value.status == 400


@given(st.binary(min_size=1), st.sampled_from(["gzip", "deflate"]))
def test_arbitrary_bytes_never_crash_decompression(raw: bytes, coding: str) -> None:
    with contextlib.suppress(BodyRefused):
        assert len(unpack(raw, coding, MAX)) <= MAX


@pytest.mark.parametrize("coding", ["br", "zstd", "compress", "gzip, gzip", "\udcff"])
def test_unknown_encoding_is_refused_with_a_list_of_supported_ones(coding: str) -> None:
    with pytest.raises(BodyRefused) as refused:
        unpack(b"x", coding, MAX)
    assert (refused.value.status, refused.value.headers) == (415, {"Accept-Encoding": "gzip, deflate"})


def test_a_small_body_cannot_unpack_to_a_large_one() -> None:
    assert unpack(gzip.compress(bytes(MAX)), "gzip", MAX) == bytes(MAX)
    for bomb in (gzip.compress(bytes(MAX + 1)), gzip.compress(bytes(100 << 20)), 2 * gzip.compress(bytes(MAX))):
        with pytest.raises(BodyRefused) as refused:
            unpack(bomb, "gzip", MAX)
        assert refused.value.status == 413


async def test_invalid_http_logs_no_traceback(capfd: pytest.CaptureFixture[str]) -> None:
    async def fail(request: web.Request) -> web.Response:
        raise RuntimeError(
            (await read_body(request, ConnectionGuard(connections_max=1, sender_s=5, idle_s=5))).decode()
        )

    configure("one", "INFO", "text")
    app = web.Application(client_max_size=MAX)
    app.router.add_post("/", fail)
    runner = web.AppRunner(app, auto_decompress=False)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        for sent, status in (
            (b"\x16\x03\x01\r\n\r\n", b" 400 "),
            (b"GET http://[::1/ HTTP/1.1\r\nHost: a\r\n\r\n", b" 400 "),
            (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n{}", b" 400 "),
            (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nours", b" 500 "),
        ):
            reader, writer = await asyncio.open_connection("127.0.0.1", runner.addresses[0][1])
            writer.write(sent)
            assert status in await asyncio.wait_for(reader.readline(), 10)
            writer.close()
    finally:
        await runner.cleanup()
    written = capfd.readouterr().err
    assert written.count("Traceback") == 1
    assert "RuntimeError: ours" in written


def test_many_members_are_read_up_to_a_limit() -> None:
    parts = [random.Random(number).randbytes(number % 300) for number in range(MEMBERS_MAX)]
    packed = b"".join(map(gzip.compress, parts))
    assert unpack(packed, "gzip", 1 << 20) == b"".join(parts)
    for content, coding in ((packed + gzip.compress(b""), "gzip"), (b"\x03\x00" * 2, "deflate")):
        with pytest.raises(BodyRefused) as refused:
            unpack(content, coding, 1 << 20)
        assert refused.value.status == 400


def test_only_a_small_body_may_have_shrunk_by_any_ratio() -> None:
    assert unpack(gzip.compress(bytes(ANY_RATIO_BYTES)), "gzip", 8 << 20) == bytes(ANY_RATIO_BYTES)
    with pytest.raises(BodyRefused, match="grows more than 100 times"):
        unpack(gzip.compress(bytes(ANY_RATIO_BYTES + 1)), "gzip", 8 << 20)
