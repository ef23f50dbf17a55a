"""Plants a bug at run time: edits a function's source, recompiles it, and swaps it in wherever it is used."""

import importlib
import inspect
import sys
import textwrap
from collections.abc import Callable
from dataclasses import dataclass
from types import ModuleType
from typing import Any

import pytest


class StaleMutant(RuntimeError):
    """The code that a mutant changes no longer exists, so the mutant must be adapted."""


@dataclass(frozen=True)
class Change:
    """In the function `path` ("package.module:Class.method"), replace the only occurrence of `old` by `new`."""

    path: str
    old: str
    new: str

    def place(self) -> tuple[ModuleType, Any, str]:
        """The location of the function: its module, the object that holds it, and its name there."""
        module_name, _, name = self.path.partition(":")
        module = importlib.import_module(module_name)
        owner, _, attribute = name.rpartition(".")
        return module, getattr(module, owner) if owner else module, attribute

    def apply(self) -> None:
        """Replace the function with its mutant for the lifetime of this process. Raises StaleMutant."""
        module, holder, attribute = self.place()
        original = inspect.getattr_static(holder, attribute)
        changed = self.changed(module, original)
        if holder is module:
            _replace_everywhere(original, changed)
        else:
            setattr(holder, attribute, changed)

    def apply_in(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Replace the function for one test, but not in modules that imported it by name. Raises StaleMutant."""
        module, holder, attribute = self.place()
        monkeypatch.setattr(holder, attribute, self.changed(module, inspect.getattr_static(holder, attribute)))

    def changed(self, module: ModuleType, original: Any) -> Any:
        """The function with the bug in it. Raises StaleMutant."""
        source = textwrap.dedent(inspect.getsource(original))
        if source.count(self.old) != 1:
            raise StaleMutant(f"{self.path} contains {self.old!r} {source.count(self.old)} times, expected once")
        made: dict[str, Any] = {}
        exec(compile(source.replace(self.old, self.new), f"<mutant of {self.path}>", "exec"), module.__dict__, made)
        (changed,) = made.values()
        return changed


def _replace_everywhere(original: Callable[..., Any], changed: Callable[..., Any]) -> None:
    """Replace the function also in modules that imported it by name."""
    for module in list(sys.modules.values()):
        for name, value in list(getattr(module, "__dict__", {}).items()):
            if value is original:
                setattr(module, name, changed)
