"""The organiser's connection to a mail server (SMTP, RFC 5321)."""

import os
import re
import smtplib
import ssl
from contextlib import suppress
from email.message import EmailMessage
from pathlib import Path
from urllib.parse import unquote, urlsplit

from chain.errors import CommandError, as_command_error
from psephos.commands.election.letters import ascii_domain
from serving.http.hosts import is_loopback
from serving.text.encoding import as_utf8

VARIABLE = "PSEPHOS_SMTP_PASSWORD"
TIMEOUT_S = 120
MESSAGES_PER_CONNECTION = 20  # many servers hang up after some dozens
_PORTS = {"smtps": 465, "smtp": 587}
_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")  # what versions of OpenSSL call a greeting in plain text
_NOT_ADMITTED = 530  # this reply is about the session, not about an address
_TEMPORARY = range(400, 500)
_QUOTA = re.compile(r"\d+ #?5\.4\.5\b")  # how Gmail and others say that the sender has reached the day's limit
# A reply that blames the recipient: by its enhanced status code (RFC 3463, 3.2 and 3.3; RFC 7505), or in usual words.
_OF_THE_ADDRESS = re.compile(
    r"\d+ #?5\.(1\.([1-46]|10)|2\.[12])\b|(no such|unknown|invalid) (user|recipient|mailbox)|user unknown",
    re.IGNORECASE,
)


class TryLater(Exception):
    """The server does not take a message now, and does not blame the address. The text is the server's reply."""


class QuotaReached(TryLater):
    """The server takes no more messages of this sender for now."""


class MailServer:
    """The server at --smtp. It connects with the first message. The user is that of the URL, or else `sender`."""

    def __init__(self, url: str, password_file: Path | None, sender: str) -> None:
        """Raises CommandError, which never shows a password."""
        expected = "--smtp: expected smtps://[USER@]HOST[:PORT] or smtp://[USER@]HOST[:PORT]"
        try:
            parts = urlsplit(url)
            default = _PORTS[parts.scheme]
            self._host = ascii_domain(parts.hostname or "")
            self._port = parts.port or default
        except (KeyError, ValueError):
            raise CommandError(expected) from None
        if not self._host or parts.password is not None:
            raise CommandError(f"{expected}. A password belongs in --password-file or {VARIABLE}")
        self._begins_with_tls = parts.scheme == "smtps"
        if not self._begins_with_tls and self._port == _PORTS["smtps"]:  # each side would wait for the other
            raise CommandError(f"--smtp: port {self._port} expects TLS from the start, so write smtps://, not smtp://")
        self._user = unquote(parts.username or "") or sender
        self._password = os.environ.get(VARIABLE)
        if password_file is not None:
            with as_command_error(OSError, prefix=f"--password-file {password_file} cannot be read: "):
                self._password = as_utf8(password_file.read_bytes()).decode(errors="replace").rstrip("\r\n")
        if parts.username and not self._password:
            raise CommandError(f"--smtp names the user {self._user}: give a password in --password-file or {VARIABLE}")
        if self._password and not (self._user + self._password).isascii():
            raise CommandError("the mail server's user and password must be ASCII: ask it for an app password")
        self._smtp: smtplib.SMTP | None = None
        self._messages = 0

    def _open(self, context: ssl.SSLContext) -> smtplib.SMTP:
        """Connect, and read the greeting. Raises CommandError if the port seems to need the other scheme."""
        try:
            if self._begins_with_tls:
                return smtplib.SMTP_SSL(self._host, self._port, timeout=TIMEOUT_S, context=context)
            return smtplib.SMTP(self._host, self._port, timeout=TIMEOUT_S)
        except (ssl.SSLError, smtplib.SMTPServerDisconnected) as error:
            port = f"--smtp: port {self._port} of {self._host}"
            if not self._messages and not self._begins_with_tls:
                raise CommandError(
                    f"{port} sends no greeting. If it expects TLS, write smtps://, not smtp://"
                ) from None
            if getattr(error, "reason", None) in _NOT_TLS:
                raise CommandError(f"{port} does not begin with TLS, so write smtp://, not smtps://") from None
            raise

    def _connect(self) -> smtplib.SMTP:
        self.close()
        context = ssl.create_default_context()
        self._smtp = smtp = self._open(context)
        if not self._begins_with_tls:
            smtp.ehlo_or_helo_if_needed()
            # A relay on this computer often offers a certificate that nobody can check. So use it only where needed.
            if not is_loopback(self._host) or (
                smtp.has_extn("starttls") and (self._password or smtp.rset()[0] == _NOT_ADMITTED)
            ):
                smtp.starttls(context=context)
        if self._password:
            self._smtp.login(self._user, self._password)
        return self._smtp

    def send(self, message: EmailMessage) -> str | None:
        """Send a message with one recipient. Returns why the server refuses the address, or None.

        Raises TryLater. If no message can be sent, raises OSError, or CommandError for a wrong scheme.
        """
        smtp = None
        try:
            smtp = self._smtp if self._smtp and self._messages % MESSAGES_PER_CONNECTION else self._connect()
            self._messages += 1
            return _refusal_of(smtp, message)
        except smtplib.SMTPResponseException as error:
            reply = _reply(error.smtp_code, error.smtp_error)
            if _QUOTA.match(reply):
                raise QuotaReached(reply) from None
            is_admitted = smtp is not None and error.smtp_code != _NOT_ADMITTED
            if not is_admitted and error.smtp_code not in _TEMPORARY:
                raise
            self.close()  # the server may have ended the session, or never have begun it
            raise TryLater(reply) from None

    def close(self) -> None:
        """End the connection, if there is one."""
        if self._smtp is not None:
            with suppress(OSError):
                self._smtp.putcmd("quit")  # without waiting for a server that may hang
            self._smtp.close()
            self._smtp = None


def _refusal_of(smtp: smtplib.SMTP, message: EmailMessage) -> str | None:
    """Send a message. Returns a refusal that is for good and only of its address, and raises any other."""
    try:
        smtp.send_message(message)
    except smtplib.SMTPNotSupportedError:
        return "the server takes only addresses in ASCII"
    except smtplib.SMTPRecipientsRefused as error:
        code, text = next(iter(error.recipients.values()))
        reply = _reply(code, text)
        # Postfix refuses even the sender only now: "Sender address rejected: User unknown".
        if code in _TEMPORARY or "sender" in reply.lower().split() or not _OF_THE_ADDRESS.search(reply):
            raise smtplib.SMTPResponseException(code, text) from None
        return reply
    return None


def _reply(code: int, text: bytes | str) -> str:
    return f"{code} {text if isinstance(text, str) else text.decode(errors='replace')}"
