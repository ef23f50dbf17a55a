"""Makes docs/reference/commands.md from the parser of the command line."""

import argparse
from collections.abc import Iterator

from psephos.cli import SECTIONS, build_parser
from psephos.parser import Parser
from scripts.reference.markdown import block, link, page, prose, table

INTRODUCTION = """
These are all commands of `psephos`, which is `.venv/bin/psephos` in a checkout. Each prints the same text with
`--help`. The servers read their [settings](settings.md) from a file.
"""


def render() -> str:
    commands = build_parser().below
    parts = [INTRODUCTION]
    for heading, section in SECTIONS.items():
        rows = [(link(f"`{name}`", f"psephos {name}"), prose(summary)) for name, summary in section.items()]
        parts += [f"## {heading}", table(("command", "purpose"), rows)]
        for name in section:
            parts += _command(f"psephos {name}", commands[name], "###")
    return page("Commands", parts)


def _command(name: str, parser: Parser, level: str) -> Iterator[str]:
    yield f"{level} `{name}`"
    yield from map(prose, (parser.description or "").split("\n\n"))
    if not parser.below:  # otherwise, the actions show the examples
        yield block("text", "\n".join(parser.examples))
    shown = [
        argument
        for argument in parser.arguments
        if argument.dest != "help" and argument.help != argparse.SUPPRESS and argument.nargs != argparse.PARSER
    ]
    yield table(("argument", "meaning"), [(f"`{_usage(argument)}`", _meaning(argument)) for argument in shown])
    yield from map(prose, (parser.epilog or "").split("\n\n"))
    for action, below in parser.below.items():
        yield from _command(f"{name} {action}", below, "####")


def _usage(argument: argparse.Action) -> str:
    """How an argument is written, such as `--seed N` or `[NAME …]`."""
    names = argument.metavar or argument.dest.upper()
    value = names if isinstance(names, str) else " ".join(names)
    forms: dict[object, str] = {0: "", "?": f"[{value}]", "*": f"[{value} …]", "+": f"{value} …"}
    return f"{', '.join(argument.option_strings)} {forms.get(argument.nargs, value)}".strip()


def _meaning(argument: argparse.Action) -> str:
    notes = [prose((argument.help or "") % vars(argument))]
    if argument.choices is not None:
        notes.append("one of " + ", ".join(f"`{choice}`" for choice in argument.choices))
    if argument.option_strings and argument.required:
        notes.append("required")
    return "; ".join(filter(None, notes))
