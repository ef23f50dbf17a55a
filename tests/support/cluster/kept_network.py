"""Makes the small network that is kept in tests/data, so that later versions prove that they open it.

Run by hand, once for a release:
`python -m tests.support.cluster.kept_network tests/data/release-VERSION/network.tar.xz`.
The archive holds `data` (the stopped network), `backup`, `receipts`, `records` and `facts.json`.
"""

import base64
import csv
import json
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

import httpx

from chain.election.definition import read_definition
from chain.election.question import marks_of
from chain.election.signed import sign_ballot
from chain.secret.ballot import derive_credential
from serving.disk.keyfiles import random_scalar
from tests.support.chain.assembler import assemble, creation_of
from tests.support.cluster.organiser import COUNTED_S, Organiser, in_process
from tests.support.cluster.processes import Cluster, until

OPEN, SIGNED, SECRET, SHUFFLED, RANKED, UNCOUNTED, ENDLESS = range(11, 18)
TREES = ["ash", "birch", "elm"]
CHOOSE = {"title": "Which tree?", "options": TREES}
RANK_AND_SCORE = [
    CHOOSE | {"type": "rank", "method": "schulze"},
    CHOOSE | {"type": "rank", "method": "stv", "seats": 2},
    CHOOSE | {"type": "score", "method": "star"},
    CHOOSE | {"type": "rank", "method": "schulze", "none_of_the_above": 1},
]
STORE = assemble("0 CALLDATALOAD 0 SSTORE  7 0 0 LOG1 STOP")  # stores its input in slot 0, and emits an event
PENDING_BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
NON_MEMBER = "0x" + "ab" * 20
UNCOUNTED_OPEN_S = 40
LEFT_OUT = ("logs", "run", "LOG", "LOG.old", "metrics.url", "operators.url")


def done(response: httpx.Response, status: int = 200) -> Any:
    assert response.status_code == status, response.text
    return response.json()


class Maker:
    """Fills a running network through its public interfaces, and saves documents in `folder`."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.folder, self.api = cluster, folder, Organiser(cluster, 0)
        self.facts: dict[str, Any] = {"results": {}, "calls": []}
        for name in ("receipts", "records"):
            (folder / name).mkdir()

    def save(self, name: str, path: str) -> None:
        (self.folder / name).write_bytes(self.api.get(path).raise_for_status().content)

    def create(self, id_: int, kinds: str, **rules: Any) -> Organiser:
        body = {"title": "Which tree?", "kinds": kinds, **({} if "questions" in rules else CHOOSE), **rules}
        if kinds == "secret":
            body.setdefault("closes_at", int(time.time()) + 3600)
        done(self.api.post("/api/elections", election_id=id_, **body), 201)
        return Organiser(self.cluster, id_)

    def finish(self, election: Organiser, total: int, receipts: dict[str, str]) -> None:
        """Close an election. Keep its result, its record, and a receipt for each query in `receipts`."""
        result = election.final()
        assert (result["total"], result["verified"]) == (total, True), result
        self.facts["results"][election.id] = {name: result[name] for name in ("questions", "total", "total_weight")}
        self.save(f"records/{election.id}", f"{election.path}/record")
        self.save(f"receipts/head-{election.id}.json", f"/log/{election.id}/head")
        for name, query in receipts.items():
            self.save(f"receipts/{name}.json", f"/api/votes/receipt?election_id={election.id}&{query}")

    def open_and_sealed(self) -> None:
        election = self.create(OPEN, "both")
        done(election.vote(voter_id="ada", choice=2, transaction_id="open"))
        done(election.vote(voter_id="bo", encrypted_vote="b3BhcXVl", transaction_id="sealed"))
        self.finish(election, 2, {"open": "transaction_id=open&choice=2", "sealed": "transaction_id=sealed"})

    def signed(self, scratch: Path) -> None:
        election, slips = self.create(SIGNED, "open", credentials="codes"), scratch / "slips.csv"
        files = "--table", str(scratch / "table.csv"), "--out", str(slips)
        in_process(self.cluster, "election", "codes", str(SIGNED), "--count", "3", "--freeze", *files)
        shown = election.show()
        marks = marks_of(read_definition(shown["definition"].encode()).questions, [[1]])
        for row in list(csv.DictReader(slips.read_text().splitlines()))[:2]:
            credential = derive_credential(shown["uuid"], row["code"])
            ballot = sign_ballot(bytes.fromhex(shown["definition_hash"][2:]), credential, marks, random_scalar)
            body = {"signed_vote": base64.b64encode(ballot).decode(), "receipt": True}
            receipt = done(election.post(f"{election.path}/ballot", **body))["receipt"]
        (self.folder / "receipts/signed.json").write_text(json.dumps(receipt))
        self.finish(election, 2, {})

    def secret(self) -> None:
        """Voters have weights, and one of them votes again."""
        election = self.create(SECRET, "secret", roll=True, revote=True)
        voters = [{"voter_id": name, "weight": weight} for name, weight in (("ada", 1), ("bo", 10), ("cy", 100))]
        done(election.post(f"{election.path}/roll", add=voters, freeze=True))
        for number, (voter, choice) in enumerate((("ada", 0), ("bo", 0), ("cy", 2), ("bo", 1))):
            done(election.vote(voter_id=voter, choice=choice, transaction_id=f"t{number}"))
        self.finish(election, 3, {"secret": "transaction_id=t3"})
        assert [row["count"] for row in election.results()["results"]] == [1, 10, 100]

    def ranked(self, id_: int, kinds: str) -> None:
        election = self.create(id_, kinds, questions=RANK_AND_SCORE)
        for number, marks in enumerate(((1, 2, 3), (1, 3, 2), (2, 1, 3), (1, 2, 3), (3, 1, 2))):
            answers = [dict(zip(TREES, marks, strict=True))] * len(RANK_AND_SCORE)
            done(election.vote(voter_id=f"voter {number}", answers=answers, transaction_id=f"t{number}"))
        self.finish(election, 5, {f"ranked-{kinds}": "transaction_id=t0"})

    def products(self, scratch: Path) -> None:
        (file := scratch / "serials.txt").write_text("SN-1\nSN-2\nSN-3\n")
        batch = json.loads(self.cluster.verb("anchor", str(file), "--json"))["batch_id"]
        self.facts["batch"] = batch
        self.save("receipts/anchor.json", f"/v1/anchor/{batch}/receipt")
        self.save("receipts/head-anchors.json", "/log/anchors/head")
        prove = "merkle", "prove", f"{file}.tree", "--leaf", "SN-2", "--anchor"
        receipt = self.cluster.psephos(*prove, str(self.folder / "receipts/anchor.json")).stdout
        (self.folder / "receipts/product.json").write_text(receipt)

    def transact(self, **fields: str) -> Any:
        call = self.cluster.call
        sent = call(1, "eth_sendTransaction", {"from": call(1, "eth_accounts")[0], **fields})
        until(lambda: call(1, "eth_getTransactionReceipt", sent) is not None, COUNTED_S, "the transaction is final")
        receipt = call(1, "eth_getTransactionReceipt", sent)
        assert receipt["status"] == "0x1", receipt
        self.note("eth_getTransactionReceipt", sent)
        return receipt

    def note(self, method: str, *parameters: Any) -> None:
        """Keep a JSON-RPC call with its result, which must never change."""
        self.facts["calls"].append([method, parameters, self.cluster.call(1, method, *parameters)])

    def transfer_and_contract(self) -> None:
        self.transact(to=NON_MEMBER, value="0x2a")
        contract = self.transact(data="0x" + creation_of(STORE).hex())["contractAddress"]
        self.transact(to=contract, data="0x" + "cd" * 32)
        self.note("eth_getBalance", NON_MEMBER, "latest")
        self.note("eth_getStorageAt", contract, "0x0", "latest")
        self.note("eth_getLogs", {"fromBlock": "0x0", "address": contract})

    def change_validators(self) -> None:
        for change in ("add", "remove"):
            in_process(self.cluster, "validators", "propose", change, "0x" + "ef" * 20, "--yes")

    def unfinished_work(self) -> None:
        """Stop with a secret election that ends meanwhile, and with a ballot and an anchor only in the journal."""
        endless = self.create(ENDLESS, "open")
        done(endless.vote(voter_id="ada", choice=0, transaction_id="final"))
        closes_at = int(time.time()) + UNCOUNTED_OPEN_S
        uncounted = self.create(UNCOUNTED, "secret", closes_at=closes_at, delivery_grace_s=0)
        for number, choice in enumerate((2, 1, 2)):
            done(uncounted.vote(voter_id=f"voter {number}", choice=choice))
        self.note("eth_getBlockByNumber", hex(self.cluster.height(1)), False)
        for number in (3, 2, 1):
            in_process(self.cluster, "kill", f"validator-{number}")
        assert time.time() < closes_at, "the machine was too slow: run this again"
        for path, body in (
            ("/api/votes/submit", {"election_id": ENDLESS, "voter_id": "bo", "choice": 1, "transaction_id": "pending"}),
            ("/v1/anchor", {"batch_id": PENDING_BATCH, "merkle_root": "ab" * 32, "product_count": 7}),
        ):
            done(self.cluster.http.post(self.cluster.gateway_url + path, json=body), 202)


def fill(cluster: Cluster, folder: Path, scratch: Path) -> dict[str, Any]:
    """Start and fill the network. Returns the facts that a later version must find again."""
    cluster.up("--evm")
    until(lambda: "Key 1 is in force" in in_process(cluster, "trustees", "list"), COUNTED_S, "the trustees have a key")
    maker = Maker(cluster, folder)
    maker.open_and_sealed()
    maker.transfer_and_contract()
    maker.secret()
    maker.ranked(SHUFFLED, "secret")
    maker.change_validators()
    maker.signed(scratch)
    maker.ranked(RANKED, "open")
    maker.products(scratch)
    in_process(cluster, "gateways", "propose", "add", "0x" + "cd" * 20)  # late, since a closed election waits for it
    maker.facts["backup_height"] = cluster.height(1)
    in_process(None, "backup", str(folder / "backup"), "--node", str(cluster.data_dir / "validator-1"))
    maker.unfinished_work()
    return maker.facts


def make(archive: Path) -> None:
    """Write a new archive. Raises FileExistsError, since the archive of a release must never be replaced."""
    if archive.exists():
        raise FileExistsError(f"{archive} exists, and a release's network is never made anew: choose another name")
    with tempfile.TemporaryDirectory() as scratch:
        (folder := Path(scratch) / "kept").mkdir()
        cluster = Cluster(folder / "data")
        try:
            (folder / "facts.json").write_text(json.dumps(fill(cluster, folder, Path(scratch)), indent=1))
        finally:
            cluster.destroy()
        paths = [path for path in sorted(folder.rglob("*")) if not set(path.relative_to(folder).parts) & {*LEFT_OUT}]
        assert not [path for path in paths if path.is_file() and scratch.encode() in path.read_bytes()]
        with tarfile.open(archive, "w:xz") as tar:
            for path in paths:
                tar.add(path, path.relative_to(folder), recursive=False, filter=_without_owner)


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return member


if __name__ == "__main__":
    make(Path(sys.argv[1]))
