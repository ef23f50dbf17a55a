"""After a real recovery, whoever has validator-4's key sends the others lost seals, or claims a far round."""

import asyncio
import json
import shutil
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chain.finality import MessageKind, Statement
from chain.genesis import domain_of
from node.consensus.codec import encode_message
from node.consensus.messages import Message, SignedStatement
from node.p2p.framing import encode_frame
from node.p2p.kinds import FrameKind
from node.p2p.payloads import pack_status
from node.p2p.session import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Hello, encode_hello
from node.p2p.tls import make_credentials
from node.storage.guardfile import GuardFile
from serving.disk.keyfiles import load_key
from serving.settings import load_genesis
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

WITHIN_S = 120
HONEST = (1, 2, 3)
FAR = 2**31


def make_blocks(cluster: Cluster, count: int) -> None:
    account = cluster.call(1, "eth_accounts")[0]
    for _ in range(count):
        sent = cluster.call(1, "eth_sendTransaction", {"from": account, "to": account})
        until(lambda: bool(cluster.call(1, "eth_getTransactionReceipt", sent)), WITHIN_S, "a block")  # noqa: B023


def ready(cluster: Cluster, number: int) -> Any:
    return cluster.http.get(cluster.rpc_url(number) + "/ready").json()


def seals_of(cluster: Cluster, height: int) -> dict[str, bytes]:
    """Each sealer's COMMIT of a block, as it travels between nodes."""
    certificate = cluster.call(1, "poa_getCertificate", hex(height))
    commit = Statement(
        MessageKind.COMMIT, height, int(certificate["round"], 16), bytes.fromhex(certificate["blockHash"][2:])
    )
    return {
        seal["validator"]: encode_message(Message(SignedStatement(commit, bytes.fromhex(seal["signature"][2:]))))
        for seal in certificate["seals"]
    }


def lose_blocks(cluster: Cluster, backup: Path) -> dict[str, bytes]:
    """Recover from an older backup, and leave validator-4 stopped. Returns the seals of the last lost block."""
    data = cluster.data_dir
    cluster.up()
    cluster.verb("kill", "gateway")
    in_process(None, "backup", str(backup), "--node", str(data / "validator-1"))
    make_blocks(cluster, 20)
    cluster.verb("kill", "validator-4")
    make_blocks(cluster, 2)
    seals = seals_of(cluster, cluster.height(1))
    for number in HONEST:
        cluster.verb("kill", f"validator-{number}")
    height = str(json.loads((backup / "backup.json").read_text())["height"])
    point = "--height", height, "--timestamp", str(int(time.time()) + 1), "--yes"
    in_process(None, "recovery", *map(str, data.rglob("genesis.json")), *point)
    for number in HONEST:
        folder = data / f"validator-{number}"
        assert "docs/guides/lost-blocks.md" in in_process(None, "restore", str(backup), "--node", str(folder))
        (folder / "guard").unlink()
        in_process(None, "guard", "resume", str(folder), "--above", height, "--yes")
        cluster.verb("start", folder.name)
    make_blocks(cluster, 1)
    return seals


async def visit(cluster: Cluster, number: int, seals: dict[str, bytes], round_: int = 0) -> asyncio.StreamWriter:
    """Connect as validator-4, send the validator its seal if there is one, and claim its head and `round_`."""
    folder, status = cluster.data_dir / "validator-4", cluster.call(number, "poa_status")
    key, domain = load_key(folder / "node.key", None), domain_of(load_genesis(folder / "genesis.json"))
    tls = make_credentials(key, Ed25519PrivateKey.generate(), domain, now_s=int(time.time())).client
    _, writer = await asyncio.open_connection("127.0.0.1", cluster.ports["p2p"] + number - 1, ssl=tls)
    height = int(status["height"], 16)
    hello = Hello(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, height, "liar", "127.0.0.1:1", 1)
    writer.write(encode_frame(FrameKind.HELLO, encode_hello(hello)))
    if seals:
        writer.write(encode_frame(FrameKind.CONSENSUS, seals[status["address"]]))
    claim = pack_status(height, bytes.fromhex(status["blockHash"][2:]), True, round_)
    writer.write(encode_frame(FrameKind.STATUS, claim))
    await writer.drain()
    return writer


async def visit_all(cluster: Cluster, seals: dict[str, bytes]) -> None:
    """Each validator names the visitor if, and only if, it has brought a seal."""
    byzantine = "0x" + load_key(cluster.data_dir / "validator-4" / "node.key", None).address.hex()
    for number in HONEST:

        def has_told_its_head(number: int = number) -> bool:
            return any(
                one["address"] == byzantine and one["height"] for one in cluster.call(number, "poa_status")["peers"]
            )

        def is_named(number: int = number) -> bool:
            return f"sent back by {byzantine}" in str(ready(cluster, number))

        writer = await visit(cluster, number, seals)
        try:
            await asyncio.to_thread(until, is_named if seals else has_told_its_head, WITHIN_S, "the visit is noticed")
            assert is_named() == bool(seals)
        finally:
            writer.transport.abort()


def test_the_chain_goes_on_and_the_byzantine_node_is_named(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "data", validators=4)
    try:
        seals = lose_blocks(cluster, tmp_path / "backup")
        for brought in ({}, seals):  # an honest visit is the control
            asyncio.run(visit_all(cluster, brought))
            make_blocks(cluster, 2)  # this needs all three
        cluster.verb("kill", "validator-1")
        cluster.verb("start", "validator-1")
        make_blocks(cluster, 2)

        lost = cluster.data_dir / "validator-4"
        assert "this chain is the lost one" in in_process(cluster, "start", "validator-4", code=1)
        shutil.rmtree(lost / "chain")
        (lost / "guard").unlink()
        cluster.verb("start", "validator-4")
        until(lambda: ready(cluster, 4)["ready"], WITHIN_S, "validator-4 signs again")
    finally:
        cluster.destroy()


def resume_guards(cluster: Cluster, *options: str) -> None:
    for number in HONEST:
        cluster.verb("kill", f"validator-{number}")
    for number in HONEST:
        folder = cluster.data_dir / f"validator-{number}"
        (folder / "guard").unlink()
        in_process(None, "guard", "resume", str(folder), *options, "--yes")
        cluster.verb("start", folder.name)

    def have_met() -> bool:
        told = [cluster.call(number, "poa_status") for number in HONEST]
        return all([peer["height"] for peer in one["peers"]] == [one["height"]] * 2 for one in told)

    until(have_met, WITHIN_S, "all know each other's heads")


async def claim_and_leave(cluster: Cluster, number: int, round_: int) -> None:
    def has_heard_all() -> bool:
        return sum(bool(peer["height"]) for peer in cluster.call(number, "poa_status")["peers"]) == 3

    writer = await visit(cluster, number, {}, round_)
    try:
        await asyncio.to_thread(until, has_heard_all, WITHIN_S, "the visit is noticed")
    finally:
        writer.transport.abort()


def test_a_far_round_that_one_validator_claims_is_not_written_and_one_that_was_is_named(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "data", validators=4)
    try:
        cluster.up()
        cluster.verb("kill", "gateway")
        cluster.verb("kill", "validator-4")
        make_blocks(cluster, 1)
        resume_guards(cluster)
        asyncio.run(claim_and_leave(cluster, 3, FAR))
        assert f"claims round {FAR}" in str(ready(cluster, 3)["concerns"])
        asyncio.run(claim_and_leave(cluster, 1, 0))
        asyncio.run(claim_and_leave(cluster, 2, 0))
        make_blocks(cluster, 2)  # this needs all three

        cluster.verb("kill", "validator-3")
        folder = cluster.data_dir / "validator-3"
        address = load_key(folder / "node.key", None).address
        with closing(GuardFile(folder / "guard", domain_of(load_genesis(folder / "genesis.json")), address)) as file:
            head = max(cluster.height(1), cluster.height(2), file.state.height - 1)
            file.state.note_floor(head, None, FAR)  # as release 1.2.0 did
            file.append(file.state.flush())
        cluster.verb("start", "validator-3")
        until(lambda: "overdue" in str(ready(cluster, 1)["concerns"]), WITHIN_S, "the block is overdue")
        assert cluster.http.get(cluster.rpc_url(1) + "/ready").status_code == 200
        printed = cluster.psephos("status", "--json", "--data-dir", str(cluster.data_dir)).stdout
        assert f"height {head + 1} is overdue" in printed
        assert f"validator-3 0x{address.hex()} (last heard in round {FAR})" in printed

        resume_guards(cluster, "--above", str(head))
        make_blocks(cluster, 2)
        assert ready(cluster, 1)["concerns"] == []
    finally:
        cluster.destroy()


def test_up_leads_from_an_older_backup_to_the_manual(cluster: Cluster, tmp_path: Path) -> None:
    cluster.up()
    in_process(None, "backup", str(tmp_path / "backup"), "--node", str(cluster.data_dir / "validator-1"))
    make_blocks(cluster, 4)
    cluster.verb("down")
    for number in HONEST:
        in_process(None, "restore", str(tmp_path / "backup"), "--node", str(cluster.data_dir / f"validator-{number}"))
    done = cluster.psephos(*cluster.up_arguments, "--detach", check=False)
    assert done.returncode == 1  # no quorum can sign
    assert done.stderr.count("docs/guides/lost-blocks.md") == 1


def test_status_names_a_point_whose_time_has_not_come_and_which_the_gateway_lacks(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "data", validators=1)
    try:
        cluster.up()
        cluster.verb("kill", "validator-1")
        folder = cluster.data_dir / "validator-1"
        head = json.loads(in_process(None, "guard", "show", str(folder), "--json"))["height"]
        point = "--height", str(head), "--timestamp", str(int(time.time()) + 3_000), "--yes"
        in_process(None, "recovery", str(folder / "genesis.json"), *point)
        cluster.verb("start", "validator-1")

        def both_are_told() -> bool:
            printed = cluster.psephos("status", "--json", "--data-dir", str(cluster.data_dir), check=False).stdout
            health = {row["name"]: row["health"] for row in json.loads(printed)["processes"]}
            return "until the clock reaches" in health["validator-1"] and "recovery point" in health["gateway"]

        until(both_are_told, WITHIN_S, "status tells both")
    finally:
        cluster.destroy()
