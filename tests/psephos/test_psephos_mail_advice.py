"""What `psephos election mail` advises when a server's reply does not show who is to blame."""

import socket
from contextlib import closing
from email.message import EmailMessage
from pathlib import Path

import pytest

from chain.errors import CommandError
from psephos.commands.election import mailserver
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


def test_port_465_without_tls_is_refused_before_connecting() -> None:
    with pytest.raises(CommandError, match="port 465 expects TLS from the start, so write smtps://"):
        MailServer("smtp://mail.example:465", None, SENDER)


def test_the_wrong_scheme_is_named_instead_of_the_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def advice(url: str) -> str:
        with closing(MailServer(url, None, SENDER)) as server, pytest.raises(CommandError) as caught:
            _send(server, [Letter("Ada", "ada@example.org", "https://vote.example/v/7#a")], compose, tmp_path / "sent")
        return str(caught.value)

    with mailbox() as box:
        assert advice(box.url.replace("smtp:", "smtps:")).endswith("so write smtp://, not smtps://")
    monkeypatch.setattr(mailserver, "TIMEOUT_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:  # like a server that waits for the TLS handshake
        assert advice(f"smtp://127.0.0.1:{silent.getsockname()[1]}").endswith("write smtps://, not smtp://")
