"""Writes values into the commands that messages suggest, so that these can be pasted into a shell."""

import shlex
from pathlib import Path


def shell_word(value: str | Path) -> str:
    """The value as one word of a POSIX shell: quoted if need be. A path is also kept from looking like an option."""
    text = str(value)
    return shlex.quote(f"./{text}" if isinstance(value, Path) and text.startswith("-") else text)
