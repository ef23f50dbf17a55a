"""The health check finds a process by its data folder, and succeeds only if that process is alive."""

import itertools
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from psephos import healthcheck
from psephos.healthcheck import BINDS, Unhealthy, endpoint, find_config, main

SCRIPT = Path(__file__).resolve().parents[2] / "deploy/compose/healthcheck.sh"


class HealthHandler(BaseHTTPRequestHandler):
    """Answers /health with the server's `status` (200 by default), and /ready with the next of its `readiness`."""

    def do_GET(self) -> None:
        if self.path == "/ready?max_level=2":
            self.send_response(next(self.server.readiness))  # type: ignore[attr-defined]
        else:
            self.send_response(getattr(self.server, "status", 200) if self.path == "/health" else 404)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Log nothing, since pytest shows enough about a failure."""


@pytest.fixture
def server() -> Iterator[HTTPServer]:
    one = HTTPServer(("127.0.0.1", 0), HealthHandler)
    thread = threading.Thread(target=one.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    yield one
    one.shutdown()
    thread.join()
    one.server_close()


def bind_of(name: str, port: int, host: str = "0.0.0.0") -> str:
    line = f'bind = "{host}:{port}"\n'
    return f"[p2p]\nbind = '127.0.0.1:1'\n[rpc]\n{line}" if name == "node.toml" else line


@pytest.mark.parametrize("name", sorted(BINDS))
def test_healthcheck_finds_the_config_and_queries_its_process(
    tmp_path: Path, name: str, server: HTTPServer, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "one"
    folder.mkdir()
    (folder / name).write_text(bind_of(name, server.server_port))
    for place in (tmp_path, folder):
        monkeypatch.chdir(place)
        assert main([]) == 0
    server.status = 503  # type: ignore[attr-defined]
    assert main([]) == 1
    assert "answers /health with 503" in capsys.readouterr().err
    monkeypatch.setenv(BINDS[name][1], "127.0.0.1:9")
    assert main([str(folder / name)]) == 1
    assert "127.0.0.1:9 does not answer" in capsys.readouterr().err


def test_under_compose_a_process_must_get_ready_once_and_then_only_live(
    tmp_path: Path, server: HTTPServer, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def is_healthy(argument: str = "note") -> bool:
        return subprocess.run(["bash", SCRIPT, argument], capture_output=True, check=False).returncode == 0

    (tmp_path / "gateway.toml").write_text(bind_of("gateway.toml", server.server_port))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setattr(healthcheck, "READY_WITHIN_S", 0)
    server.readiness = itertools.repeat(503)  # type: ignore[attr-defined]
    assert (main(["--when-ready"]), capsys.readouterr().out) == (1, "")

    (tmp_path / "note").touch()  # as such a failure leaves it
    responses = iter([503, 200])
    server.readiness = itertools.chain(responses, itertools.repeat(503))  # type: ignore[attr-defined]
    assert is_healthy()
    assert list(responses) == []
    assert is_healthy(), "a quorum that is lost later does not count"
    assert not is_healthy(str(server.server_port)), "it has no /metrics"
    server.status = 503  # type: ignore[attr-defined]
    assert not is_healthy()


def test_endpoint_is_derived_from_the_bind_address(tmp_path: Path) -> None:
    config = tmp_path / "node.toml"
    for text, expected in (
        ("", ("127.0.0.1", 8001)),
        ("[rpc]\nbind = '[::]:7'\n", ("::1", 7)),
        ("[rpc]\nbind = '10.1.2.3:8'\n", ("10.1.2.3", 8)),
    ):
        config.write_text(text)
        assert endpoint(config, {}) == expected


def test_missing_ambiguous_or_invalid_config_is_unhealthy(tmp_path: Path) -> None:
    with pytest.raises(Unhealthy, match="holds 0 configuration files"):
        find_config(tmp_path)
    for name in ("node.toml", "gateway.toml"):
        (tmp_path / name).write_text("bind = 'nowhere'\n")
    with pytest.raises(Unhealthy, match="holds 2 configuration files"):
        find_config(tmp_path)
    with pytest.raises(Unhealthy, match="'nowhere' is not HOST:PORT"):
        endpoint(tmp_path / "gateway.toml", {})
    with pytest.raises(Unhealthy, match="is not one of"):
        endpoint(tmp_path / "other.toml", {})
