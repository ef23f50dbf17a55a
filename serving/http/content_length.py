"""Reads the header Content-Length of a request or a response that aiohttp has parsed."""

from collections.abc import Mapping


def declared_bytes(headers: Mapping[str, str]) -> int | None:
    """The length that the headers declare for the body, or None if they declare none.

    Use this instead of aiohttp's `content_length`. Its parser allows any number of leading zeros (RFC 9110, section
    8.6), but that property then raises ValueError, because `int` refuses thousands of digits.
    """
    text = headers.get("Content-Length")
    return None if text is None else int(text.strip().lstrip("0") or 0)
