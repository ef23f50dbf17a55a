"""`make fuzz` runs libFuzzer (through atheris) on each target in turn. Code coverage guides the choice of inputs.
The target `contracts` has a fuzzer of its own (contracts.py), and gets ten times as long as each other target.
Then the property tests run. Unlike `make test`, this command generates a new seed each time, and prints it.

An input that causes a crash is saved in --folder, and the command to replay it is printed. When you fix the bug, add
that input to tests/data/fuzz/TARGET/, so that the test suite runs it as a regression test.
"""

import argparse
import contextlib
import io
import multiprocessing
import os
import secrets
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

from rich.console import Console

if TYPE_CHECKING:
    from tests.fuzz.targets import Target

ROOT = Path(__file__).resolve().parents[2]
FOUND = ROOT / "tests" / "data" / "fuzz"
NAMES = (
    "frames", "handshake", "identity", "messages", "payloads", "rlp", "transactions", "records", "json", "guard",
    "jsonrpc", "parameters", "packed", "ballots", "archives", "definitions",
)  # fmt: skip
CONTRACTS = "contracts"
console = Console(highlight=False, markup=False, soft_wrap=True)


def main(arguments: list[str] | None = None) -> int:
    """Fuzz the targets; return 1 if one crashed."""
    parser = argparse.ArgumentParser(prog="make fuzz", description=__doc__)
    parser.add_argument("--seconds", type=int, default=10, help="time to spend on each target (default: 10)")
    parser.add_argument("--folder", type=Path, default=ROOT / ".fuzz", help="folder for inputs that reach new code")
    parser.add_argument(
        "--target", choices=(*NAMES, CONTRACTS), action="append", help="fuzz only this target; may be repeated"
    )
    parser.add_argument("--seed", type=int, default=secrets.randbelow(2**31) + 1, help="default: a new one")
    parser.add_argument("--no-properties", action="store_true", help="skip the property tests, as --target does")
    parser.add_argument("--play", type=Path, metavar="FILE", help="run --target once with this file as input")
    options = parser.parse_args(arguments)
    names = [name for name in options.target or NAMES if name != CONTRACTS]
    if options.play:
        if not names:
            parser.error("--play: the target `contracts` saves no files. Its finding names the command that repeats it")
        _targets()[names[0]].check(options.play.read_bytes())
        console.print(f"{names[0]}: {options.play} passes")
        return 0
    console.print(f"seed {options.seed}; to use it again: --seed {options.seed}")
    passed = []
    if names:
        passed.append(_targets_hold(names, options))
    if not options.target or CONTRACTS in options.target:
        passed.append(_contracts_hold(10 * options.seconds, options.seed))
    if not options.target and not options.no_properties:
        passed.append(_properties_hold(options.seed))
    return 0 if all(passed) else 1


def _targets_hold(names: list[str], options: argparse.Namespace) -> bool:
    """Run libFuzzer on these targets."""
    import atheris

    packages = ["merkle", "chain", "light", "node", "bootnode", "gateway"]
    with (
        contextlib.redirect_stderr(io.StringIO()),
        atheris.instrument_imports(include=packages),
    ):  # it names each module
        _targets()  # once for all targets, since it takes longer than a short run
    crashed = [name for name in names if not _fuzz(name, options.folder, options.seconds, options.seed)]
    if crashed:
        console.print(f"crashed: {', '.join(crashed)}; the bytes are in {options.folder}, named after their target")
        console.print("play them again: .venv/bin/python -m tests.fuzz.run --target TARGET --play FILE")
    return not crashed


def _contracts_hold(seconds: int, seed: int) -> bool:
    """Fuzz the contracts in a new process, which atheris does not slow down."""
    command = [sys.executable, "-m", "tests.fuzz.contracts", f"--seconds={seconds}", f"--seed={seed}"]
    return not subprocess.run(command, cwd=ROOT, check=False).returncode


def _properties_hold(seed: int) -> bool:
    """Run the tests that Hypothesis or Schemathesis drive, with this seed."""
    options = ["-q", "-m", "hypothesis", f"--hypothesis-seed={seed}", f"--randomly-seed={seed}"]
    console.print(f".venv/bin/pytest {' '.join(options)}")
    return not subprocess.run([sys.executable, "-m", "pytest", "-n", "2", *options], cwd=ROOT, check=False).returncode


def _fuzz(name: str, folder: Path, seconds: int, seed: int) -> bool:
    """Run one target in a separate process, since libFuzzer ends the process that it runs in."""
    began = time.monotonic()
    with tempfile.TemporaryFile() as output:
        arguments = (name, folder, seconds, seed, output.fileno())
        process = multiprocessing.get_context("fork").Process(target=_fuzz_inside, args=arguments)
        process.start()
        process.join()
        output.seek(0)
        said = output.read().decode(errors="replace")
    last = [line for line in said.splitlines() if line.startswith("Done ")]
    console.print(f"{name:12} {time.monotonic() - began:6.0f} s  {last[-1] if last else 'did not finish'}")
    if process.exitcode != 0 or not last:
        console.print(said[-8_000:])
        return False
    return True


def _targets() -> "dict[str, Target]":
    """Import and return the targets. The import is delayed because atheris instruments modules as they are imported."""
    from tests.fuzz.rpc_targets import RPC_TARGETS
    from tests.fuzz.secret_targets import SECRET_TARGETS
    from tests.fuzz.targets import TARGETS

    return TARGETS | RPC_TARGETS | SECRET_TARGETS


def _fuzz_inside(name: str, folder: Path, seconds: int, seed: int, output: int) -> None:
    import atheris

    os.dup2(output, 1)
    os.dup2(output, 2)
    target = _targets()[name]
    corpus = folder / name
    corpus.mkdir(parents=True, exist_ok=True)
    for position, example in enumerate(target.seeds()):
        (corpus / f"seed-{position}").write_bytes(example)
    limits = [f"-seed={seed}", f"-max_total_time={seconds}", "-timeout=10", "-rss_limit_mb=2048", "-max_len=8192"]
    atheris.Setup([sys.argv[0], str(corpus), f"-artifact_prefix={folder}/{name}-", *limits], target.check)
    atheris.Fuzz()


if __name__ == "__main__":
    sys.exit(main())
