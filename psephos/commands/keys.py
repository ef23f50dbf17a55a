"""`psephos keys`: makes, lists, imports and exports the keys of validators and gateways."""

import argparse
import sys
from pathlib import Path

from chain.errors import CommandError
from chain.signing import SigningKey
from cluster.creation import KEY_FILES, finish_gateway, join, new_keys
from psephos.helpers.output import add_json, print_data, result
from serving.disk.files import SHARED, make_folder
from serving.disk.keyfiles import SecretError, describe_key, key_text, load_key, read_new_password, store_key

# File name patterns for our key files, geth's keystores, and exported keystores.
KEY_PATTERNS = ("*.key", "UTC--*", "*.keystore.json")

KINDS = ("validator", "gateway")
EXAMPLES = (
    "psephos keys new --folder validator-1",
    "psephos keys list data",
    "psephos keys import keystore.json --password-file password.txt --folder validator-1",
    "psephos keys export validator-1/node.key --out key.hex",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    new = actions.add_parser("new", help="make a key (mode 0600) and print its address")
    new.add_argument(
        "--genesis",
        type=Path,
        metavar="F",
        help="copy F, the genesis file of the network to join, into the folder. For a validator, also create a sign "
        "guard",
    )
    new.add_argument("--password-file", type=Path, metavar="F", help="encrypt the key with the password in file F")
    listing = actions.add_parser("list", help="list the addresses of all keys in a folder tree; needs no password")
    listing.add_argument("folder", type=Path, nargs="?", default=Path(), metavar="FOLDER", help="default: here")
    add_json(listing)
    take = actions.add_parser(
        "import",
        help="import a key: a line of hex, or a V3 keystore file written by geth or eth-account",
        description="Writes no sign guard, since the key may have signed blocks elsewhere. The node starts signing "
        "only after it has learned a safe height from the other validators. Never use a key in two places.",
    )
    take.add_argument("file", type=Path, metavar="FILE")
    give = actions.add_parser(
        "export",
        help="write a key as a line of hex, or as a V3 keystore file that geth and eth-account can read",
        description="Writes a new file of mode 0600. Never run a validator's key in two places.",
    )
    give.add_argument("file", type=Path, metavar="FILE", help="a key file, such as node.key")
    where = give.add_mutually_exclusive_group(required=True)
    where.add_argument("--out", type=Path, metavar="F", help="the file to write")
    where.add_argument("--stdout", action="store_true", help="print the key instead")
    for action in (take, give):
        action.add_argument("--password-file", type=Path, metavar="F", help="the file with the password of a keystore")
        action.add_argument(
            "--new-password-file", type=Path, metavar="F", help="write a keystore encrypted with the password in file F"
        )
    for action in (new, take):
        action.add_argument("--folder", type=Path, default=Path(), help="the process's folder (default: here)")
        action.add_argument("--kind", choices=KINDS, default="validator", help="default: validator")


def run(options: argparse.Namespace) -> int:
    return {"new": _new, "list": _list, "import": _import, "export": _export}[options.action](options)


def open_key(path: Path, password_file: Path | None) -> SigningKey:
    """Read the key in a file. Prints a notice for a keystore, since opening one takes a moment. Raises SecretError."""
    if password_file is not None and describe_key(path)[1] == "keystore":
        print(f"opening the keystore {path}, which takes a second or two …", file=sys.stderr)
    return load_key(path, password_file)


def _password(path: Path | None) -> bytes | None:
    return None if path is None else read_new_password(path)


def _new(options: argparse.Namespace) -> int:
    """Make a key in the folder of the process that will use it."""
    address = new_keys(options.folder, options.kind, _password(options.password_file))
    if options.genesis is not None:
        join(options.folder, options.kind, address, options.genesis)
    if options.password_file is not None:
        _print_password_hint(options.folder / KEY_FILES[options.kind], options.password_file)
    print(address)
    return 0


def _print_password_hint(path: Path, password_file: Path) -> None:
    print(f'{path} is a keystore: set key_password_file = "{password_file.resolve()}"', file=sys.stderr)


def _list(options: argparse.Namespace) -> int:
    """Print one line per key. An unusable file is listed with its error, and makes the exit code 1."""
    if not options.folder.is_dir():
        raise CommandError(f"there is no folder {options.folder}")
    paths = sorted({path for pattern in KEY_PATTERNS for path in options.folder.rglob(pattern) if path.is_file()})
    with result(options) as document:
        keys = document["keys"] = []
        for path in paths:
            try:
                address, form = describe_key(path)
                print(f"{address or 'unnamed':<42}  {form:<8}  {path}")
                keys.append({"path": str(path), "address": address, "form": form, "fault": None})
            except SecretError as error:
                print(f"{'unusable':<42}  {'':<8}  {error}")
                keys.append({"path": str(path), "address": None, "form": None, "fault": str(error)})
    if not paths:
        print(f"no key files below {options.folder}", file=sys.stderr)
    return 1 if any(key["fault"] for key in keys) else 0


def _import(options: argparse.Namespace) -> int:
    key = open_key(options.file, options.password_file)
    path = options.folder / KEY_FILES[options.kind]
    make_folder(options.folder, mode=SHARED)
    _store(path, key, _password(options.new_password_file))
    if options.kind == "gateway":
        finish_gateway(options.folder)
    if options.new_password_file is not None:
        _print_password_hint(path, options.new_password_file)
    print("0x" + key.address.hex())
    return 0


def _export(options: argparse.Namespace) -> int:
    password = _password(options.new_password_file)
    key = open_key(options.file, options.password_file)
    if options.stdout:
        print_data(key_text(key, password), end="")
        return 0
    _store(options.out, key, password)
    print(f"{options.out}: 0x{key.address.hex()}")
    return 0


def _store(path: Path, key: SigningKey, password: bytes | None) -> None:
    try:
        store_key(path, key, password)
    except FileExistsError:
        raise CommandError(f"{path} exists already and is left as it is: choose another path") from None
    except OSError as error:
        raise CommandError(f"cannot write {path}: {error.strerror}") from None
