"""The one way to make a console of the library rich: it prints every text as it is, but for control characters."""

import os
import sys
from typing import Any

from rich.console import Console
from rich.text import Text

from serving.text.terminal import one_line, unfiltered

FILE_WIDTH = 200  # table width when writing to a file or pipe; wide enough that no name or address wraps


class _Console(Console):
    """Replaces the control characters in each `str`. Whoever makes a `Text` of a stranger's words must do that."""

    def render_str(self, text: str, **options: Any) -> Text:
        return super().render_str(one_line(text), **options)


def make_console(*, stderr: bool = False, soft_wrap: bool = False) -> Console:
    """Return a console that is as wide as the terminal, or FILE_WIDTH columns if output is redirected.

    It reads neither `[markup]` nor `:emoji:`, since paths, names and log lines may look like them. For colours, print a
    `rich.text.Text`, or give `style`. With `soft_wrap`, lines are never broken, which does not suit tables.
    """
    file = unfiltered(sys.stderr if stderr else sys.stdout)
    console = _Console(file=file, soft_wrap=soft_wrap, highlight=False, markup=False, emoji=False)
    if not console.is_terminal and "COLUMNS" not in os.environ:
        console.width = FILE_WIDTH
    return console
