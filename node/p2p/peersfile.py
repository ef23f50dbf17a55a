"""Keeps the address book across restarts, in `peers.json`, which is always replaced as a whole."""

import logging
from pathlib import Path

import orjson

from node.p2p.addressbook import AddressBook, InvalidAddressBook
from serving.files import write_atomically

FILE_BYTES_MAX = 8 * 1024 * 1024
_log = logging.getLogger(__name__)


def load_peers(path: Path, book: AddressBook) -> None:
    """Load the peers file into `book`. A missing or damaged file is not an error, since it holds only hints."""
    try:
        if path.stat().st_size > FILE_BYTES_MAX:
            raise InvalidAddressBook(f"larger than {FILE_BYTES_MAX} bytes")
        book.load(orjson.loads(path.read_bytes()))
    except FileNotFoundError:
        return
    except (OSError, orjson.JSONDecodeError, InvalidAddressBook) as error:
        _log.warning("%s cannot be used, so peers will be discovered again: %s", path, error)


def save_peers(path: Path, document: dict[str, object]) -> None:
    """Atomically replace the peers file with `document`, and sync it to disk. Raises OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, orjson.dumps(document, option=orjson.OPT_INDENT_2))
