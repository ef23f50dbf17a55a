"""Tests turning LAN access to the gateway on and off. LAN access comes with an API key."""

import json
from pathlib import Path

import pytest

from cluster.creation import create
from cluster.lan import close_gateway, open_gateway, qr_text
from cluster.network import Ports, local_network
from cluster.processes import environment
from gateway.access import hash_api_key
from gateway.config import load_config


def test_lan_access_requires_an_api_key_and_can_be_undone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    network = create(tmp_path, local_network(1, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    gateway = network.named("gateway")
    folder = tmp_path / gateway.name
    assert environment(folder) == {}
    key, changed = open_gateway(folder, gateway)
    assert changed
    assert open_gateway(folder, gateway) == (key, False)
    with monkeypatch.context() as patched:
        for name, value in environment(folder).items():
            patched.setenv(name, value)
        config = load_config(folder / "gateway.toml")  # would fail if LAN access were on without API keys
    assert config.bind == "0.0.0.0:8000"
    assert config.pages.url.endswith(":8000")  # printed links must work on other machines
    (known,) = config.api_keys
    assert (known.sha256, known.scopes) == (hash_api_key(key), ("admin",))
    assert close_gateway(folder)
    assert not close_gateway(folder)
    assert environment(folder) == {}
    assert load_config(folder / "gateway.toml").bind == "127.0.0.1:8000"


def test_lan_access_adds_no_list_to_an_older_key(tmp_path: Path) -> None:
    network = create(tmp_path, local_network(1, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    folder = tmp_path / "gateway"
    with (folder / "gateway.toml").open("a") as settings:
        for more in ("", "organisers = []"):
            settings.write(f'\n[[api_keys]]\nname = "a"\nsha256 = "{hash_api_key(more)}"\nscopes = ["vote"]\n{more}\n')
    open_gateway(folder, network.named("gateway"))
    keys = json.loads(environment(folder)["PSEPHOS_GATEWAY_API_KEYS"])
    assert ["organisers" in key for key in keys] == [False, True, False], "release 2.1.0 refuses the field"


def test_url_is_rendered_as_a_text_qr_code() -> None:
    assert len(qr_text("http://192.168.1.5:8000/").splitlines()) > 10


def test_a_variable_that_lan_access_replaces_gets_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    network = create(tmp_path, local_network(1, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    monkeypatch.setenv("PSEPHOS_GATEWAY_BIND", "127.0.0.1:9000")
    open_gateway(tmp_path / "gateway", network.named("gateway"))
    assert caplog.messages == ["--lan replaces the value of PSEPHOS_GATEWAY_BIND with 0.0.0.0:8000"]
