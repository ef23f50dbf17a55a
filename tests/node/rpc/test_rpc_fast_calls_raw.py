"""The fast lane and aiohttp give the same response to any JSON-RPC request, however its bytes are split into pieces."""

import gzip
import re

import pytest

from node.rpc.fast_calls import FastCallHandler
from node.rpc.limits import Limits
from tests.support.gateway.network import until
from tests.support.gateway.raw_requests import exchange
from tests.support.node.rpc_requests import BODY_BYTES_MAX, NOTICE, SENT, call, open_connection, poll, post, served

QUESTION = b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
DATE = re.compile(rb"Date: [^\r]+")

Form = tuple[bytes, ...]  # the request's bytes, in pieces


def typed(kind: str) -> bytes:
    return post().replace(b"Content-Type: application/json\r\n", kind.encode())


def chunked(content: bytes) -> bytes:
    head = post(content, "Transfer-Encoding: chunked\r\n").partition(b"\r\n\r\n")[0]
    head = re.sub(rb"Content-Length: \d+", b"X: y", head)
    return head + b"\r\n\r\n5\r\n" + content[:5] + b"\r\n%x\r\n" % len(content[5:]) + content[5:] + b"\r\n0\r\n\r\n"


def cut(whole: bytes, at: int) -> Form:
    return whole[:at], whole[at:]


FAST: dict[str, Form] = {
    "plain": (post(),),
    "a transaction": (post(call("eth_sendRawTransaction", "0x" + SENT.raw.hex())),),
    "the same again": (post(call("eth_sendRawTransaction", "0x" + SENT.raw.hex())),),
    "no transaction": (post(call("eth_sendRawTransaction", "0x00")),),
    "a batch": (post(b"[" + call() + b"," + NOTICE + b"," + call("net_version", id_="x") + b"]"),),
    "a notification": (post(NOTICE),),
    "notifications": (post(b"[" + NOTICE + b"]"),),
    "a poll": (post(poll(50)),),
    "a block": (post(call("eth_getBlockByNumber", "0x0", True)),),
    "no such method": (post(call("eth_mine")),),
    "an operators' method": (post(call("txpool_content")),),
    "bad parameters": (post(call("eth_getBalance", 1, 2, 3)),),
    "an empty batch": (post(b"[]"),),
    "not JSON": (post(b'{"jsonrpc":'),),
    "not UTF-8": (post(b'{"a":"\xff"}'),),
    "deep": (post(b"[" * 900 + b"]" * 900),),
    "empty": (post(b""),),
    "nothing": (post(b"").replace(b"Content-Length: 0\r\n", b""),),
    "kept": (post(more="Connection: keep-alive\r\n"),),
    "named": (post(more="X-Request-Id: mine\r\n"),),
    "strange id": (post(more="X-Request-Id: a b<script>\r\n"),),
    "an address": (post(host="10.0.0.7:8545"),),
    "a page": (post(more="Origin: http://evil.example\r\n"),),
    "chunked": (chunked(call()),),
    "cut head": cut(post(), 40),
    "no upgrade": (post(more="Upgrade: h2c\r\n"),),
}
USUAL: dict[str, Form] = {
    "hostless": (post(host=""),),
    "cut body": cut(post(), -9),
    "late chunk": cut(chunked(call()), -9),
    "zipped": (post(gzip.compress(call()), "Content-Encoding: gzip\r\n"),),
    "too much": (post(b" " * (BODY_BYTES_MAX + 1)),),
    "typeless": (typed(""),),
    "text": (typed("Content-Type: text/plain\r\n"),),
    "charset": (typed("Content-Type: application/json; charset=utf-8\r\n"),),
    "two lengths": (post(more="Content-Length: 3\r\n"),),
    "length and chunks": (post(more="Transfer-Encoding: chunked\r\n"),),
    "closed": (post(more="Connection: close\r\n"),),
    "websocket": (post(more="Connection: Upgrade\r\nUpgrade: websocket\r\n"),),
    "old": (post(line="POST / HTTP/1.0"),),
    "older, kept": (post(more="Connection: keep-alive\r\n", line="POST / HTTP/1.0"),),
    "absolute": (post(line="POST http://localhost/ HTTP/1.1"),),
    "query": (post(line="POST /?x=1 HTTP/1.1"),),
    "elsewhere": (post(line="POST /rpc HTTP/1.1"),),
    "GET": (post(line="GET / HTTP/1.1"),),
    "HEAD": (post(line="HEAD / HTTP/1.1"),),
    "OPTIONS": (post(line="OPTIONS / HTTP/1.1"),),
    "stranger": (post(host="evil.example"),),
    "unknown wish": (post(more="Expect: miracles\r\n"),),
    "a line inside": (post(more="X-Request-Id: a\rSet-Cookie: b\r\n"),),
    "two at once": (post() + post(call("net_version")),),
}


@pytest.mark.slow
async def test_fast_lane_and_aiohttp_answer_raw_requests_identically(
    fast_lane: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = Limits(body_bytes_max=BODY_BYTES_MAX)
    async with served(limits) as server, served(limits) as other:
        taken = []
        for name, pieces in (FAST | USUAL).items():
            fast_lane.clear()
            here = await exchange(await open_connection(server), pieces, QUESTION)
            if fast_lane:
                taken.append(name)
            with monkeypatch.context() as patched:
                patched.setattr(FastCallHandler, "begin", lambda *_: None)
                there = await exchange(await open_connection(other), pieces, QUESTION)
            assert DATE.sub(b"?", here) == DATE.sub(b"?", there), name
        assert taken == list(FAST)
        await until(lambda: not len(server._public._guard), "all connections are forgotten")
        assert server._public._guard.received_bytes == 0
