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
