"""Records the blocks that tests build: `python -m tests.chain.recorded.record NAME [arguments of pytest]`.

Each chain of a passing test becomes a case in the new file `tests/data/blocks/NAME.jsonl.xz`. Neither a file nor a case
is ever replaced: a case whose name is recorded already is left out. The default tests are those of `scenarios.py`.
"""

import json
import lzma
import sys
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from chain import hexes
from chain.block import Block
from chain.genesis import genesis_document, parse_genesis
from chain.outcome import Executed
from node.rpc.methods.common.loaded_block import encode_block
from node.storage.ledger import Ledger
from tests.chain.recorded.cases import FILES, FOLDER, Document, execute, read_cases
from tests.support.chain.memory_chain import Chain

CHAINS_PER_TEST_MAX = 3  # a property test builds hundreds


class Recorder:
    """A plugin for pytest that watches each `Chain` and `Ledger`, and collects the cases that are not `known`."""

    def __init__(self, known: set[str]) -> None:
        self.cases: list[Document] = []
        self._known = known
        self._entries: dict[Chain | Ledger, list[Document]] = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        self._entries = {}
        with pytest.MonkeyPatch.context() as patch:
            self._watch(patch)
            outcome = yield
        # These fixtures change the rules, so the test's blocks are not those of a real network.
        if {"monkeypatch", "next_rules"}.isdisjoint(getattr(item, "fixturenames", ())):
            self.cases += self._new_cases(f"{item.path.stem.removeprefix('test_')}/{item.name.removeprefix('test_')}")
        return outcome

    def _watch(self, patch: pytest.MonkeyPatch) -> None:
        check, keep, advance = Chain.check, Chain.keep, Ledger.advance

        def watched_check(chain: Chain, block: Block) -> Executed:
            self._note(chain, block, chain.override, is_kept=False)
            return check(chain, block)

        def watched_keep(chain: Chain, executed: Executed) -> None:
            self._note(chain, executed.block, chain.override, is_kept=True)
            keep(chain, executed)

        def watched_advance(ledger: Ledger, executed: Executed) -> None:
            self._note(ledger, executed.block, ledger.override.validators if ledger.override else None, is_kept=True)
            advance(ledger, executed)

        patch.setattr(Chain, "check", watched_check)
        patch.setattr(Chain, "keep", watched_keep)
        patch.setattr(Ledger, "advance", watched_advance)

    def _note(self, chain: Chain | Ledger, block: Block, override: tuple[bytes, ...] | None, *, is_kept: bool) -> None:
        entries = self._entries.setdefault(chain, [])
        encoded = encode_block(block.header.encoded, (one.raw for one in block.transactions))
        entry: Document = {"rlp": hexes.data(encoded)}
        if override is not None:
            entry["override"] = list(map(hexes.data, override))
        side_block = entry | {"sideBlock": True}
        if entries[-1:] == [side_block]:  # it was checked, and is now kept
            entries.pop()
        entries.append(entry if is_kept else side_block)

    def _new_cases(self, test: str) -> Iterator[Document]:
        """Execute the noted blocks from their genesis, so that the expected values depend on nothing else."""
        longest = sorted(self._entries.items(), key=lambda pair: -len(pair[1]))[:CHAINS_PER_TEST_MAX]
        for number, (source, entries) in enumerate(longest, 1):
            name = f"rules-{source.genesis.rules}/{test}/{number}"
            if name in self._known:
                continue
            genesis = genesis_document(source.genesis)
            chain = Chain(parse_genesis(genesis))
            case = {"name": name, "genesis": genesis, "genesisHash": hexes.data(chain.head.hash)}
            blocks = [entry | execute(chain, entry) for entry in entries]
            # A kept block is refused here if the test has edited the state, or shares its chain with another test.
            if all("refused" not in block or block.get("sideBlock") for block in blocks):
                yield case | {"blocks": blocks}


def record(name: str, *arguments: str) -> str | None:
    """Run the tests, and write their new cases. Returns a message if nothing was written."""
    path = FOLDER / f"{name}.jsonl.xz"
    if path.exists():
        return f"{path} exists, and recorded blocks are never replaced. Choose another name."
    recorder = Recorder({case["name"] for file in FILES for case in read_cases(file)})
    tests = arguments or (str(Path(__file__).with_name("scenarios.py")),)
    options = ["-q", "-Wignore::pytest.PytestAssertRewriteWarning"]  # this module has imported plugins already
    if pytest.main([*options, *tests], plugins=[recorder]) != pytest.ExitCode.OK:
        return "Nothing was recorded, because the tests did not pass."
    if not recorder.cases:
        return "These tests build no case that is not recorded already. A changed test needs a new name."
    with lzma.open(path, "xt", preset=9) as file:
        for case in sorted(recorder.cases, key=lambda case: case["name"]):
            file.write(json.dumps(case, separators=(",", ":")) + "\n")
    sys.stdout.write(f"Recorded {len(recorder.cases)} cases in {path}.\n")
    return None


if __name__ == "__main__":
    sys.exit(record(*sys.argv[1:]) if sys.argv[1:] else __doc__)
