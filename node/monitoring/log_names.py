"""Puts the names that genesis gives to accounts beside their addresses, in every line of a node's log."""

import logging
import re
from collections.abc import Mapping

# A command in backquotes is matched as a whole, and so stays as it can be pasted.
_COMMAND_OR_ADDRESS = re.compile(r"`[^`]*`|\b0x[0-9a-f]{40}\b")


class NameAccounts(logging.Filter):
    """A handler's filter that turns `0x…` into `validator-2 0x…`. `names` has the name of each 20-byte address."""

    def __init__(self, names: Mapping[bytes, str]) -> None:
        super().__init__()
        self._names = {f"0x{address.hex()}": name for address, name in names.items()}

    def filter(self, record: logging.LogRecord) -> bool:
        """Change the record's message, and let it pass."""
        record.msg = self.add_names(record.getMessage())
        record.args = None
        return True

    def add_names(self, text: str) -> str:
        """The text with a name before each known address that lacks it."""
        return _COMMAND_OR_ADDRESS.sub(self._named, text)

    def _named(self, found: re.Match[str]) -> str:
        name = self._names.get(found[0])
        if name is None or found.string.endswith(f"{name} ", 0, found.start()):
            return found[0]
        return f"{name} {found[0]}"
