"""Writes a number with its noun, so that no message says "1 entries"."""


def counted(number: int, noun: str, plural: str | None = None) -> str:
    """Return "1 ballot" or "1,200 ballots".

    Give `plural` if it is not the noun with an "s". It may include a verb: `counted(2, "entry is", "entries are")`.
    """
    if number == 1:
        return f"1 {noun}"
    return f"{number:,} {plural or noun + 's'}"
