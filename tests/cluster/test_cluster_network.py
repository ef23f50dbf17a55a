"""Tests that cluster.json round-trips, that overlapping ports are reported, and that unrelated folders are refused."""

from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.errors import CommandError
from chain.formats import FORMAT, FormatError
from cluster.network import FILE, NetworkLayout, Ports, dump, load, load_before_creating, local_network, parse, require

ports = st.integers(-5, 70_000)


def three(**changes: int) -> NetworkLayout:
    return local_network(3, Ports(**changes), chain_id=7770, dev=True, block_interval_ms=100)


@given(st.integers(1, 7), st.integers(1, 2**62), st.booleans(), st.integers(1, 10_000), st.booleans())
def test_network_survives_dump_and_parse(
    validators: int, chain_id: int, dev: bool, interval_ms: int, containers: bool
) -> None:
    network = local_network(
        validators, Ports(), chain_id=chain_id, dev=dev, block_interval_ms=interval_ms, containers=containers
    )
    network = replace(network, genesis_hash="0x" + "ab" * 32)
    assert parse(dump(network), Path("cluster.json")) == network


def test_default_ports_are_the_documented_ones() -> None:
    found = {process.name: process.ports for process in three()}
    assert found == {
        "bootnode": (30300,),
        "validator-1": (8001, 30303),
        "validator-2": (8002, 30304),
        "validator-3": (8003, 30305),
        "gateway": (8000,),
    }
    assert {process.bind for process in three()} == {"127.0.0.1"}


@given(st.integers(1, 7), ports, ports, ports, ports)
def test_overlapping_or_impossible_ports_are_refused(count: int, gateway: int, rpc: int, p2p: int, boot: int) -> None:
    chosen = Ports(gateway, rpc, p2p, boot)
    used = [gateway, boot, *range(rpc, rpc + count), *range(p2p, p2p + count)]
    fine = len(set(used)) == len(used) and min(used) >= 1 and max(used) <= 65_535
    if fine:
        chosen.check(count)
        network = local_network(count, chosen, chain_id=1, dev=False, block_interval_ms=1)
        assert sorted(port for process in network for port in process.ports) == sorted(used)
        assert network.ports == chosen
    else:
        with pytest.raises(CommandError):
            chosen.check(count)


def test_separate_hosts_may_use_the_same_port() -> None:
    chosen = Ports(gateway=8003)
    with pytest.raises(CommandError, match="port 8003 belongs to both"):
        chosen.check(3)
    chosen.check(3, hosts_apart=True)
    with pytest.raises(CommandError, match="port 9000 belongs to both"):
        Ports(rpc=9000, p2p=9000).check(3, hosts_apart=True)


@pytest.mark.parametrize("validators", [0, 32, -1])
def test_validator_count_outside_its_range_is_refused(validators: int) -> None:
    with pytest.raises(CommandError, match="from 1 to 31"):
        local_network(validators, Ports(), chain_id=1, dev=False, block_interval_ms=1)


def test_unknown_process_name_error_lists_the_valid_names() -> None:
    with pytest.raises(CommandError, match=r"bootnode, validator-1, validator-2, validator-3, gateway"):
        three().named("validator-4")


def test_missing_or_empty_folder_holds_no_network(tmp_path: Path) -> None:
    assert load(tmp_path / "absent") is None
    assert load(tmp_path) is None
    (tmp_path / "validator-1").mkdir()  # a volume's empty mount point does not count as a network
    assert load_before_creating(tmp_path) is None
    with pytest.raises(CommandError, match="holds no network"):
        require(tmp_path)


def test_folder_with_unrelated_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "cat.png").write_bytes(b"")
    with pytest.raises(CommandError, match=r"photos/cat\.png.*a new or empty folder"):
        load_before_creating(tmp_path)
    (tmp_path / "file").write_text("")
    with pytest.raises(CommandError, match="not a folder"):
        load_before_creating(tmp_path / "file")


def test_interrupted_init_counts_as_no_network(tmp_path: Path) -> None:
    (tmp_path / f"{FILE}.new").write_text(dump(three()))
    (tmp_path / "validator-1").mkdir()
    (tmp_path / "validator-1" / "node.key").write_text("half")
    assert load(tmp_path) is None


@pytest.mark.parametrize("text", ["", "{", "[]", '{"format": "x"}', f'{{"format": {FORMAT}, "chainId": "x"}}'])
def test_damaged_cluster_file_is_reported_as_damaged(tmp_path: Path, text: str) -> None:
    (tmp_path / FILE).write_text(text)
    with pytest.raises(CommandError, match="is damaged"):
        load(tmp_path)


def test_unknown_format_version_is_reported(tmp_path: Path) -> None:
    (tmp_path / FILE).write_text(dump(three()).replace(f'"format": {FORMAT}', '"format": 999'))
    with pytest.raises(FormatError, match=r"format 999.*run the newer one"):
        load(tmp_path)
