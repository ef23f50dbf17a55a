"""Converts text files that other tools have saved to plain UTF-8.

Editors on Windows put a byte order mark first, and PowerShell's `>` writes UTF-16. Convert such a file where it is
opened, so that parsers and their limits see only UTF-8. Never convert an HTTP body, or bytes that are hashed or signed.
"""

import codecs
from typing import BinaryIO


def encoding_of(content: bytes) -> str:
    """The codec for a text that begins with these bytes. It removes the byte order mark, if there is one."""
    return "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"


def as_utf8(content: bytes) -> bytes:
    """A file's text in UTF-8, without a byte order mark. Bytes that are no text stay, for their parser to refuse."""
    try:
        return content.decode(encoding_of(content)).encode()
    except UnicodeError:
        return content


def read_utf8(file: BinaryIO, bytes_max: int) -> bytes:
    """Read a file with `as_utf8`. Of a longer file, returns the first `bytes_max` + 1 bytes. Raises OSError."""
    content = file.read(bytes_max + 1)
    return content if len(content) > bytes_max else as_utf8(content)
