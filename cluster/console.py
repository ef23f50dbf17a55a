"""The one way to make a console of the library rich: it prints every text as it is."""

import os

from rich.console import Console

FILE_WIDTH = 200  # table width when writing to a file or pipe; wide enough that no name or address wraps


def make_console(*, stderr: bool = False, soft_wrap: bool = False) -> Console:
    """Return a console that is as wide as the terminal, or FILE_WIDTH columns if output is redirected.

    It reads neither `[markup]` nor `:emoji:`, since paths, names and log lines may look like them. For colours, print a
    `rich.text.Text`, or give `style`. With `soft_wrap`, lines are never broken, which does not suit tables.
    """
    console = Console(stderr=stderr, soft_wrap=soft_wrap, highlight=False, markup=False, emoji=False)
    if not console.is_terminal and "COLUMNS" not in os.environ:
        console.width = FILE_WIDTH
    return console
