"""`psephos api-key`: makes an API key for a caller of a gateway."""

import argparse
import json
import stat
import sys
from pathlib import Path

from chain.errors import CommandError
from cluster.network import CONFIG_FILES, require
from gateway.access import new_api_key
from serving.disk.files import write_atomically
from serving.text.encoding import as_utf8

SCOPES = ("vote", "organise", "anchor", "read", "admin")
EXAMPLES = (
    "psephos api-key shop --scope vote --scope read",
    "psephos api-key chess-club --scope organise",
    "psephos api-key members-app --scope vote --scope read --for chess-club",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Prints a new API key once. The gateway stores only its hash, in the lines that this command prints for "
        "gateway.toml."
    )
    parser.add_argument("name", metavar="NAME", help="the caller's name; public, as the organiser of its elections")
    parser.add_argument("--scope", action="append", choices=SCOPES, required=True, help="a permission; may be repeated")
    parser.add_argument(
        "--for",
        action="append",
        dest="organisers",
        metavar="NAME",
        help="another organiser, in whose elections the key may vote and look up votes; '*' for all; may be repeated",
    )
    parser.add_argument(
        "--data-dir", type=Path, metavar="D", help="add those lines to each gateway.toml in this network's folder"
    )


def run(options: argparse.Namespace) -> int:
    """Print the key on standard output. The lines for gateway.toml go to standard error, or into the files."""
    names = list(dict.fromkeys([options.name, *(options.organisers or ())]))
    for given in names:
        if not (given.isprintable() and 1 <= len(given) <= 64):
            field = "NAME" if given == options.name else "--for"
            raise CommandError(f"{field} {given!r}: expected 1 to 64 printable characters")
    if options.name == "*":
        raise CommandError("NAME '*': expected the caller's name. For a key that serves all organisers, add --for '*'")
    key, digest = new_api_key()
    name = json.dumps(options.name, ensure_ascii=False)
    scopes = json.dumps(list(dict.fromkeys(options.scope)))
    organisers = json.dumps(["*"] if "*" in names else names, ensure_ascii=False)
    lines = f'[[api_keys]]\nname = {name}\nsha256 = "{digest}"\nscopes = {scopes}\norganisers = {organisers}'
    if options.data_dir is None:
        note = f"Add its hash to gateway.toml:\n{lines}"
    else:
        files = ", ".join(map(str, _add_to_gateways(options.data_dir, lines)))
        note = f"Its hash is now in {files}. A gateway reads its file when it starts"
    print(key)
    print(*f"# The key is shown only once. {note}".split("\n"), sep="\n", file=sys.stderr)
    return 0


def _add_to_gateways(data_dir: Path, lines: str) -> list[Path]:
    """Append `lines` to the configuration of each gateway, and return the files. Raises CommandError or OSError."""
    paths = [data_dir / gateway.name / CONFIG_FILES["gateway"] for gateway in require(data_dir).of_kind("gateway")]
    if not paths:
        raise CommandError(f"--data-dir {data_dir}: this network has no gateway")
    # If one file is missing, none is changed.
    texts = {path: as_utf8(path.read_bytes()).decode() for path in paths}
    for path, text in texts.items():
        write_atomically(path, f"{text}\n{lines}\n", mode=stat.S_IMODE(path.stat().st_mode))
    return paths
