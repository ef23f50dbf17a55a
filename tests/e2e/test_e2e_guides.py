"""Runs the documents' shell blocks that need no more than one validator. Only ports and placeholders are changed."""

import re
import shlex
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from aiosmtpd.smtp import AuthResult

from gateway.access import hash_api_key
from serving.disk.keyfiles import store_key
from tests.support.cluster.mailbox import mailbox
from tests.support.cluster.organiser import COUNTED_S, Organiser, in_process
from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, until, with_cluster_ports
from tests.support.docs.documents import section
from tests.support.docs.shell_blocks import blocks_under, paste, run_block
from tests.support.pages.election_pages import rows_of
from tests.support.readers.outside_checkers import install_javascript
from tests.support.readers.publishing import KEY

pytestmark = pytest.mark.e2e

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A network whose election 1 has the ballot `tx-1`."""
    one = Cluster(tmp_path_factory.mktemp("guides") / "data", validators=1)
    try:
        one.up()
        ballot = {"voter_id": "ada", "choice": 0, "transaction_id": "tx-1"}
        until(lambda: Organiser(one, 1).vote(**ballot).status_code == 200, COUNTED_S, "the ballot is final")
        yield one
    finally:
        one.destroy()


@pytest.fixture
def folder(network: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The reader's folder, with the network in ./data."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").symlink_to(network.data_dir)
    (tmp_path / "genesis.json").symlink_to(network.data_dir / "genesis.json")
    return tmp_path


def test_an_election_is_held_from_the_command_line(network: Cluster, folder: Path) -> None:
    (meeting,) = re.findall(r"(?ms)^```json\n(.*?)^```$", section("Elections from the command line"))
    Path("meeting.json").write_text(meeting)
    Path("members.csv").write_text("".join(f"Member {letter}\n" for letter in "abcdefghijklmnopq"))
    steps = "".join(blocks_under("Elections from the command line"))
    run_block(steps.replace(" ID", " 42").replace("SLIP", "17"), network, folder)
    assert (len(rows_of(Path("slips.csv"))), len(rows_of(Path("another.csv")))) == (17, 1)
    assert Organiser(network, 42).show()["state"] != "open"


@pytest.mark.filterwarnings("ignore:Session.login_data is deprecated")  # aiosmtpd warns of its own code
def test_links_and_reminders_are_mailed(network: Cluster, folder: Path) -> None:
    Path("roll.csv").write_text("name,email\nBo,bo@club.example\n")
    Path("password.txt").write_text("right\n")
    for words in (
        "create 7 --title Trees --option ash --option elm --kind open --codes --closes 1h",
        f"codes 7 --voters roll.csv --out slips.csv --table table.csv --site {network.gateway_url}",
    ):
        in_process(network, "election", *words.split())
    block = "".join(blocks_under("Sending mail")).replace(" ID ", " 7 ")
    with mailbox(authenticator=lambda *_: AuthResult(success=True), auth_require_tls=False) as box:
        block = block.replace("smtps://mail.example", box.url).replace("https://vote.example", network.gateway_url)
        run_block(block.replace("password.txt", "password.txt --yes"), network, folder)  # these links are local
    assert [to for to, _ in box.got] == ["bo@club.example"] * 2


def test_a_voter_encrypts_on_her_own_computer(network: Cluster, folder: Path) -> None:
    election = Organiser(network, 8).create(options=["owl", "wren"], credentials="codes")
    in_process(network, "election", "codes", "8", "--count", "5", "--out", "slips.csv", "--table", "table.csv")
    (block,) = blocks_under("Voters' codes")
    ballot = run_block(f"exec <<< '{rows_of(Path('slips.csv'))[0]['code']}'\n{block}", network, folder)
    assert election.post(f"{election.path}/ballot", encrypted_vote=ballot.strip()).json()["status"] == "confirmed"


def test_api_keys_are_made(network: Cluster, folder: Path) -> None:
    (block,) = blocks_under("API keys")
    assert run_block(block, network, folder).startswith("psk_")
    key, digest = run_block(blocks_under("Reaching the voters")[0], network, folder).split()
    assert hash_api_key(key) == digest


def test_receipts_are_fetched_and_checked(network: Cluster, folder: Path) -> None:
    install_javascript()
    Path("docs").symlink_to(ROOT / "docs")
    Path("products.csv").write_text("serial\nSN-0041\nSN-0042\n")
    root = in_process(None, "merkle", "build", "products.csv", "--column", "serial")
    api = Organiser(network, 1)
    anchor = {"merkle_root": re.findall("[0-9a-f]{64}", root)[0], "product_count": 2, "algorithm": "rfc6962-sha256"}
    api.post("/v1/anchor", batch_id=BATCH, **anchor).raise_for_status()
    until(lambda: api.get(f"/v1/anchor/{BATCH}/receipt").status_code == 200, COUNTED_S, "the anchor is final")
    tracker = api.vote(voter_id="ada", choice=0, transaction_id="tx-1").json()["tracker"]
    genesis_hash = network.call(1, "eth_getBlockByNumber", "0x0")["hash"]
    receipts = "".join(blocks_under("Receipts that anyone can check offline"))
    (products,) = blocks_under("Trees of products")
    receipts = receipts.replace("--tracker T", f"--tracker {tracker}").replace("0xGENESIS_HASH", genesis_hash)
    assert run_block(receipts + products, network, folder).count("The document is valid.") == 3

    Path("products.csv").unlink()
    of_no_vote = blocks_under("Receipts that anyone can check offline")[0].replace("tx-1", "tx-never-sent")
    after_failures = paste(with_cluster_ports(network, of_no_vote + products), "bash", folder)
    assert "The document is valid." not in after_failures.stdout, "that is the verdict on an earlier file"


def test_the_chain_is_mirrored(network: Cluster, folder: Path) -> None:
    for line in map(str.strip, blocks_under("The chain in SQL")):
        if "postgresql" not in line:
            line = re.sub(r"10\.0\.0\.\d", "127.0.0.1", line)
            run_block(line if "--until" in line else f"{line} --until head", network, folder)  # instead of Ctrl-C
            with closing(sqlite3.connect("votes.db")) as database:
                assert database.execute("select count(*) from ballots").fetchone()[0] >= 1


def test_a_ballot_is_published_and_checked(network: Cluster, folder: Path, public_url: str) -> None:
    settings = f'endpoints = ["{public_url}"]\nchain_id = 137\ngateways = ["{network.gateway_url}"]\n'
    Path("publish.toml").write_text(settings)
    store_key(Path("publisher.key"), KEY)  # its account has coins
    check, publish = blocks_under("Begin")
    assert "0x" + KEY.address.hex() in run_block(check, network, folder).lower()
    api = Organiser(network, 1)
    with subprocess.Popen(shlex.split(publish), env=ENVIRONMENT) as publisher:
        try:
            until(lambda: bool(api.get("/api/publications").json()["publications"]), 120, "a block is published")
        finally:
            publisher.terminate()
    (block,) = blocks_under("Check a record down to the public block")
    (publication,) = Path("publications").glob("*.json")
    block = block.replace("publications/000000001234.json", str(publication))
    assert "The document is valid." in run_block(block, network, folder)
    after_failure = paste(with_cluster_ports(network, block.replace("tx-1", "tx-never-sent")), "bash", folder)
    assert "The document is valid." not in after_failure.stdout, "that is the verdict on the earlier receipt"
