"""The prober asks all processes at the same time, and its threads do not disturb each other."""

import threading
from contextlib import closing

import httpx
import pytest

from cluster.network import Process
from cluster.probe import Health, Prober


def test_simultaneous_requests_never_share_a_client(monkeypatch: pytest.MonkeyPatch) -> None:
    """The connection pool of httpx may close a connection that another thread is using (httpcore issue 1110)."""
    processes = [Process(f"gateway-{n}", "gateway", "127.0.0.1", "127.0.0.1", 8000 + n) for n in range(5)]
    all_asking = threading.Barrier(len(processes), timeout=30)
    used = set[tuple[httpx.Client, int | None]]()

    def send(client: httpx.Client, request: httpx.Request, **_: object) -> httpx.Response:
        used.add((client, request.url.port))
        all_asking.wait()
        return httpx.Response(200, json={"status": "ok"})

    monkeypatch.setattr(httpx.Client, "send", send)
    with closing(Prober()) as prober:
        for order in (processes, processes[::-1]):
            assert prober.ask(order) == {process.name: Health(healthy=True, ready=True) for process in processes}
    clients = {client for client, _ in used}
    assert len(clients) == len(used) == len(processes)
    assert all(client.is_closed for client in clients)


def ask_a_node(monkeypatch: pytest.MonkeyPatch, response: object) -> Health:
    """The health of a node that gives this response to every request."""
    monkeypatch.setattr(httpx.Client, "send", lambda *_, **__: httpx.Response(200, json=response))
    with closing(Prober()) as prober:
        return prober.ask([Process("node", "validator", "127.0.0.1", "127.0.0.1", 8001)])["node"]


def test_another_web_server_is_not_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    assert ask_a_node(monkeypatch, "Welcome!") == Health(detail="a server other than Psephos answers")


def test_a_number_that_is_too_long_to_print_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    health = ask_a_node(monkeypatch, {"status": "ok", "result": {"height": "0x" + "f" * 5000, "round": "0x2"}})
    assert (health.height, health.round) == (None, 2)


def test_a_node_that_refuses_the_call_has_no_known_release(monkeypatch: pytest.MonkeyPatch) -> None:
    assert ask_a_node(monkeypatch, {"status": "ok", "error": {"code": -32005}}).release == ""
