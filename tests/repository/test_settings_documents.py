"""The settings and commands in the documents must exist in the programs."""

import argparse
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from pydantic import BaseModel

from bootnode.config import BootnodeConfig
from bootnode.config import load_config as load_bootnode
from cluster.creation import create
from cluster.network import Ports, local_network
from connectors.publish.config import PublishConfig
from gateway.config import GatewayConfig
from gateway.config import load_config as load_gateway
from node.config import NodeConfig
from node.config import load_config as load_node
from psephos.cli import build_parser

ROOT = Path(__file__).resolve().parents[2]


def variables(model: type[BaseModel], prefix: str) -> Iterator[str]:
    """The environment variables that override a configuration's settings."""
    for name, field in model.model_fields.items():
        if isinstance(field.annotation, type) and issubclass(field.annotation, BaseModel):
            yield from variables(field.annotation, f"{prefix}{name.upper()}__")
        else:
            yield f"{prefix}{name.upper()}"


@pytest.mark.parametrize(
    ("model", "prefix"),
    [
        (NodeConfig, "PSEPHOS_NODE_"),
        (BootnodeConfig, "PSEPHOS_BOOTNODE_"),
        (GatewayConfig, "PSEPHOS_GATEWAY_"),
        (PublishConfig, "PSEPHOS_PUBLISH_"),
    ],
)
def test_the_example_lists_every_variable_and_no_other(model: type[BaseModel], prefix: str) -> None:
    listed = re.findall(rf"^#({prefix}\w+)=", (ROOT / ".env.example").read_text(), re.MULTILINE)
    listed = [
        name for name in listed if not re.fullmatch(r"PSEPHOS_(GATEWAY|BOOTNODE)_PORT(_2)?", name)
    ]  # Compose only
    assert sorted(listed) == sorted(variables(model, prefix))


def test_every_program_loads_its_generated_configuration(tmp_path: Path) -> None:
    network = create(tmp_path, local_network(3, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    assert load_bootnode(tmp_path / "bootnode" / "bootnode.toml").bind == "127.0.0.1:30300"
    assert load_node(tmp_path / "validator-3" / "node.toml").rpc.bind == "127.0.0.1:8003"
    gateway = load_gateway(tmp_path / "gateway" / "gateway.toml")
    assert gateway.bind == "127.0.0.1:8000"
    assert gateway.elections.auto_create
    assert [validator.name for validator in gateway.validators] == [p.name for p in network.of_kind("validator")]
    for path in (gateway.genesis, gateway.key, gateway.master_secret):
        assert path.is_file()


def commands(text: str) -> Iterator[list[str]]:
    """The arguments of each `psephos` command in code blocks and code spans, without comments."""
    fences = re.findall(r"^ *```\w*\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)
    lines = "\n".join(fences).replace("\\\n", " ").splitlines()
    prose = re.sub(r"^ *```\w*\n.*?^ *```$", "", text, flags=re.MULTILINE | re.DOTALL)
    spans = [re.sub(r"\s+", " ", span) for span in re.findall(r"`([^`]+)`", prose)]
    for line in (*lines, *spans):
        command = re.sub(r"\s#.*|[&|;)].*|\s\d?>.*", "", line)
        found = re.search(r"(?:^|\s)(?:\S*/bin/)?psephos\s+(\S.*)", command)
        if found and not re.search(r"\b(git|helm|kubectl|psephos environment)\b", command):
            yield found[1].replace("[", "").replace("]", "").split()


@pytest.mark.slow
@pytest.mark.always
def test_every_command_of_the_documents_exists() -> None:
    """Checks each subcommand, action and option. Arguments that a reader must fill in are not checked."""
    checked, whole = 0, build_parser()
    for document in (ROOT / "README.md", ROOT / "CONTRIBUTING.md", *(ROOT / "docs").rglob("*.md")):
        for words in commands(document.read_text()):
            parser, told = whole, f"{document.name}: psephos {' '.join(words)}"
            for word in words:
                nested = [each for each in parser._actions if isinstance(each, argparse._SubParsersAction)]
                if word.startswith("--"):
                    assert word.partition("=")[0] in parser._option_string_actions, told
                elif nested and word != "…":
                    assert word in nested[0].choices, told
                    parser = nested[0].choices[word]
            checked += 1
    assert checked > 50
