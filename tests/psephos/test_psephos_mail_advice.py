"""What `psephos election mail` advises when a server's reply does not show who is to blame."""

from contextlib import closing
from email.message import EmailMessage
from pathlib import Path

import pytest

from psephos.commands.election.letters import Letter
from psephos.commands.election.mail import _send
from psephos.commands.election.mailserver import MailServer
from tests.support.cluster.mailbox import mailbox

SENDER = "club@example.org"


def compose(letter: Letter) -> EmailMessage:
    message = EmailMessage()
    message["From"] = SENDER
    message["To"] = letter.email
    return message


def test_an_unclear_refusal_may_be_due_to_the_address(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    letters = [Letter(name, f"{name}@example.org", f"https://vote.example/v/7#{name}") for name in ("ada", "bo")]
    with mailbox() as box, closing(MailServer(box.url, None, SENDER)) as server:
        box.put_off["ada@example.org"] = "550 Requested action not taken: mailbox unavailable"
        assert not _send(server, letters, compose, tmp_path / "links.csv.sent")
    assert [to for to, _ in box.got] == ["bo@example.org"]
    assert "check their addresses" in capsys.readouterr().out
