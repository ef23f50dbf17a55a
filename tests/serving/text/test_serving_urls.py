"""Messages and logs lose the passwords in URLs, and nothing else."""

import logging

import pytest

from serving.process.logs import JsonFormatter, TextFormatter
from serving.text.urls import without_password, without_passwords


@pytest.mark.parametrize("user", ["ann:pw", ":pw", "token", "ann:p@w", "ann:p/w", "ann:p[w#"])
def test_a_password_is_left_out(user: str) -> None:
    url = f"https://{user}@vote.example:8000/x"
    assert without_password(url) == "https://vote.example:8000/x"
    record = logging.LogRecord("", logging.WARNING, "", 0, "%s has failed", (url,), None)
    for formatter in (TextFormatter("one"), JsonFormatter("one")):
        assert "https://vote.example:8000/x has failed" in formatter.format(record)


@pytest.mark.parametrize("text", ["smtps://[USER@]HOST", "https://x.example:8000/@ann", "http://[::1]:80 a@x.example"])
def test_other_texts_stay(text: str) -> None:
    assert without_passwords(text) == text


def test_the_search_for_a_password_ends_at_the_next_url() -> None:
    assert without_passwords("http://one:80,http://ann:pw@two") == "http://one:80,http://two"
    for hostile in ("://:" * 100_000, "://" * 100_000):  # a search to the text's end would take many minutes
        assert without_passwords(hostile) == hostile
