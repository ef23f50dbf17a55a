"""The generated pages of docs/reference say what the code does."""

from pathlib import Path

import pytest

from scripts.reference import errors
from scripts.reference.pages import FOLDER, PAGES

MODULE = """
LATE = "by-name"

class Late(Conflict):
    def __init__(self):
        super().__init__("by-subclass", "Late.")

Problem(404, "plain", "Gone.")
problems.Invalid("one" if odd else "other", detail)
Unavailable(code="by-keyword", detail="Later.")
BodyRefused(408, LATE, "Slow.")
Problem(error.status, error.code, "Passed on.")
print("no-code", "at all")
"""


@pytest.mark.slow
@pytest.mark.always
@pytest.mark.parametrize("name", PAGES)
def test_page_matches_the_code(name: str) -> None:
    assert (FOLDER / name).read_text(encoding="utf-8") == PAGES[name](), "run: make reference"


def test_codes_are_found_however_a_problem_is_made() -> None:
    expected = {"by-subclass": 409, "plain": 404, "one": 422, "other": 422, "by-keyword": 503, "by-name": 408}
    assert errors.codes_in([MODULE]) == {code: {status} for code, status in expected.items()}


def test_a_new_code_needs_an_explanation(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    source = tmp_path / "new.py"
    source.write_text('raise Conflict("brand-new", "A reason.")')
    monkeypatch.setattr(errors, "_sources", lambda: [source])
    with pytest.raises(AssertionError, match=r"explain \['brand-new'\]"):
        errors.render()
