"""No environment variable is dropped in silence, and none of ours is called unknown."""

import json
import pkgutil
import re
import socket
import subprocess
from pathlib import Path

import pytest

from cluster.creation import create
from cluster.network import Ports, local_network
from psephos.cli import main
from psephos.helpers.variables import SETTINGS, warnings_about
from tests.support.cluster.ports import free_ports
from tests.support.cluster.processes import ENVIRONMENT, ROOT, command

CONFIGS = {"node": "validator-1/node.toml", "gateway": "gateway/gateway.toml", "bootnode": "bootnode/bootnode.toml"}


@pytest.mark.parametrize(
    ("name", "nearest"),
    [
        ("PSEPHOS_GATEWAY_API_KEY", "PSEPHOS_GATEWAY_API_KEYS"),
        ("PSEPHOS_GATWAY_API_KEYS", "PSEPHOS_GATEWAY_API_KEYS"),
        ("PSEPHOS_GATEWAY_API_KEYS__0__NAME", "PSEPHOS_GATEWAY_API_KEYS"),
        ("PSEPHOS_GATEWAY_LIMITS_WAIT_S", "PSEPHOS_GATEWAY_LIMITS__WAIT_S"),
        ("PSEPHOS_NODE_RPC__LIMITS__LOG_MAX", "PSEPHOS_NODE_RPC__LIMITS__LOGS_MAX"),
        ("psephos_bootnode_bin", "PSEPHOS_BOOTNODE_BIND"),
        ("PSEPHOS_PUBLISH_ENDPOINT", "PSEPHOS_PUBLISH_ENDPOINTS"),
        ("PSEPHOS_SMTP_PASSWD", "PSEPHOS_SMTP_PASSWORD"),
        ("psephos_evm", "PSEPHOS_EVM"),
    ],
)
def test_a_warning_has_the_name_and_the_nearest_one_but_no_value(name: str, nearest: str) -> None:
    assert warnings_about({name: "s3cret", "PATH": "/bin"}) == [
        f"the environment variable {name} is unknown, and sets nothing. Did you mean {nearest}?"
    ]


def test_no_variable_that_we_ship_or_document_gets_a_warning() -> None:
    files = [ROOT / name for name in (".env.example", "docker-compose.yml", "Dockerfile", "Makefile", "README.md")]
    for folder in ("deploy", "docs", "scripts", "cluster", "psephos"):
        files += [path for path in (ROOT / folder).rglob("*") if re.search(r"\.(ya?ml|tpl|md|sh|py)$", path.name)]
    names = {name for file in files for name in re.findall(r"\bPSEPHOS_\w*[A-Z\d]\b", file.read_text())}
    names -= {prefix.rstrip("_") for prefix in SETTINGS}
    assert len(names) > 130
    assert warnings_about(dict.fromkeys(names, "1")) == []


def test_tables_free_keys_and_the_service_links_of_kubernetes_get_no_warning() -> None:
    names = ["PSEPHOS_GATEWAY_LIMITS", "PSEPHOS_GATEWAY_CALLBACKS__HEADERS__factory", "psephos_node_name"]
    for service in ("PSEPHOS", "PSEPHOS_NODE", "PSEPHOS_VALIDATOR_1"):
        ends = ("SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP", "PORT", "PORT_80_TCP", "PORT_80_TCP_ADDR")
        names += [f"{service}_{end}" for end in ends]
    assert warnings_about(dict.fromkeys(names, "tcp://10.0.0.1:80")) == []
    assert warnings_about({"PSEPHOS_NODE_PORT": "8001"})


def test_a_server_leaves_the_variables_of_other_servers_to_them() -> None:
    for prefix, settings in SETTINGS.items():
        assert pkgutil.resolve_name(settings).model_config["env_prefix"] == prefix
    environment = {"PSEPHOS_NODE_X": "", "PSEPHOS_GATEWAY_X": "", "PSEPHOS_X": ""}
    assert [told.split()[3] for told in warnings_about(environment, "node")] == ["PSEPHOS_NODE_X", "PSEPHOS_X"]


@pytest.mark.parametrize("words", [["gateway", "--config", "none.toml"], ["down", "--data-dir", "none"]])
def test_a_command_that_fails_at_once_has_warned(
    words: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PSEPHOS_GATEWAY_API_KEY", "s3cret")
    assert main(words) == 1
    assert capsys.readouterr().err.count("PSEPHOS_GATEWAY_API_KEY is unknown") == 1


@pytest.mark.e2e
@pytest.mark.parametrize(
    ("server", "key"),
    [*((server, "GENESIS") for server in CONFIGS), ("node", "RPC__BIND"), ("gateway", "BIND"), ("bootnode", "BIND")],
)
def test_a_server_warns_in_its_log_and_names_the_variable_of_a_bad_value(tmp_path: Path, server: str, key: str) -> None:
    first = free_ports()
    ports = Ports(first, first + 1, first + 2, first + 3)
    create(tmp_path, local_network(1, ports, chain_id=7770, dev=True, block_interval_ms=100))
    prefix = f"PSEPHOS_{server.upper()}_"
    with socket.create_server(("127.0.0.1", 0)) as taken:
        value = "nothing" if key == "GENESIS" else f"127.0.0.1:{taken.getsockname()[1]}"
        variables = {f"{prefix}NAEM": "s3cret", f"{prefix}LOG__FORMAT": "json", prefix + key: value}
        words = command(server, "--config", str(tmp_path / CONFIGS[server]))
        done = subprocess.run(words, env=ENVIRONMENT | variables, capture_output=True, text=True, timeout=100)
    lines = done.stderr.splitlines()
    assert done.returncode == 1
    assert f"{prefix}NAEM is unknown" in json.loads(lines[0])["message"]
    assert "s3cret" not in done.stderr
    assert f"environment variable {prefix}{key}" in lines[-1]
