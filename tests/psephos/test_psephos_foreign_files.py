"""Other programs' files may hold secrets in fields that we do not know."""

import json
from pathlib import Path

import pytest

from chain.genesis import GenesisError, parse_genesis
from chain.override import OverrideError, parse_override
from node.config import load_config
from psephos.cli import main
from serving.settings import ConfigError, load_genesis

ACCOUNT, SECRET = "ab" * 20, "5ec2e7"
HOLDER = {"secretKey": SECRET}


def test_the_keys_and_comments_of_besus_accounts_are_ignored(tmp_path: Path) -> None:
    account = {"privateKey": SECRET * 9, "comment": "only for tests", "balance": "900"}
    (file := tmp_path / "besu.json").write_text(json.dumps({"config": {"qbft": {}}, "alloc": {ACCOUNT: account}}))
    assert main(["init", "--data-dir", str(tmp_path / "data"), "--alloc", str(file)]) == 0
    assert load_genesis(tmp_path / "data/genesis.json").alloc[bytes.fromhex(ACCOUNT)] == 900
    assert SECRET * 9 not in (tmp_path / "data/genesis.json").read_text()


@pytest.mark.parametrize("field", ["alloc", "validators", "evm", "trustees", "recoveries", "names", "rules", "chainId"])
def test_no_error_of_a_genesis_shows_an_unknown_value(field: str) -> None:
    for value in (HOLDER, [HOLDER], [[HOLDER]], {f"0x{ACCOUNT}": HOLDER}):
        with pytest.raises(GenesisError, match=field) as raised:
            parse_genesis({"chainId": 1, "validators": [f"0x{ACCOUNT}"], field: value})
        assert SECRET not in str(raised.value)


def test_an_override_and_a_configuration_name_an_unknown_field_without_its_value(tmp_path: Path) -> None:
    (file := tmp_path / "node.toml").write_text(f'secretKey = "{SECRET}"\n[rpc]\ntoken = "{SECRET}"')
    with pytest.raises(OverrideError, match="secretKey") as override:
        parse_override(HOLDER)
    with pytest.raises(ConfigError, match=r"rpc\.token") as configuration:
        load_config(file)
    assert SECRET not in f"{override.value} {configuration.value}"
