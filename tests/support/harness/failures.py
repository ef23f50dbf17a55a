"""Makes a function fail once, to test that its caller survives and tries again."""

import pkgutil
from typing import Any

import pytest


def fail_once(monkeypatch: pytest.MonkeyPatch, target: str, error: Exception) -> None:
    """The next call of `target`, a dotted name like "socket.socket.accept", raises `error`. Later calls work."""
    real = pkgutil.resolve_name(target)
    errors = [error]

    def function(*arguments: Any, **named: Any) -> Any:
        if errors:
            raise errors.pop()
        return real(*arguments, **named)

    monkeypatch.setattr(target, function)
