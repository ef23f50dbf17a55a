"""The progress bar of commands that may run for a long time."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from rich.progress import BarColumn, DownloadColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from cluster.console import make_console
from serving.text.terminal import filtered_output

UpdateBar = Callable[..., None]  # takes the keywords of rich's `Progress.update`: completed, total, description …


@contextmanager
def progress(what: str, total: int | None = None, *, of_file: bool = False) -> Iterator[UpdateBar]:
    """Show a progress bar on standard error, if that is a terminal. Yields the function that updates the bar.

    With `of_file`, the bar shows its numbers as bytes, and stays on the screen at the end.
    """
    console = make_console(stderr=True)
    numbers = DownloadColumn() if of_file else MofNCompleteColumn()
    columns = (TextColumn("{task.description}", markup=False), BarColumn(), numbers, TimeRemainingColumn())
    bar = Progress(*columns, console=console, disable=not console.is_terminal, transient=not of_file)
    with bar, filtered_output():  # the bar replaces both streams, and would obey the escape codes that it is given
        yield partial(bar.update, bar.add_task(what, total=total))
