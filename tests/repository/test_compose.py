"""Checks docker-compose.yml and the Dockerfile without running them; scripts/compose-check.sh runs them."""

import os
import re
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]

from cluster.network import COMMANDS, CONFIG_FILES, FILE, load
from gateway.config import GatewayConfig, PagesConfig
from gateway.server import ready_line
from laboratory.folder import command_line
from psephos.cli import main
from psephos.helpers.variables import warnings_about
from scripts import compose_guide
from serving.settings import load_genesis
from serving.version import VERSION

ROOT = Path(__file__).resolve().parents[2]
COMPOSE = yaml.safe_load((ROOT / "docker-compose.yml").read_text())
FOUR = yaml.safe_load((ROOT / "deploy/compose/four.yml").read_text().replace("!override", ""))
THREE: dict[str, dict[str, Any]] = COMPOSE["services"]
# With four.yml. Compose joins lists of volumes, and replaces the other values that this file has.
SERVICES = {name: THREE.get(name, {}) | FOUR["services"].get(name, {}) for name in THREE | FOUR["services"]}
SERVICES["init"]["volumes"] = THREE["init"]["volumes"] + FOUR["services"]["init"]["volumes"]
OURS = {name: service for name, service in SERVICES.items() if service.get("image") == "psephos"}
ONE_OFF = {"init", "tools"}
DOCKERFILE = (ROOT / "Dockerfile").read_text()


def init(services: dict[str, dict[str, Any]], folder: Path) -> int:
    """Run the command of the service `init`, and return its exit code."""
    return main([*services["init"]["command"], "--data-dir", str(folder)])


@pytest.mark.parametrize("services", [THREE, SERVICES], ids=["three", "four"])
def test_init_service_creates_the_network_that_compose_expects(
    services: dict[str, dict[str, Any]],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("PSEPHOS_PUBLISHED_GATEWAY", "8000")
    monkeypatch.setenv("PSEPHOS_PUBLISHED_RPC", "8001 8002")
    for _ in range(2):  # Compose runs this command at every `up`
        assert init(services, tmp_path) == 0
        assert "front page          http://127.0.0.1:8000/\n" in capsys.readouterr().out
    network = load(tmp_path)
    assert network is not None
    assert {process.name for process in network} == (OURS.keys() & services.keys()) - ONE_OFF - {"mirror", "publisher"}
    mounted = {volume.split(":")[1] for volume in services["init"]["volumes"]}
    assert {f"/network/{path.name}" for path in tmp_path.iterdir() if path.is_dir()} <= mounted
    for process in network:
        service = services[process.name]
        config = f"/network/{process.name}/{CONFIG_FILES[process.kind]}"
        assert service["command"] == [COMMANDS[process.kind], "--config", config]
        assert [text.rsplit(":", 1)[1] for text in service["ports"]] == [str(process.port)]
    assert network.named("gateway").port == 8003
    assert init(SERVICES if services is THREE else THREE, tmp_path) == 1
    assert re.search(r"has \d validators and \d gateways?, but \d validators", capsys.readouterr().err)


@pytest.mark.parametrize("name", ["gateway", "gateway-2"])
def test_gateway_logs_the_front_page_at_its_published_port(name: str) -> None:
    def by_default(text: str) -> str:
        while "${" in text:
            text = re.sub(r"\$\{\w+:-([^${}]*)\}", r"\1", text)
        return text

    service = SERVICES[name]
    pages = PagesConfig(local_url=by_default(service["environment"]["PSEPHOS_GATEWAY_PAGES__LOCAL_URL"]))
    config = GatewayConfig.model_construct(name=name, pages=pages)
    published = by_default(service["ports"][0]).rpartition(":")[0]
    assert ready_line(config, bytes(20)).endswith(f"Front page: http://{published}/")


def test_the_shared_volume_keeps_no_secret_not_even_one_of_an_earlier_release(tmp_path: Path) -> None:
    assert init(THREE, tmp_path) == 0
    assert {path.name for path in tmp_path.iterdir() if path.is_file()} == {FILE, "genesis.json"}
    key = "0x" + "11" * 32
    (tmp_path / "client.key").write_text(key)  # as 1.1.0 left it
    (tmp_path / "client.toml").write_text('key = "client.key"')
    assert init(THREE, tmp_path) == 0
    assert (tmp_path / "gateway-secrets/client.key").read_text() == key
    assert tomllib.loads((tmp_path / "client.toml").read_text())["key"] == "gateway-secrets/client.key"
    assert {path.name for path in tmp_path.iterdir() if path.is_file()} == {FILE, "genesis.json", "client.toml"}


@pytest.mark.parametrize("volume", [".", "bootnode", "validator-2", "gateway", "gateway-secrets"])
def test_a_lost_volume_gets_advice_that_fits(
    volume: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert init(THREE, tmp_path) == 0
    for path in filter(Path.is_file, (tmp_path / volume).iterdir()):
        path.unlink()
    assert init(THREE, tmp_path) == (1 if volume == "." else 0), "the other processes may go on"
    assert "docs/guides/compose.md#a-lost-volume" in "".join(capsys.readouterr())
    if volume in THREE:
        monkeypatch.setattr(os.path, "ismount", lambda path: path == tmp_path / volume)
        assert main([word.replace("/network", str(tmp_path)) for word in THREE[volume]["command"]]) == 1
        advice = capsys.readouterr().err
        assert "docs/guides/compose.md#a-lost-volume" in advice
        assert "psephos init" not in advice


@pytest.mark.parametrize(("added", "sibling"), [("validator-4", "validator-3"), ("gateway-2", "gateway")])
def test_the_services_of_four_are_like_their_siblings(added: str, sibling: str) -> None:
    for key in {*SERVICES[added], *SERVICES[sibling]} - {"command", "volumes", "ports", "networks"}:
        own = str(SERVICES[added][key]).replace("PSEPHOS_GATEWAY_PORT_2:-8006", "PSEPHOS_GATEWAY_PORT:-8000")
        assert own == str(SERVICES[sibling][key]), key


@pytest.mark.parametrize("name", sorted(OURS.keys() - ONE_OFF))
def test_settings_in_dot_env_win_but_only_the_mirror_gets_its_password(name: str) -> None:
    service = SERVICES[name]
    assert service["env_file"] == [{"path": "${PSEPHOS_ENV_FILE:-.env}", "required": False}]
    withheld = set()
    for variable, value in service["environment"].items():
        if value == "":
            withheld.add(variable)
        else:
            assert value is None or value.startswith(f"${{{variable}:-"), f"{variable} would hide the user's value"
    assert withheld == (set() if name == "mirror" else {"PSEPHOS_MIRROR_URL", "PGPASSWORD"})


def test_the_check_knows_every_section_of_the_guide_that_has_commands() -> None:
    assert compose_guide.blocks("sh").keys() == compose_guide.EXPECTED.keys()
    check = (ROOT / "scripts/compose_check.py").read_text()
    assert set(re.findall(r'follow_guide\("(.*?)"', check)) == compose_guide.EXPECTED.keys()


@pytest.mark.parametrize("name", sorted(SERVICES))
def test_every_service_is_locked_down(name: str) -> None:
    service = SERVICES[name]
    assert service["read_only"] is True
    assert service["cap_drop"] == ["ALL"]
    assert service["security_opt"] == ["no-new-privileges:true"]
    assert service["mem_limit"]
    assert 0 < service["pids_limit"] <= 256
    assert service["logging"]["options"]["max-size"]
    assert service["restart"] == ("no" if name in ONE_OFF else "unless-stopped")
    assert "privileged" not in service
    assert service.get("cap_add") == (["CHOWN", "SETUID", "SETGID"] if name == "tools" else None)
    for port in service.get("ports", ()):
        assert port.startswith("127.0.0.1:"), f"{port} is open to other machines"


@pytest.mark.parametrize("name", sorted(SERVICES))
def test_service_starts_only_what_it_needs_can_be_waited_for_and_pulls_no_psephos(name: str) -> None:
    service = SERVICES[name]
    assert set(service.get("depends_on", ())) == ({"init"} if name in OURS.keys() - ONE_OFF else set())
    assert service.get("healthcheck", {}).get("disable", False) == (name in ONE_OFF)
    assert name not in OURS or service["pull_policy"] == ("build" if name == "init" else "never")


@pytest.mark.parametrize(("value", "has_evm"), [("1", True), ("0", False)])
def test_variable_turns_on_contracts_only_for_a_new_network(
    value: str, has_evm: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for given, code in (("maybe", 1), (value, 0), ("1", 0)):
        monkeypatch.setenv("PSEPHOS_EVM", given)
        assert init(THREE, tmp_path) == code
    assert (load_genesis(tmp_path / "genesis.json").evm is not None) == has_evm
    assert ("without the EVM" in capsys.readouterr().out) != has_evm


def test_each_volume_belongs_to_one_service() -> None:
    used: dict[str, list[str]] = {}
    for name, service in SERVICES.items():
        for volume in service.get("volumes", ()):
            # Public data: the list of processes, genesis, and the cuts. Only the user's publish.toml has the long form.
            if isinstance(volume, str) and volume not in ("network:/network:ro", "cuts:/network/run"):
                used.setdefault(volume.split(":")[0], []).append(name)
    named = {volume: names for volume, names in used.items() if not volume.startswith(".")}
    assert set(named) == {*COMPOSE["volumes"], *FOUR["volumes"]} - {"cuts"}
    assert used.pop("./reports") == used.pop("./deploy/compose") == ["tools"]
    assert not any("tools" in names for names in named.values())
    assert used == named, "a container's user may be unable to read a mounted file of the checkout"
    for volume, names in named.items():
        assert len(set(names) - {"init"}) <= 1, f"{volume} is seen by {names}"
    assert SERVICES["gateway"]["volumes"][1].endswith("gateway-secrets:ro")


def test_image_has_this_version_and_runs_as_non_root() -> None:
    assert f'org.opencontainers.image.version="{VERSION}"' in DOCKERFILE
    assert "USER 10001:10001" in DOCKERFILE
    assert "install_lock.py /tmp/requirements.lock" in DOCKERFILE
    assert "HEALTHCHECK" in DOCKERFILE
    assert DOCKERFILE.index("\nARG BASE_IMAGE=python:3.13-slim\n") < DOCKERFILE.index("\nFROM ")
    assert SERVICES["init"]["build"]["args"] == {"BASE_IMAGE": "${PSEPHOS_BASE_IMAGE:-python:3.13-slim}"}
    assert re.findall(r"^FROM (\S+)", DOCKERFILE, re.MULTILINE) == ["${BASE_IMAGE}"] * 2


def test_image_contains_every_package_and_nothing_else() -> None:
    packages = {path.parent.name for path in ROOT.glob("*/__init__.py")} - {"tests", "bench", "scripts"}
    assert set(re.findall(r"^COPY (\w+) /app/", DOCKERFILE, re.MULTILINE)) == packages
    allowed = {line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")}
    helpers = {"requirements-installer.lock", "scripts/install_lock.py", "deploy/compose/healthcheck.sh"}
    assert allowed == packages | {"LICENSE", "pyproject.toml", "requirements.lock"} | helpers
    for name in OURS.keys() - ONE_OFF | {"gateway-secrets", "gateway-2-secrets"}:
        assert re.search(rf"\b{name}\b", DOCKERFILE), f"/network/{name} is not made, so its volume would be root's"


def test_a_run_in_tools_is_played_again_without_python_on_the_host(monkeypatch: pytest.MonkeyPatch) -> None:
    environment = SERVICES["tools"]["environment"]
    monkeypatch.setattr(os, "environ", environment)
    assert (
        command_line("sim", "--out", Path("/reports/a b")) == "docker compose run --rm tools sim --out '/reports/a b'"
    )
    assert warnings_about(environment) == []
