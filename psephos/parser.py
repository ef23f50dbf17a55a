"""The parser of the command line: argparse, with examples in the help and suggestions for mistyped words."""

import argparse
import difflib
import re
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NoReturn, cast

from serving.text.urls import without_passwords

# Words that other programs have taught people, and that no spelling check would find.
_MEANT = {"stop": "down", "ps": "status", "ls": "list", "help": "--help", "version": "--version", "v": "--version"}


class Parser(argparse.ArgumentParser):
    """The parser of `psephos`, or of one of its commands or actions. Wrong usage ends the program with exit code 2."""

    def __init__(self, **settings: Any) -> None:
        # An abbreviation would change its meaning when a later version adds an option.
        super().__init__(allow_abbrev=False, **settings)
        self.examples: Sequence[str] = ()

    @property
    def arguments(self) -> Sequence[argparse.Action]:
        """The options and positional arguments."""
        return self._actions

    @property
    def below(self) -> Mapping[str, "Parser"]:
        """The parsers of the commands or actions that may follow, by name."""
        return next((cast(Any, one.choices) for one in self._actions if one.nargs == argparse.PARSER), {})

    def walk(self) -> Iterator["Parser"]:
        """This parser, and all below it."""
        yield self
        for parser in self.below.values():
            yield from parser.walk()

    def add_subparsers(self, **settings: Any) -> Any:
        """Add commands or actions. One that gets no description has its summary (`help`) as description."""
        found = super().add_subparsers(**settings)
        add = found.add_parser

        def add_parser(name: str, **more: Any) -> Any:
            summary = more["help"]
            return add(name, **{"description": f"{summary[0].upper()}{summary[1:]}.", **more})

        found.add_parser = add_parser  # type: ignore[method-assign]
        return found

    def set_examples(self, examples: Sequence[str]) -> None:
        """Give this parser, and each below it, those of these command lines that lead to it."""
        for parser in self.walk():
            parser.examples = [line for line in examples if f"{line} ".startswith(f"{parser.prog} ")]

    def format_help(self) -> str:
        """argparse's help, followed by the examples. These are never wrapped, so that they can be copied."""
        examples = "".join(f"  {line}\n" for line in self.examples)
        return super().format_help() + (f"\nexamples:\n{examples}" if examples else "")

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Refuse an unknown option at once: argparse would first complain that the one meant is missing."""
        words = sys.argv[1:] if args is None else list(args)
        if self.below and not words:
            self.exit(2, self.format_help())
        for word in words:
            if word == "--" or (self.below and not word.startswith("-")):
                break
            name = word.partition("=")[0]
            known = self._option_string_actions  # a short option may be followed by its value, as in -n5
            if re.fullmatch(r"-[-a-zA-Z]\S*", name) and name not in known and name[:2] not in known:
                advice = suggest(name, known)
                self.error(f"unknown option {name}.{advice or ' Options follow the command.' * bool(self.below)}")
        return super().parse_known_args(words, namespace)

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        if action.choices is None or value in action.choices:
            return
        choices = [str(choice) for choice in action.choices]
        if action.nargs == argparse.PARSER:
            advice = suggest(value, [*choices, *self._option_string_actions])
            self.error(f"unknown {action.dest} {value!r}.{advice}")
        advice = suggest(value, choices) if isinstance(value, str) else ""
        raise argparse.ArgumentError(action, f"invalid choice: {value!r} (choose from {', '.join(choices)}).{advice}")

    def error(self, message: str) -> NoReturn:
        """Print the mistake and where to find help. The usage of most commands would bury the message."""
        self.exit(2, f"{self.prog}: error: {without_passwords(message)}\nSee `{self.prog} --help`.\n")


def suggest(word: str, known: Collection[str]) -> str:
    """The sentence " Did you mean …?" with the known word most like `word`; empty if none is like it."""
    bare = word.lstrip("-").lower()
    names = {one.lstrip("-"): one for one in known}
    found = [_MEANT[bare]] if _MEANT.get(bare) in known else []
    found += [one for name, one in names.items() if len(bare) > 2 and name.startswith(bare)]
    found += [names[name] for name in difflib.get_close_matches(bare, names, n=1)]
    return f" Did you mean `{found[0]}`?" if found else ""
