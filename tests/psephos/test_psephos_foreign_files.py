"""Other programs' files may have other encodings, and secrets in fields that we do not know."""

import json
import tracemalloc
import zipfile
from pathlib import Path

import pytest

from chain.genesis import GenesisError, parse_genesis
from chain.override import OverrideError, parse_override
from laboratory.planfile import SHIPPED, read_plan
from light.following.overrides import read_overrides
from node.config import load_config
from psephos.cli import main
from psephos.healthcheck import endpoint
from psephos.helpers.gatewayclient import read_api_key
from serving.settings import ConfigError, load_genesis
from tests.support.cluster.organiser import in_process
from tests.support.readers.outside_checkers import ask_javascript, ask_pages, ask_python

ACCOUNT, SECRET = "ab" * 20, "5ec2e7"
HOLDER = {"secretKey": SECRET}
RECEIPT = (Path(__file__).parents[1] / "data/receipts/meeting/open.json").read_text()
GENESIS_HASH = json.loads(RECEIPT)["genesisHash"]
ENCODINGS = ["utf-8", "utf-16-le", "utf-16-be"]


def test_the_keys_and_comments_of_besus_accounts_are_ignored(tmp_path: Path) -> None:
    account = {"privateKey": SECRET * 9, "secretKey": SECRET * 9, "comment": "only for tests", "balance": "900"}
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


def from_windows(path: Path, text: str, encoding: str) -> Path:
    path.write_text("\ufeff" + text, encoding, newline="\r\n")
    return path


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_files_from_windows_are_read(tmp_path: Path, encoding: str, capsys: pytest.CaptureFixture[str]) -> None:
    def saved(text: str) -> Path:
        return from_windows(tmp_path / "node.toml", text, encoding)

    settings = saved('name = "a"\n[rpc]\nbind = "127.0.0.1:7"\n')
    assert (load_config(settings).name, endpoint(settings, {})) == ("a", ("127.0.0.1", 7))
    assert read_api_key(saved("key\n")) == "key"
    assert read_plan(str(saved(SHIPPED["split"].read_text())), "sim") == read_plan("split", "sim")
    assert load_genesis(saved(json.dumps({"format": 8, "chainId": 7, "validators": [f"0x{ACCOUNT}"]}))).chain_id == 7
    with pytest.raises(OverrideError, match="secretKey"):
        read_overrides(saved(json.dumps(HOLDER)))
    assert main(["verify", str(saved(RECEIPT)), "--genesis-hash", GENESIS_HASH]) == 0
    deep = '["\u2200",' + "[" * 100_000  # in UTF-16, one byte of this letter is a quotation mark
    assert main(["verify", str(saved(deep)), "--genesis-hash", GENESIS_HASH]) == 1
    assert "nested too deeply" in "".join(capsys.readouterr())


@pytest.mark.slow
def test_all_checkers_read_a_receipt_from_windows(tmp_path: Path) -> None:
    cases = [(str(from_windows(tmp_path / one, RECEIPT, one)), GENESIS_HASH) for one in ENCODINGS]
    for is_valid, said in (*map(ask_python, cases), *ask_pages(cases).values(), *ask_javascript(cases).values()):
        assert is_valid, said


@pytest.mark.slow
def test_all_checkers_get_past_a_huge_field_with_little_memory(tmp_path: Path) -> None:
    receipt = json.loads(RECEIPT)
    receipt["state"]["accountProof"] = ["0x" + "ab" * 7_000_000, "0xabc"]
    (file := tmp_path / "huge.json").write_text(json.dumps(receipt))
    case = str(file), GENESIS_HASH
    for _, said in (ask_python(case), ask_pages([case])[case], ask_javascript([case])[case]):
        assert "accountProof[1] has an odd number of digits" in said
    tracemalloc.start()
    ask_python(case)
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < 8 * file.stat().st_size


@pytest.mark.parametrize("options", ["", "--encoding latin-1", "--encoding utf-16-le", "--column serial"])
def test_a_workbook_is_to_be_saved_as_csv(tmp_path: Path, options: str) -> None:
    with zipfile.ZipFile(tmp_path / "list.xlsx", "w", zipfile.ZIP_DEFLATED) as workbook:
        workbook.writestr("xl/worksheets/sheet1.xml", "<worksheet/>")
    (tmp_path / "list.xls").write_bytes(bytes.fromhex("d0cf11e0a1b11ae1").ljust(512, b"\0"))
    for name in ("list.xlsx", "list.xls"):
        printed = in_process(None, "merkle", "build", str(tmp_path / name), *options.split(), code=1)
        assert f'{name} looks like a workbook or a ZIP file. Save the list as "CSV UTF-8"' in printed
        assert "--encoding" not in printed


def test_a_text_is_read_even_if_it_is_named_like_a_workbook(tmp_path: Path) -> None:
    (tmp_path / "list.xls").write_text("PK-1\nPK-2\n")
    assert "2 leaves" in in_process(None, "merkle", "build", str(tmp_path / "list.xls"))
