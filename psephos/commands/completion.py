"""`psephos completion`: prints a script with which a shell completes commands and options."""

import argparse
from pathlib import Path

import shtab

from psephos.cli import build_parser
from psephos.helpers.output import print_data

EXAMPLES = (
    "psephos completion bash > ~/.local/share/bash-completion/completions/psephos",
    "psephos completion fish > ~/.config/fish/completions/psephos.fish",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.formatter_class = argparse.RawDescriptionHelpFormatter  # a wrapped command could not be pasted
    parser.description = (
        "Prints a script with which Tab completes commands, options and file names.\n"
        "Save it where your shell looks for such scripts, or try it at once in bash:\n\n"
        '  eval "$(psephos completion bash)"\n\n'
        "In zsh, run this line, or add it to ~/.zshrc:\n\n"
        '  autoload -Uz compinit && compinit && eval "$(psephos completion zsh)"'
    )
    parser.add_argument("shell", choices=("bash", "zsh", "fish"), help="your shell")


def run(options: argparse.Namespace) -> int:
    """Print the script. It holds all names itself, so that a Tab does not wait for Python."""
    root = build_parser()
    for parser in root.walk():
        for argument in parser.arguments:
            if argument.type is Path:
                argument.complete = shtab.FILE  # type: ignore[attr-defined]
    print_data(shtab.complete(root, options.shell))
    return 0
