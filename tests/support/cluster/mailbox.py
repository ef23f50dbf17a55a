"""A real mail server on the loopback address, which keeps what it gets."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email import message_from_bytes, policy
from typing import Any

from aiosmtpd.controller import Controller

from tests.support.cluster.ports import free_ports


class Mailbox:
    """`got` has each message's recipient and text. Addresses that begin with `nobody` are refused.

    `put_off` has the temporary reply for some addresses, and `asked` each address that a client has named.
    `refusals` has the reply to every command MAIL, RCPT or DATA.
    """

    def __init__(self) -> None:
        self.port = free_ports(1)
        self.url = f"smtp://127.0.0.1:{self.port}"
        self.got: list[tuple[str, str]] = []
        self.put_off: dict[str, str] = {}
        self.asked: list[str] = []
        self.before_reply: Callable[[], object] = lambda: None
        self.refusals: dict[str, str] = {}
        self.refused_count = 0

    def _refusal(self, command: str) -> str | None:
        self.refused_count += command in self.refusals
        return self.refusals.get(command)

    async def handle_MAIL(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:  # noqa: N802
        envelope.mail_from = address
        return self._refusal("MAIL") or "250 OK"

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:  # noqa: N802
        self.asked.append(address)
        if reply := self._refusal("RCPT") or self.put_off.get(address):
            return reply
        if address.startswith("nobody"):
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:  # noqa: N802
        if reply := self._refusal("DATA"):
            return reply
        text = message_from_bytes(envelope.content, policy=policy.default).get_content()
        self.got += [(address, text) for address in envelope.rcpt_tos]
        self.before_reply()
        return "250 OK"


@contextmanager
def mailbox(**settings: Any) -> Iterator[Mailbox]:
    """Run a server with aiosmtpd's `settings`."""
    box = Mailbox()
    controller = Controller(box, "127.0.0.1", box.port, ready_timeout=60, **settings)
    controller.start()
    try:
        yield box
    finally:
        controller.stop()
