"""`psephos recovery`: declares in genesis files that the blocks which a recovery has lost are not final."""

import argparse
import json
import shlex
import stat
import time
from datetime import UTC, datetime
from pathlib import Path

from chain.domain import RecoveryPoint
from chain.errors import CommandError, OperatorError
from chain.finality import HEIGHT_MAX
from chain.genesis import RECOVERIES_MAX, RECOVERY_TIMESTAMP_MAX, Genesis, domain_of
from node.config import CLOCK_DRIFT_MAX_S
from node.storage.recovery_checks import MANUAL
from psephos.helpers.output import add_json, result
from serving.disk.files import write_atomically
from serving.settings import load_genesis

AHEAD_MAX_S = 3_600
_MEANING = """\
A recovery point says: a block above height {height} whose timestamp is before {timestamp} ({when}) is not final,
whatever its certificate. Without it, whoever has kept the lost blocks can pass them off as final.

The height must be the head of the newest copy of the chain that has survived. The timestamp must be later than every
lost block, and no later than the first new one. {advice}
A wrong point rules out true blocks. Every node, gateway and verifier needs the same point ({manual}).
"""
_NOW_ADVICE = "This one is right only if ALL validators have stopped, and stay so until they have it."
EXAMPLES = (
    "psephos recovery data/genesis.json --height 1200",
    "psephos recovery data/genesis.json data/validator-1/genesis.json --height 1200 --timestamp 1767225600 --yes",
)


class RefusedPoint(CommandError):
    """The point or one of the files is unfit, and nothing was written."""

    exit_code = 2


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Adds a recovery point to genesis files: blocks above the height with an earlier timestamp are no longer "
        "final. Without --yes, it only explains, and prints the whole command. Exit code 2: nothing was written."
    )
    parser.add_argument("files", nargs="+", type=Path, metavar="GENESIS", help="copies of the network's genesis.json")
    parser.add_argument(
        "--height", type=int, required=True, metavar="H", help="the head of the newest copy that has survived"
    )
    parser.add_argument(
        "--timestamp", type=int, metavar="T", help="Unix seconds; later than every lost block, the same on all hosts"
    )
    parser.add_argument("--yes", action="store_true", help="write the files; needs --timestamp")
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Add a recovery point to each file, or explain what that would mean."""
    with result(options) as document:
        point = _choose_point(options, int(time.time()))
        lacking = _files_without(point, options.files)
        arguments = [*map(str, options.files), "--height", str(point.height), "--timestamp", str(point.timestamp)]
        command = shlex.join(["psephos", "recovery", *arguments, "--yes"])
        if options.yes:
            for path, genesis in lacking.items():
                _write_points(path, sorted([*genesis.recoveries, point]))
            for path in options.files:
                print(f"✓ {path} {'now has' if path in lacking else 'already had'} the recovery point ({point})")
            print(
                "A process reads the file when it starts. On every other host, run the same command, or copy the file"
            )
        else:
            when = f"{datetime.fromtimestamp(point.timestamp, UTC):%Y-%m-%d %H:%M:%S} UTC"
            advice = _NOW_ADVICE if options.timestamp is None else ""
            meaning = _MEANING.format(**point._asdict(), when=when, advice=advice, manual=MANUAL)
            print(*meaning.split("\n"), sep="\n")
            print("Nothing was changed. To add the point, run:", command, sep="\n")
        changed = [str(path) for path in lacking] if options.yes else []
        document |= point._asdict() | {"command": command, "changed": changed}
    return 0


def _choose_point(options: argparse.Namespace, now_s: int) -> RecoveryPoint:
    if not 0 <= options.height <= HEIGHT_MAX:
        raise RefusedPoint(f"--height {options.height}: expected a height from 0 to {HEIGHT_MAX}")
    timestamp = options.timestamp
    if timestamp is None and options.yes:
        raise RefusedPoint(
            "--yes needs --timestamp, so that a repetition never picks a later time, which would rule out true blocks. "
            "Run the command without --yes: it prints one"
        )
    if timestamp is None:
        return RecoveryPoint(options.height, now_s + CLOCK_DRIFT_MAX_S + 1)
    if timestamp > RECOVERY_TIMESTAMP_MAX:
        raise RefusedPoint(f"--timestamp {timestamp} looks like milliseconds: expected Unix seconds, such as {now_s}")
    if not 1 <= timestamp <= now_s + AHEAD_MAX_S:
        raise RefusedPoint(
            f"--timestamp {timestamp}: expected Unix seconds, at most an hour ahead of now ({now_s}), "
            "since no block can be made before that time"
        )
    return RecoveryPoint(options.height, timestamp)


def _files_without(point: RecoveryPoint, paths: list[Path]) -> dict[Path, Genesis]:
    """Read all files, and return those that lack the point. Raises RefusedPoint if any of them cannot take it."""
    try:
        files = {path: load_genesis(path) for path in paths}
    except OperatorError as error:
        raise RefusedPoint(f"{error}. Nothing was changed") from None
    expected = domain_of(files[paths[0]])
    for path, genesis in files.items():
        if (found := domain_of(genesis)) != expected:
            raise RefusedPoint(
                f"{path} and {paths[0]} are of different networks: their first blocks are "
                f"0x{found.genesis_hash.hex()} and 0x{expected.genesis_hash.hex()}. Nothing was changed"
            )
        if point not in genesis.recoveries and len(genesis.recoveries) == RECOVERIES_MAX:
            raise RefusedPoint(f"{path} has {RECOVERIES_MAX} recovery points, which is the limit. Nothing was changed")
    return {path: genesis for path, genesis in files.items() if point not in genesis.recoveries}


def _write_points(path: Path, points: list[RecoveryPoint]) -> None:
    """Replace the field `recoveries`, and keep the others as they are written. A link stays a link."""
    try:
        target = path.resolve()
        document = json.loads(target.read_bytes()) | {"recoveries": [point._asdict() for point in points]}
        text = json.dumps(document, indent=2, ensure_ascii=False) + "\n"
        write_atomically(target, text, mode=stat.S_IMODE(target.stat().st_mode))
    except OSError as error:
        raise OSError(f"{path} cannot be written: {error.strerror}. Fix that, and run the same command again") from None
