"""Codes go to the domain that the organiser has named, however it is spelt."""

from email.message import EmailMessage
from unittest.mock import patch

import pytest

from psephos.commands.election.letters import address_of
from psephos.commands.election.mailserver import MailServer


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        ("straße.example", "xn--strae-oqa.example"),
        ("βόλος.example", "xn--nxasmm1c.example"),
        ("MÜLLER.example", "xn--mller-kva.example"),
        ("My_Host.ab--c.Example", "My_Host.ab--c.Example"),
    ],
)
def test_the_domain_of_an_address(given: str, sent: str) -> None:
    assert address_of(f"info@{given}").domain == sent


def test_the_domain_of_the_mail_server() -> None:
    server = MailServer("smtps://straße.example", None, "club@example.org")
    with patch("socket.create_connection", side_effect=OSError("no network")) as connect:
        with pytest.raises(OSError, match="no network"):
            server.send(EmailMessage())
        assert connect.call_args.args[0] == ("xn--strae-oqa.example", 465)
