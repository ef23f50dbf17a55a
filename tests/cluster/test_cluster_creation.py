"""Tests that a new network has all its files, that its secrets are private, and that a crashed `init` can be rerun."""

import json
import os
import stat
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest
from eth_account import Account

from chain.errors import CommandError
from chain.evm.settings import EvmSettings
from chain.genesis import domain_of, parse_genesis
from cluster.configs import render
from cluster.creation import DEV_BALANCE_WEI, create, new_keys, reconfigure
from cluster.network import FILE, NetworkLayout, Ports, dump, load, load_before_creating, local_network, parse
from gateway.config import GatewayConfig
from gateway.config import load_config as load_gateway
from node.config import load_config
from node.rpc.methods.common.dev_accounts import MNEMONIC
from node.storage.guardfile import GuardFile
from psephos.cli import main
from serving.disk.keyfiles import load_key, read_secret
from serving.settings import load_genesis, load_settings


def blank(validators: int = 3, *, dev: bool = True, containers: bool = False) -> NetworkLayout:
    return local_network(validators, Ports(), chain_id=7770, dev=dev, block_interval_ms=150, containers=containers)


@pytest.fixture
def made(tmp_path: Path) -> tuple[Path, NetworkLayout]:
    return tmp_path / "data", create(tmp_path / "data", blank())


def test_the_development_accounts_are_those_of_the_mnemonic(made: tuple[Path, NetworkLayout]) -> None:
    Account.enable_unaudited_hdwallet_features()
    found = [Account.from_mnemonic(MNEMONIC, account_path=f"m/44'/60'/0'/0/{i}").address for i in range(64)]
    genesis = parse_genesis(json.loads((made[0] / "genesis.json").read_text()))
    assert genesis.alloc == {bytes.fromhex(account[2:]): DEV_BALANCE_WEI for account in found}


def test_every_folder_is_self_contained(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, network = made
    assert load(data_dir) == network
    genesis = parse_genesis(json.loads((data_dir / "genesis.json").read_text()))
    domain = domain_of(genesis)
    assert network.genesis_hash == "0x" + domain.genesis_hash.hex()
    assert genesis.anyone_creates_elections
    for process in network:
        assert (data_dir / process.name / "genesis.json").read_bytes() == (data_dir / "genesis.json").read_bytes()
    for process in network.of_kind("validator"):
        config = load_config(data_dir / process.name / "node.toml")
        key = load_key(config.key)
        assert "0x" + key.address.hex() == process.address
        assert key.address in genesis.validators
        GuardFile(config.guard, domain, key.address)
        assert config.rpc.bind == f"127.0.0.1:{process.port}"
        assert config.p2p.bind == config.p2p.advertise == f"127.0.0.1:{process.p2p_port}"
        assert config.p2p.bootnodes == ["http://127.0.0.1:30300"]
        assert config.consensus.block_interval_min_ms == 150
    gateway = network.gateway
    assert gateway is not None
    assert (genesis.gateways, genesis.clients) == ((bytes.fromhex(gateway.address[2:]),), ())
    assert {path.name for path in data_dir.iterdir() if path.is_file()} == {"cluster.json", "genesis.json"}


def test_secret_files_are_readable_only_by_their_owner(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, _ = made
    secret_files = [*data_dir.rglob("*.key"), *data_dir.rglob("*.secret")]
    assert len(secret_files) == 6
    for path in secret_files:
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
        assert len(bytes.fromhex(path.read_text().strip().removeprefix("0x"))) == 32


def test_gateway_config_matches_the_network(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, _ = made
    gateway = tomllib.loads((data_dir / "gateway" / "gateway.toml").read_text())
    assert gateway["bind"] == "127.0.0.1:8000"
    assert gateway["elections"] == {"auto_create": True}
    assert [validator["rpc_url"] for validator in gateway["validators"]] == [
        "http://127.0.0.1:8001",
        "http://127.0.0.1:8002",
        "http://127.0.0.1:8003",
    ]


def test_production_network_has_no_funded_accounts_and_no_auto_create(tmp_path: Path) -> None:
    network = create(tmp_path, blank(dev=False))
    genesis = parse_genesis(json.loads((tmp_path / "genesis.json").read_text()))
    assert not genesis.alloc
    assert not genesis.anyone_creates_elections
    gateway = network.gateway
    assert gateway is not None
    assert "auto_create = false" in render(network, gateway)


def test_containers_reach_each_other_by_name(tmp_path: Path) -> None:
    network = create(tmp_path, blank(containers=True))
    config = load_config(tmp_path / "validator-2" / "node.toml")
    assert config.p2p.bind == "0.0.0.0:30304"
    assert config.p2p.advertise == "validator-2:30304"
    assert config.p2p.bootnodes == ["http://bootnode:30300"]
    assert network.named("gateway").url == "http://gateway:8000"


def test_observer_is_allowlisted_and_does_not_sign(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["init", "--data-dir", str(tmp_path / "d"), "--observer"]) == 0
    network = load(tmp_path / "d")
    assert network is not None
    (observer,) = network.of_kind("observer")
    config = load_config(tmp_path / "d" / "observer" / "node.toml")
    assert not config.sign
    assert not config.guard.exists()
    assert (config.rpc.bind, config.p2p.bind) == ("127.0.0.1:8004", "127.0.0.1:30306")
    assert "0x" + load_key(config.key).address.hex() == observer.address
    genesis = parse_genesis(json.loads(config.genesis.read_text()))
    assert bytes.fromhex(observer.address[2:]) not in genesis.validators
    for validator in network.of_kind("validator"):
        config = load_config(tmp_path / "d" / validator.name / "node.toml")
        assert config.p2p.observers == [observer.address]


def test_a_containers_secrets_are_outside_its_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PSEPHOS_GATEWAY_ALLOW_ANONYMOUS", "true")
    network = create(tmp_path, blank(containers=True))
    for name in ("gateway.key", "master.secret"):
        assert [path.parent.name for path in tmp_path.rglob(name)] == ["gateway-secrets"]
    gateway = load_gateway(tmp_path / "gateway" / "gateway.toml")
    key = load_key(gateway.key)
    assert "0x" + key.address.hex() == network.named("gateway").address
    assert gateway.master_secret.is_file()
    assert parse(dump(network), tmp_path) == network


def test_a_closed_network_lists_who_may_send(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    someone = "0x" + "5a" * 20
    assert main(["init", "--data-dir", str(tmp_path / "a"), "--closed", "--account", someone]) == 0
    assert main(["init", "--data-dir", str(tmp_path / "b"), "--closed"]) == 0
    assert main(["init", "--data-dir", str(tmp_path / "c")]) == 0
    documents = [json.loads((tmp_path / name / "genesis.json").read_bytes()) for name in "abc"]
    lists = [parse_genesis(document).accounts for document in documents]
    assert lists == [(bytes.fromhex(someone[2:]),), (), None]
    assert main(["init", "--data-dir", str(tmp_path / "d"), "--account", someone]) != 0
    assert main(["init", "--data-dir", str(tmp_path / "d"), "--closed", "--account", "0x5a"]) != 0
    assert "expected an address" in capsys.readouterr().err


def test_interrupted_creation_can_be_repeated(tmp_path: Path) -> None:
    first = create(tmp_path, blank())
    (tmp_path / FILE).rename(tmp_path / f"{FILE}.new")  # as if the process was killed before it renamed the file
    assert load_before_creating(tmp_path) is None
    second = create(tmp_path, blank())
    assert load(tmp_path) == second
    assert second.genesis_hash != first.genesis_hash


def test_a_key_is_never_replaced(tmp_path: Path) -> None:
    address = new_keys(tmp_path, "gateway")
    secrets = {name: (tmp_path / name).read_text() for name in ("master.secret", "callback.secret")}
    with pytest.raises(CommandError, match="exists already"):
        new_keys(tmp_path, "gateway")
    assert "0x" + load_key(tmp_path / "gateway.key").address.hex() == address
    (tmp_path / "gateway.key").unlink()
    new_keys(tmp_path, "gateway")
    assert {name: (tmp_path / name).read_text() for name in secrets} == secrets


def test_reconfigure_changes_ports_and_keeps_keys(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, network = made
    moved = replace(network.with_ports(Ports(9000, 9001, 9101, 9100)), block_interval_ms=20)
    key = (data_dir / "validator-1" / "node.key").read_text()
    reconfigure(data_dir, network, moved)
    assert load(data_dir) == moved
    assert load_config(data_dir / "validator-1" / "node.toml").rpc.bind == "127.0.0.1:9001"
    assert (data_dir / "validator-1" / "node.key").read_text() == key


def test_other_ports_make_a_network_forget_its_addresses(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, network = made
    config = data_dir / "validator-2/node.toml"
    config.write_text(config.read_text().replace("peers.json", "mine.json"))
    files = [data_dir / name for name in ("bootnode/records.json", "validator-1/peers.json", "validator-2/mine.json")]
    for file in files:
        file.write_text("{}")
    reconfigure(data_dir, network, faster := replace(network, block_interval_ms=20))
    assert all(map(Path.exists, files))
    reconfigure(data_dir, faster, faster.with_ports(Ports(9000, 9001, 9101, 9100)))
    assert not any(map(Path.exists, files))


def test_reconfigure_keeps_manual_edits(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, network = made
    path = data_dir / "validator-3" / "node.toml"
    path.write_text(path.read_text().replace("round_timeout_ms = 1000  ", "round_timeout_ms = 900") + "# mine\n")
    reconfigure(data_dir, network, network.with_ports(Ports(rpc=9001)))
    config = load_config(path)
    assert (config.rpc.bind, config.consensus.round_timeout_ms) == ("127.0.0.1:9003", 900)
    assert path.read_text().endswith("# mine\n")


def test_a_port_that_was_edited_is_not_overwritten(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, network = made
    path = data_dir / "validator-3" / "node.toml"
    path.write_text(path.read_text().replace(network.named("validator-3").url[7:], "127.0.0.1:7003"))
    with pytest.raises(CommandError, match=r'node\.toml was edited by hand and has no `bind = "127.0.0.1:8003"`'):
        reconfigure(data_dir, network, network.with_ports(Ports(rpc=9001)))
    assert load(data_dir) == network


def test_reconfigure_can_be_repeated(made: tuple[Path, NetworkLayout]) -> None:
    data_dir, network = made
    moved = network.with_ports(Ports(9000, 9001, 9101, 9100))
    for _ in range(2):  # again, as if the first call was killed before it wrote cluster.json
        reconfigure(data_dir, network, moved)
    assert load_config(data_dir / "validator-2" / "node.toml").p2p.advertise == "127.0.0.1:9102"
    assert f'rpc_url = "{moved.named("validator-2").url}"' in (data_dir / "gateway" / "gateway.toml").read_text()
    assert load(data_dir) == moved


def test_init_refuses_an_existing_network_unless_if_missing_is_given(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["init", "--validators", "1", "--data-dir", str(tmp_path / "d")]
    assert main(arguments) == 0
    before = (tmp_path / "d" / FILE).read_text()
    assert main(arguments) == 1
    assert "already holds a network" in capsys.readouterr().err
    assert main([*arguments, "--if-missing"]) == 0
    assert (tmp_path / "d" / FILE).read_text() == before


def test_genesis_builds_a_network_from_addresses_without_private_keys(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    addresses = []
    for host, kind in (("alpha", "validator"), ("beta", "validator"), ("gamma", "gateway")):
        assert main(["keys", "new", "--folder", str(tmp_path / host), "--kind", kind]) == 0
        addresses.append(capsys.readouterr().out.strip())
    arguments = ["genesis", "--data-dir", str(tmp_path / "out"), "--bootnode", "boot.example"]
    arguments += ["--validator", f"{addresses[0]}@alpha.example", "--validator", f"{addresses[1]}@beta.example:4000"]
    arguments += ["--gateway", f"{addresses[2]}@gamma.example", "--chain-id", "99"]
    assert main(arguments) == 0
    assert not list((tmp_path / "out").rglob("*.key"))
    assert not list((tmp_path / "out").rglob("master.secret"))
    os.replace(tmp_path / "beta" / "node.key", tmp_path / "out" / "validator-2" / "node.key")
    config = load_config(tmp_path / "out" / "validator-2" / "node.toml")
    assert "0x" + load_key(config.key).address.hex() == addresses[1]
    assert config.p2p.advertise == "beta.example:4000"
    assert config.p2p.bootnodes == ["http://boot.example:30300"]
    assert config.metrics.bind == "127.0.0.1:9700"
    genesis = parse_genesis(json.loads(config.genesis.read_text()))
    assert genesis.chain_id == 99
    assert genesis.validators == tuple(sorted(bytes.fromhex(address[2:]) for address in addresses[:2]))


def test_processes_that_share_a_host_share_no_port(tmp_path: Path) -> None:
    arguments = ["genesis", "--data-dir", str(tmp_path / "out"), "--bootnode", "alpha.example"]
    assert main([*arguments, "--validator", f"0x{'11' * 20}@alpha.example"]) == 0
    binds = [
        tomllib.loads((tmp_path / "out" / file).read_text())["metrics"]["bind"]
        for file in ("bootnode/bootnode.toml", "validator-1/node.toml")
    ]
    assert binds == ["127.0.0.1:9700", "127.0.0.1:9701"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--validator", "0x12@host"], "expected an address, 0x and 40 hex digits, not '0x12'"),
        (["--validator", "0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee@host"], "wrong checksum (EIP-55)"),
        (["--validator", "0x" + "1" * 40], "expected ADDRESS@HOST"),
        (["--validator", "0x" + "1" * 40 + "@ho st"], "host name"),
        (["--validator", "0x" + "1" * 40 + "@a", "--validator", "0x" + "1" * 40 + "@b"], "given twice"),
        (["--validator", "0x" + "1" * 40 + "@a", "--chain-id", "0"], "--chain-id 0"),
        (["--validator", "0x" + "1" * 40 + "@a", "--bootnode", "root@b"], "--bootnode root@b: "),
    ],
)
def test_genesis_explains_invalid_options(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], arguments: list[str], message: str
) -> None:
    assert main(["genesis", "--data-dir", str(tmp_path / "out"), *arguments]) == 1
    assert message in capsys.readouterr().err
    assert not (tmp_path / "out").exists()


def test_up_refuses_to_change_the_validator_count_or_chain_id(
    made: tuple[Path, NetworkLayout], capsys: pytest.CaptureFixture[str]
) -> None:
    data_dir, network = made
    for option, value, message in (("--validators", "4", "3 validators, not 4"), ("--chain-id", "5", "chain 7770")):
        assert main(["up", "--data-dir", str(data_dir), option, value]) == 1
        assert message in capsys.readouterr().err
    assert (data_dir / FILE).read_text() == dump(network)


def test_evm_gas_and_alloc_reach_genesis_and_cannot_change(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    data_dir, file, address = tmp_path / "data", tmp_path / "alloc.json", b"\xca" * 20
    place = ["--data-dir", str(data_dir), "--alloc", str(file)]

    def refusal(*arguments: str) -> str:
        assert main([*arguments, *place]) == 1
        return " ".join(capsys.readouterr().err.split())

    assert "No such file" in refusal("init")
    file.write_text(json.dumps({"config": {}, "alloc": {address.hex(): {"code": "0x00", "storage": {"0x1": "0x2"}}}}))
    assert "(option --evm)" in refusal("init")
    assert "--evm-gas 7: must be from 100000" in refusal("up", "--evm-gas", "7")
    assert not data_dir.exists()
    assert main(["init", "--evm-gas", "5000000", *place]) == 0
    genesis = parse_genesis(json.loads((data_dir / "genesis.json").read_text()))
    assert (genesis.evm, genesis.contents) == (EvmSettings(5_000_000), {address: (0, b"\0", {1: 2})})
    assert "made with --evm-gas 5000000" in refusal("up", "--evm-gas", "6000000")
    file.write_text(json.dumps({address.hex(): {"code": "0x01"}}))
    assert "without some accounts" in refusal("up", "--evm")


def test_gateways_have_their_own_ports_and_are_the_only_accounts_with_their_rights(tmp_path: Path) -> None:
    network = create(tmp_path, local_network(3, Ports(), chain_id=1, dev=True, block_interval_ms=100, gateways=2))
    assert [(one.name, one.port) for one in network.of_kind("gateway")] == [("gateway", 8000), ("gateway-2", 8004)]
    genesis = load_genesis(tmp_path / "genesis.json")
    assert sorted(genesis.names[address] for address in genesis.gateways) == ["gateway", "gateway-2"]


@pytest.mark.parametrize("containers", [False, True])
def test_the_gateways_of_a_new_network_share_their_secrets(tmp_path: Path, containers: bool) -> None:
    network = local_network(3, Ports(), chain_id=1, dev=True, block_interval_ms=100, gateways=3, containers=containers)
    found = []
    for gateway in create(tmp_path, network).of_kind("gateway"):
        config = load_settings(GatewayConfig, tmp_path / gateway.name / "gateway.toml")
        assert config.callbacks.secret.parent == config.master_secret.parent
        found.append((read_secret(config.master_secret, "master"), read_secret(config.callbacks.secret, "callbacks'")))
    ((master_secret, callback_secret),) = set(found)
    assert len(found) == 3
    assert master_secret != callback_secret, "the receivers of callbacks know the second"
