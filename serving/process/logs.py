"""Formats logs as text for people, or as JSON for programs. Each record is one line, and includes its request id."""

import json
import logging
import os
import re
import sys
import time
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Literal

from serving.text.terminal import CONTROL, unfiltered
from serving.text.urls import without_passwords

Format = Literal["text", "json"]
Level = Literal["DEBUG", "INFO", "WARNING", "ERROR"]

REQUEST_ID: ContextVar[str] = ContextVar("request_id", default="")
"""The id of the current request, supplied by the caller or generated here. It is empty outside of requests."""

EARLY_WARNINGS: list[str] = []
"""Warnings from before a server knows the format of its log. `configure` logs them, and empties this list."""

REQUEST_ID_HEADER = "X-Request-Id"
REQUEST_IDS_AT_ONCE = 256
_REQUEST_ID_FORM = re.compile(r"[A-Za-z0-9._-]{1,64}", re.ASCII)


def read_request_id(given: str | None) -> str:
    """Return the caller's request id, or an empty string if the id is missing or unsafe to log."""
    return given if given is not None and _REQUEST_ID_FORM.fullmatch(given) else ""


def _request_ids() -> Iterator[str]:
    """Yield random 128-bit ids in hex. Generating them in bulk cuts the cost from 4 µs to 0.2 µs per id."""
    while True:
        digits = os.urandom(16 * REQUEST_IDS_AT_ONCE).hex()
        for begin in range(0, len(digits), 32):
            yield digits[begin : begin + 32]


_FRESH = _request_ids()


def new_request_id() -> str:
    """Generate an id for a request that arrived without one."""
    return next(_FRESH)


def fields(**values: object) -> dict[str, dict[str, object]]:
    """Build the `extra` argument of a log call. In JSON logs, these values appear as additional fields."""
    return {"fields": values}


class TextFormatter(logging.Formatter):
    """Formats a record as time, level, process, message and request id, if any. Escapes control characters."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name

    def format(self, record: logging.LogRecord) -> str:
        """Format the record as one line of text. Any stack trace follows on separate lines."""
        moment = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(record.created))
        asked = f" [{request_id}]" if (request_id := REQUEST_ID.get()) else ""
        lines = [f"{moment},{record.msecs:03.0f} {record.levelname:<7} {self._name} {record.getMessage()}{asked}"]
        if record.exc_info:
            lines += self.formatException(record.exc_info).split("\n")
        return "\n".join(CONTROL.sub(_escape_control, without_passwords(line)) for line in lines)


class JsonFormatter(logging.Formatter):
    """Formats a record as JSON with time (UTC, RFC 3339), level, process, logger, message and any extra fields."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name

    def format(self, record: logging.LogRecord) -> str:
        """Format the record as one line of JSON, including any stack trace."""
        moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        document: dict[str, object] = {
            "time": f"{moment}.{record.msecs:03.0f}Z",
            "level": record.levelname,
            "process": self._name,
            "logger": record.name,
            "message": without_passwords(record.getMessage()),
        }
        if request_id := REQUEST_ID.get():
            document["request_id"] = request_id
        for name, value in getattr(record, "fields", {}).items():
            document.setdefault(name, value)
        if record.exc_info:
            document["exception"] = without_passwords(self.formatException(record.exc_info))
        return json.dumps(document, default=str)


def configure(name: str, level: str, format_: Format) -> None:
    """Send everything that this process logs to standard error, in this format."""
    handler = logging.StreamHandler(unfiltered(sys.stderr))
    handler.setFormatter(JsonFormatter(name) if format_ == "json" else TextFormatter(name))
    logging.basicConfig(level=level, handlers=[handler], force=True)
    logging.getLogger("aiohttp.server").addFilter(_is_a_failure)
    logging.getLogger("aiohttp.websocket").setLevel(logging.ERROR)  # its warning quotes a caller's address and header
    for library in ("httpx", "httpcore"):  # below WARNING, they log each request
        logging.getLogger(library).setLevel(logging.WARNING)
    while EARLY_WARNINGS:
        logging.getLogger(__name__).warning("%s", EARLY_WARNINGS.pop(0))


def format_warning(message: str) -> str:
    """A warning as a line of this process's log, without a line break; the bare message if there is no log."""
    record = logging.LogRecord(__name__, logging.WARNING, __file__, 0, message, None, None)
    handlers = logging.getLogger().handlers
    return handlers[0].format(record) if handlers else message


def _is_a_failure(record: logging.LogRecord) -> bool:
    """Filter out aiohttp's reports of malformed HTTP and of clients that left, so that nobody can flood the log."""
    error = record.exc_info[1] if record.exc_info else None
    is_malformed = type(error).__module__ == "aiohttp.http_exceptions"  # by name, since not every process has aiohttp
    return not is_malformed and not isinstance(error, ConnectionError)


def _escape_control(match: re.Match[str]) -> str:
    return match[0].encode("unicode_escape").decode()
