"""A number and its noun agree."""

from serving.text.plural import counted


def test_only_one_takes_the_singular() -> None:
    assert [counted(number, "ballot") for number in (0, 1, 1200)] == ["0 ballots", "1 ballot", "1,200 ballots"]
    assert [counted(number, "entry is", "entries are") for number in (1, 2)] == ["1 entry is", "2 entries are"]
