"""`psephos verify`, `psephos merkle` and `psephos monitor` from the command line: output, files and exit codes."""

import io
import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from chain.genesis import genesis_document
from light.checking.receipt import head_document, receipt_document
from light.checking.receipt_check import leaf_data
from light.checking.records import Anchor
from merkle import log, trees
from merkle.keccak import keccak256
from merkle.leaves import leaf_of
from psephos.cli import main
from psephos.helpers import treefile
from psephos.helpers.treefile import TreeFile, TreeFileError, write_tree
from tests.support.readers.old_receipts import GENESIS_HASHES
from tests.support.readers.receipt_world import World, encode, make_anchor, make_ballot

OLD = Path(__file__).resolve().parents[1] / "data" / "receipts" / "changing-validators"
GENESIS = ("--genesis-hash", GENESIS_HASHES[OLD.name])
SAFE = trees.algorithm(trees.RFC6962)


class TestVerify:
    @pytest.mark.parametrize("name", ["an-anchor", "an-old-ballot-later", "without-the-choice", "log-head"])
    def test_valid_documents_are_accepted(self, name: str, capsys: pytest.CaptureFixture[str]) -> None:
        assert main(["verify", str(OLD / f"{name}.json"), *GENESIS]) == 0
        out = capsys.readouterr().out
        assert "The document is valid." in out
        assert "--checkpoint" in out
        assert ("but not its content" in out) == (name == "without-the-choice")
        assert not re.search(r"[0-9a-f]{64}", out) or name == "an-anchor"  # no hashes in the short output

    def test_the_verdict_is_given_as_json(self, capsys: pytest.CaptureFixture[str]) -> None:
        arguments = ["verify", str(OLD / "an-anchor.json"), "--json"]
        assert main([*arguments, *GENESIS]) == 0
        told = json.loads(capsys.readouterr().out)
        assert (told["valid"], told["fault"], len(told["steps"]) > 2) == (True, None, True)
        assert "--checkpoint" in told["notes"][-1]
        assert main([*arguments, "--genesis-hash", "11" * 32]) == 1
        told = json.loads(capsys.readouterr().out)
        assert (told["valid"], bool(told["fault"])) == (False, True)

    def test_a_tree_and_a_proof_have_their_verdicts_as_json(
        self, tmp_path: Path, capsys: pytest.CaptureFixture[str]
    ) -> None:
        file, proof = tmp_path / "batch.txt", tmp_path / "proof.json"
        file.write_text("a\nb\n")
        assert main(["merkle", "build", str(file), "--json", "--expect-root", "11" * 32]) == 1
        built = json.loads(capsys.readouterr().out)
        assert (built["leaves"], built["valid"]) == (2, False)
        assert main(["merkle", "prove", f"{file}.tree", "--leaf", "b"]) == 0
        proof.write_text(capsys.readouterr().out)
        for root, code in ((built["root"], 0), ("11" * 32, 1)):
            assert main(["merkle", "verify", str(proof), "--json", "--root", root]) == code
            assert json.loads(capsys.readouterr().out)["valid"] is (code == 0)

    def test_explain_shows_every_hash(self, capsys: pytest.CaptureFixture[str]) -> None:
        path = OLD / "an-old-ballot-later.json"
        assert main(["verify", str(path), *GENESIS, "--explain"]) == 0
        out = capsys.readouterr().out
        document = json.loads(path.read_text())
        for part in (document["genesisHash"], document["log"]["root"], document["log"]["leafHash"]):
            assert part in out
        for part in (*document["log"]["inclusionProof"], *document["validatorSets"][2]["validators"]):
            assert part in out

    def test_tampered_receipt_is_rejected(self, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
        document = json.loads((OLD / "an-old-ballot-later.json").read_text())
        document["record"]["castAt"] += 1
        (tmp_path / "lie.json").write_text(json.dumps(document))
        assert main(["verify", str(tmp_path / "lie.json"), *GENESIS]) == 1
        out = capsys.readouterr().out
        assert "✗ The document is not valid. the record" in out
        assert "The document is valid" not in out

    def test_verify_requires_the_matching_network(self, capsys: pytest.CaptureFixture[str]) -> None:
        path = OLD / "an-anchor.json"
        genesis_hash = json.loads(path.read_text())["genesisHash"]
        assert main(["verify", str(path), "--genesis-hash", genesis_hash]) == 0
        assert main(["verify", str(path), "--genesis-hash", "11" * 32]) == 1
        assert main(["verify", str(path)]) == 1
        assert "the network is unknown" in capsys.readouterr().err

    def test_only_a_matching_checkpoint_is_accepted(self) -> None:
        path = OLD / "an-old-ballot-later.json"
        sets = json.loads(path.read_text())["validatorSets"]
        block_hash = keccak256(bytes.fromhex(sets[1]["header"][2:])).hex()
        assert main(["verify", str(path), *GENESIS, "--checkpoint", block_hash]) == 0
        assert main(["verify", str(path), *GENESIS, "--checkpoint", "11" * 32]) == 1

    @pytest.mark.parametrize(
        "arguments",
        [
            ("nowhere.json", *GENESIS),
            (str(OLD / "an-anchor.json"), "--genesis", str(OLD / "an-anchor.json")),
            (str(OLD / "an-anchor.json"), "--genesis-hash", "xyz"),
            (str(OLD / "an-anchor.json"), *GENESIS, "--checkpoint", "1"),
            (str(OLD.parents[1] / "ballot-vectors.json"), *GENESIS),
            (str(OLD / "README.md"), *GENESIS),
        ],
    )
    def test_unusable_input_exits_with_1(self, arguments: tuple[str, ...]) -> None:
        assert main(["verify", *arguments]) == 1


@pytest.fixture
def batch(tmp_path: Path) -> Path:
    path = tmp_path / "products.txt"
    path.write_text("".join(f"product {number}\n" for number in range(11)))
    return path


class TestMerkle:
    @pytest.mark.slow
    def test_build_prove_and_verify_produce_a_valid_product_receipt(
        self, batch: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
    ) -> None:
        assert main(["merkle", "build", str(batch), "--proofs", str(tmp_path / "proofs.jsonl")]) == 0
        root = capsys.readouterr().out.strip()
        leaves = [f"product {number}" for number in range(11)]
        assert root == log.root([log.leaf_hash(leaf.encode()) for leaf in leaves]).hex()
        world = World()
        world.anchor(make_anchor(1))
        world.anchor(Anchor(bytes(32), bytes.fromhex(root), 11, SAFE.name))
        anchor = tmp_path / "anchor.json"
        anchor.write_bytes(
            encode(receipt_document(world.receipt(Anchor(bytes(32), bytes.fromhex(root), 11, SAFE.name), 1)))
        )
        genesis = tmp_path / "genesis.json"
        genesis.write_text(json.dumps(genesis_document(world.genesis)))
        lines = (tmp_path / "proofs.jsonl").read_text().splitlines()
        assert len(lines) == 11
        for number, leaf in enumerate(leaves):
            proof = tmp_path / "proof.json"
            capsys.readouterr()
            assert main(["merkle", "prove", str(batch) + ".tree", "--leaf", leaf]) == 0
            proof.write_text(capsys.readouterr().out)
            assert json.loads(proof.read_text()) | {"leaf": None} == json.loads(lines[number])
            assert main(["merkle", "verify", str(proof), "--leaf", leaf, "--root", root]) == 0
            assert main(["verify", str(anchor), "--genesis", str(genesis), "--proof", str(proof)]) == 0
        assert main(["merkle", "verify", str(proof), "--leaf", "another"]) == 1
        assert main(["merkle", "verify", str(proof), "--root", "00" * 32]) == 1
        capsys.readouterr()
        assert main(["merkle", "prove", str(batch) + ".tree", "--index", "3", "--anchor", str(anchor)]) == 0
        product = tmp_path / "product.json"
        product.write_text(capsys.readouterr().out)
        assert main(["verify", str(product), "--genesis", str(genesis)]) == 0
        assert "has the root of the product's batch" in capsys.readouterr().out
        assert main(["verify", str(product), "--genesis-hash", "11" * 32]) == 1

    @pytest.mark.parametrize(
        ("name", "text", "arguments", "leaves"),
        [
            ("a.txt", "one\r\ntwo", (), ["one", "two"]),
            ("a.jsonl", '{"b":1,"a":2}\n"x"\n[1]\n', (), [{"a": 2, "b": 1}, "x", [1]]),
            ("a.json", '[{"b":1,"a":2},\n "x", 3]', (), [{"a": 2, "b": 1}, "x", 3]),
            ("a.csv", '\ufeffid,x\n1,ä\n2,"b\nb"\n', ("--header",), [{"id": "1", "x": "ä"}, {"id": "2", "x": "b\nb"}]),
            ("a.csv", "id,name\n1,ä\n2,b\n", ("--column", "name"), ["ä", "b"]),
            ("a.csv", "id\n", ("--format", "lines"), ["id"]),
            ("a.csv", "SN-1\r\nSN-2\r\n\r\n", ("--no-header",), ["SN-1", "SN-2"]),
            ("a.csv", "1,ä\n2,b\n,\n", ("--no-header",), [["1", "ä"], ["2", "b"]]),
            ("a.csv", "1,ä\n2,b\n", ("--no-header", "--column", "2"), ["ä", "b"]),
            ("a.csv", 'id;name\n1;"a;b"\n', ("--delimiter", ";", "--header"), [{"id": "1", "name": "a;b"}]),
            ("a.csv", "a;b\n", ("--delimiter", ",", "--no-header"), ["a;b"]),
            ("a.csv", "id\tname\n1\tx\n", ("--delimiter", "tab", "--column", "name"), ["x"]),
            ("a.tsv", "id\tname\n1\t2;3\n", ("--header",), [{"id": "1", "name": "2;3"}]),
            ("a.txt", "\ufeffSN-1\nSN-2\n\n", (), ["SN-1", "SN-2"]),
            ("a.txt", "SN-1\rSN-2", (), ["SN-1", "SN-2"]),
            ("a.jsonl", '\ufeff{"w": 5.0, "a": -0}\r\n', (), [{"a": 0, "w": 5}]),
            ("a.json", "\ufeff[5.0, 1e2]", (), [5, 100]),
        ],
    )
    def test_each_input_format_gives_the_expected_root(
        self,
        tmp_path: Path,
        capsys: pytest.CaptureFixture[str],
        name: str,
        text: str,
        arguments: tuple[str, ...],
        leaves: list[Any],
    ) -> None:
        (tmp_path / name).write_bytes(text.encode())
        assert main(["merkle", "build", str(tmp_path / name), *arguments]) == 0
        assert capsys.readouterr().out.strip() == trees.root(SAFE, [SAFE.leaf_hash(leaf_of(v)) for v in leaves]).hex()

    @pytest.mark.parametrize(
        ("name", "text", "arguments", "words"),
        [
            ("a.txt", "", (), "holds no leaves"),
            ("a.txt", "one\n\ntwo\n", (), "a.txt:2: an empty line"),
            ("a.jsonl", "1\n{\n", (), "a.jsonl:2"),
            ("a.json", "{}", (), "expected an array"),
            ("a.csv", "id,name\n1\n", ("--header",), "a.csv:2: the row"),
            ("a.csv", "id,name\n1,2,3\n", ("--no-header",), "a.csv:2: the row"),
            ("a.csv", "SN-1\nSN-2\n", (), "is 'SN-1' a heading, or the first product? Pass --header or --no-header"),
            ("a.csv", "id,id\n1,2\n", ("--header",), "the same name twice"),
            ("a.csv", "id;name\n1;2\n", ("--header",), "Pass --delimiter ';'"),
            ("a.csv", "id\n1\n\n2\n", ("--header",), "a.csv:3: an empty row"),
            ("a.csv", 'id\n"1\n', ("--header",), "a.csv:2: unexpected end"),
            ("a.csv", "1,2\n", ("--no-header", "--column", "3"), "a number from 1 to 2"),
            ("a.jsonl", '{"serial":123456789012345678901}', (), "leaf 0: the number 123456789012345678901 is beyond"),
            ("a.jsonl", '{"a":1,"a":2}', (), "the same name twice: 'a'"),
            ("a.txt", "S\0N\0", (), "utf-16-le"),
            ("a.csv", "id\n1\n", ("--column", "name"), "no column 'name'"),
            ("a.txt", "id\n", ("--column", "name"), "only for CSV"),
            ("a.txt", "id\n", ("--algorithm", "sha256-hex-pipe"), "only verify an existing root"),
        ],
    )
    def test_invalid_input_is_explained_and_writes_no_tree(
        self,
        tmp_path: Path,
        capsys: pytest.CaptureFixture[str],
        name: str,
        text: str,
        arguments: tuple[str, ...],
        words: str,
    ) -> None:
        (tmp_path / name).write_text(text)
        assert main(["merkle", "build", str(tmp_path / name), *arguments]) == 1
        captured = capsys.readouterr()
        assert words in captured.err
        assert captured.out == ""
        assert [path.name for path in tmp_path.iterdir() if path.suffix == ".tree"] == []

    @pytest.mark.parametrize(
        ("encoding", "told"), [("utf-16", None), ("utf-16-le", "utf-16-le"), ("latin-1", "latin-1")]
    )
    def test_other_encodings_need_a_bom_or_the_encoding_option(
        self, tmp_path: Path, capsys: pytest.CaptureFixture[str], encoding: str, told: str | None
    ) -> None:
        path = tmp_path / "a.txt"
        path.write_bytes("Jörg 1\r\nJörg 2\r\n".encode(encoding))
        if told is not None:
            assert main(["merkle", "build", str(path)]) == 1
            assert told in capsys.readouterr().err, "it says how to say it"
        assert main(["merkle", "build", str(path), *(() if told is None else ("--encoding", told))]) == 0
        hashes = [SAFE.leaf_hash(leaf_of(f"Jörg {number}")) for number in (1, 2)]
        assert capsys.readouterr().out.strip() == trees.root(SAFE, hashes).hex()

    def test_build_reports_first_leaf_last_leaf_and_duplicates(
        self, tmp_path: Path, capsys: pytest.CaptureFixture[str]
    ) -> None:
        path = tmp_path / "serials.csv"
        path.write_text("SN-1\nSN-2\nSN-1\nSN-3\n")
        assert main(["merkle", "build", str(path), "--no-header"]) == 0
        said = capsys.readouterr().err
        assert "no heading; first leaf: 'SN-1', last leaf: 'SN-3'" in said
        assert "4 leaves" in said
        assert "1 leaf is the same as an earlier leaf; the first duplicate has index 2" in said

    def test_build_asks_in_a_terminal_whether_the_csv_has_a_heading(
        self, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
    ) -> None:
        path = tmp_path / "serials.csv"
        path.write_text("SN-1\nSN-2\n")
        for typed, size in (("n\n", "2 leaves"), ("what\ny\n", "1 leaf")):
            terminal = io.StringIO(typed)
            terminal.isatty = lambda: True  # type: ignore[method-assign]
            monkeypatch.setattr("sys.stdin", terminal)
            assert main(["merkle", "build", str(path)]) == 0
            assert size in capsys.readouterr().err

    def test_a_tree_of_another_version_is_named_once(self, tmp_path: Path) -> None:
        path = tmp_path / "a.tree"
        path.write_text('{"format": "psephos-tree", "version": 2}\n')
        with pytest.raises(TreeFileError, match="version") as refusal:
            TreeFile(path)
        assert str(refusal.value).count("is not a tree file") == 1

    def test_duplicates_are_counted_in_one_pass_or_several(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        hashes = [log.leaf_hash((number % 90).to_bytes()) for number in range(100)]
        write_tree(tmp_path / "a.tree", hashes)
        for at_once in (1_000, 7):
            monkeypatch.setattr(treefile, "LEAVES_PER_PASS", at_once)
            with TreeFile(tmp_path / "a.tree") as tree:
                assert tree.count_duplicates() == (10, 90)

    @pytest.mark.parametrize("name", [trees.SORTED_PAIRS, trees.HEX_PIPE])
    def test_unsafe_algorithms_check_old_roots_but_write_no_tree(
        self, batch: Path, capsys: pytest.CaptureFixture[str], name: str
    ) -> None:
        how = trees.algorithm(name)
        root = trees.root(how, [how.leaf_hash(f"product {number}".encode()) for number in range(11)]).hex()
        assert main(["merkle", "build", str(batch), "--algorithm", name, "--expect-root", root]) == 0
        captured = capsys.readouterr()
        assert captured.out.strip() == root
        assert "unsafe" in captured.err
        assert main(["merkle", "build", str(batch), "--algorithm", name, "--expect-root", "00" * 32]) == 1
        assert not Path(str(batch) + ".tree").exists()

    @settings(max_examples=30, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
    @given(size=st.integers(0, 300), data=st.data())
    def test_tree_file_matches_the_tree_in_memory(self, tmp_path: Path, size: int, data: st.DataObject) -> None:
        hashes = [log.leaf_hash(number.to_bytes(4, "big")) for number in range(size)]
        path = tmp_path / "any.tree"
        assert write_tree(path, iter(hashes)) == (size, log.root(hashes))
        with TreeFile(path) as tree:
            assert list(tree.leaf_hashes()) == hashes
            if size:
                index = data.draw(st.integers(0, size - 1))
                steps = trees.prove(SAFE, hashes, index)
                assert tree.prove(index) == [step.hash for step in steps]
        whole = path.read_bytes()
        path.write_bytes(whole[:-1] if size else b"")
        with pytest.raises(TreeFileError):
            TreeFile(path)


class Site:
    """A fake gateway that serves an election's log to the monitor. `responses` maps each URL path to its response."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.responses: dict[str, bytes] = {}

    def show(self, world: World, election: int, old_size: int | None = None) -> None:
        head = world.head(election)
        self.responses = {f"/log/{election}/head": encode(head_document(head))}
        if old_size is not None:
            hashes = [log.leaf_hash(leaf) for leaf in leaves_of(world, election)]
            proof = _consistency(hashes, old_size, head.size)
            path = f"/log/{election}/proof/consistency?from={old_size}&to={head.size}"
            self.responses[path] = json.dumps({"proof": ["0x" + part.hex() for part in proof]}).encode()


def leaves_of(world: World, election: int) -> list[bytes]:
    return [leaf_data(world.domain, make_ballot(election, n)) for n in range(world.head(election).size)]


def _consistency(hashes: list[bytes], old: int, new: int) -> list[bytes]:
    return log.consistency_proof(old, new, lambda level, index: log.root(hashes[index << level : (index + 1) << level]))


@contextmanager
def serving() -> Iterator[Site]:
    site = Site("")

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = site.responses.get(self.path)
            self.send_response(404 if body is None else 200)
            self.send_header("Content-Length", str(len(body or b"")))
            self.end_headers()
            self.wfile.write(body or b"")

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
        thread.start()
        site.url = f"http://127.0.0.1:{server.server_port}"
        yield site
        server.shutdown()
        thread.join()


@pytest.fixture
def site() -> Iterator[Site]:
    with serving() as one:
        yield one


class Watch:
    """A monitor with its own state file."""

    def __init__(self, folder: Path, site: Site) -> None:
        self.state = folder / "memory.json"
        self.site = site
        self.genesis = folder / "genesis.json"
        self.genesis.write_text(json.dumps(genesis_document(World().genesis)))

    def look(self, *more: str) -> int:
        trust = more or ("--genesis", str(self.genesis))
        return main(["monitor", f"{self.site.url}/log/1", "--state", str(self.state), *trust])


@pytest.fixture
def watch(tmp_path: Path, site: Site) -> Watch:
    return Watch(tmp_path, site)


def grown(*sizes: int, first: int = 0) -> World:
    world = World()
    world.create(1)
    begin = 0
    for size in sizes:
        world.cast(*(make_ballot(1, number + (first if begin else 0)) for number in range(begin, size)))
        begin = size
    return world


class TestMonitor:
    def test_growing_log_is_accepted(self, watch: Watch, site: Site, capsys: pytest.CaptureFixture[str]) -> None:
        site.show(grown(), 1)
        assert watch.look() == 0
        site.show(grown(3), 1)
        assert watch.look() == 0
        site.show(grown(3, 8), 1, 3)
        assert watch.look() == 0
        assert watch.look() == 0
        out = capsys.readouterr().out
        assert [line.split(" as of")[0] for line in out.splitlines()] == [
            "✓ first check: 0 entries",
            "✓ grew from 0 to 3 entries",
            "✓ grew from 3 to 8 entries",
            "✓ grew from 8 to 8 entries",
        ]
        assert watch.look("--json") == 0
        assert json.loads(capsys.readouterr().out)["head"]["size"] == 8

    def test_rewritten_log_is_reported_as_dishonest(
        self, watch: Watch, site: Site, capsys: pytest.CaptureFixture[str]
    ) -> None:
        """A quorum has sealed the rewritten log, so only the monitor's saved state can reveal the change."""
        site.show(grown(3), 1)
        assert watch.look() == 0
        memory = watch.state.read_bytes()
        other = World()
        other.create(1)
        other.cast(*(make_ballot(1, number, content=b"\1\0") for number in range(3)))
        other.block()
        site.show(other, 1)
        assert watch.look() == 1
        assert "is not honest" in capsys.readouterr().err
        other.cast(make_ballot(1, 4))
        site.show(other, 1, 3)
        assert watch.look() == 1
        assert watch.state.read_bytes() == memory

    def test_recovery_points_are_remembered(self, watch: Watch, site: Site, capsys: pytest.CaptureFixture[str]) -> None:
        site.show(lost := grown(3), 1)
        assert watch.look() == 0
        assert "recoveries" not in watch.state.read_text()
        head = lost.head(1).header
        point = f"--height={head.number}", f"--timestamp={head.timestamp + 100}"
        assert main(["recovery", str(watch.genesis), *point, "--yes"]) == 0
        assert watch.look() == 0
        lost.block()
        site.show(lost, 1)
        for options in ((), ("--json",), ("--genesis-hash", lost.domain.genesis_hash.hex())):
            assert watch.look(*options) == 1
            assert "lost in a recovery" in capsys.readouterr().err

    def test_shrunken_log_is_reported_as_dishonest(self, watch: Watch, site: Site) -> None:
        site.show(grown(3), 1)
        assert watch.look() == 0
        other = grown(2)
        for _ in range(3):
            other.block()
        site.show(other, 1)
        assert watch.look() == 1

    def test_two_blocks_at_one_height_are_reported_as_dishonest(self, watch: Watch, site: Site) -> None:
        site.show(grown(3), 1)
        assert watch.look() == 0
        other = World()
        other.block()
        other.create(1)
        site.show(other, 1)
        assert watch.look() == 1

    def test_lagging_gateway_gives_no_verdict(self, watch: Watch, site: Site) -> None:
        site.show(grown(3, 5), 1)
        assert watch.look() == 0
        site.show(grown(3), 1)
        assert watch.look() == 2

    def test_invalid_heads_are_rejected(self, watch: Watch, site: Site) -> None:
        world = grown(3)
        site.show(world, 1)
        honest = json.loads(site.responses["/log/1/head"])
        for change in (
            {"log": honest["log"] | {"size": 4}},
            {
                "block": honest["block"]
                | {"certificate": {"round": 0, "seals": honest["block"]["certificate"]["seals"][:1]}}
            },
            {"chainId": 5},
        ):
            site.responses["/log/1/head"] = encode(honest | change)
            assert watch.look() == 1
        world.create(2)
        site.responses["/log/1/head"] = encode(head_document(world.head(2)))
        assert watch.look() == 1
        site.responses["/log/1/head"] = encode(receipt_document(world.receipt(make_ballot(1, 1), 1)))
        assert watch.look() == 1

    def test_missing_response_gives_no_verdict(self, watch: Watch, site: Site) -> None:
        assert watch.look() == 2
        site.show(grown(3), 1)
        assert watch.look() == 0
        site.show(grown(3, 8), 1)  # the consistency proof is missing
        assert watch.look() == 2
        site.url = "http://127.0.0.1:1"
        assert watch.look() == 2

    def test_malformed_consistency_proof_is_rejected(self, watch: Watch, site: Site) -> None:
        site.show(grown(3), 1)
        assert watch.look() == 0
        site.show(grown(3, 8), 1, 3)
        (path,) = (path for path in site.responses if "consistency" in path)
        for proof in (b"{}", b"[]", b'{"proof": ["0x00"]}', b'{"proof": [5]}', b'{"proof": []}'):
            site.responses[path] = proof
            assert watch.look() == 1
        site.responses[path] = b"<html>Please log in</html>"
        assert watch.look() == 2, "a proxy's page is no verdict"

    def test_state_file_pins_the_network_and_must_be_intact(self, watch: Watch, site: Site) -> None:
        site.show(grown(3), 1)
        assert main(["monitor", f"{site.url}/log/1", "--state", str(watch.state)]) == 1  # the network is unknown
        assert watch.look() == 0
        assert main(["monitor", f"{site.url}/log/1", "--state", str(watch.state)]) == 0
        assert watch.look("--genesis-hash", "11" * 32) == 1
        watch.state.write_text("{")
        assert watch.look() == 1


def test_the_monitor_quotes_a_proxys_page_as_text(watch: Watch, site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    site.responses["/log/1/head"] = b"<html>Log in</html>"
    assert watch.look() == 2
    assert "not JSON: '<html>Log in</html>'" in "".join(capsys.readouterr())
