"""The mail that a voter gets: an invitation with her link, or a reminder without it, in the election's language."""

import re
from email.headerregistry import Address
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate, make_msgid
from hashlib import sha256
from typing import Any, NamedTuple

import idna

from gateway.messages.texts import our_texts
from psephos.commands.election.times import date_text
from serving.text.terminal import printable

_ATOM = r"[\w!#$%&'*+/=^`{|}~-]+"
_ADDRESS = re.compile(rf"({_ATOM}(?:\.{_ATOM})*)@([\w-]+(?:\.[\w-]+)*)")
# The greeting, the invitation, the way without its link, a reminder's subject, and the reminder.
_WORDS = {
    "en": (
        "Hello{},",
        "To vote, open this link. It contains your code, so do not forward this message:",
        "If the link does not work, open",
        "Reminder: {}",
        "You have not voted yet. To vote, use your slip, or the link that you were sent.",
    ),
    "de": (
        "Guten Tag{},",
        "Öffnen Sie zum Abstimmen diesen Link. Er enthält Ihren Code, leiten Sie diese Nachricht also nicht weiter:",
        "Falls der Link nicht funktioniert, öffnen Sie",
        "Erinnerung: {}",
        "Sie haben noch nicht abgestimmt. Nutzen Sie dazu den Code oder den Link, den Sie erhalten haben.",
    ),
    "fr": (
        "Bonjour{},",
        "Pour voter, ouvrez ce lien. Il contient votre code, ne transférez donc pas ce message :",
        "Si le lien ne fonctionne pas, ouvrez",
        "Rappel : {}",
        "Vous n'avez pas encore voté. Pour voter, utilisez le code ou le lien que vous avez reçu.",
    ),
    "es": (
        "Hola{}:",
        "Para votar, abra este enlace. Contiene su código, así que no reenvíe este mensaje:",
        "Si el enlace no funciona, abra",
        "Recordatorio: {}",
        "Todavía no ha votado. Para votar, use el código o el enlace que recibió.",
    ),
}


class Letter(NamedTuple):
    """The mail for one voter. An invitation has a `link`, and a reminder the `credential` of the slip."""

    name: str
    email: str
    link: str = ""
    credential: str = ""

    @property
    def mark(self) -> str:
        """A hash that names this letter in the list of those sent, without showing its code."""
        return sha256(f"{self.email.lower()} {self.link}{self.credential}".encode()).hexdigest()


def address_of(text: str) -> Address:
    """Read exactly one address, `ann@example.org` or `Ann <ann@example.org>`. Raises ValueError."""
    named = re.fullmatch("([^<>@]*)<(.*)>", text)
    name, plain = named.groups() if named else ("", text)
    if not (found := _ADDRESS.fullmatch(plain)):
        raise ValueError("expected one address, like ann@example.org")
    return Address(_header(name.strip(' "')), found[1], ascii_domain(found[2]))


def ascii_domain(domain: str) -> str:
    """A domain as DNS spells it (IDNA 2008). Raises ValueError.

    Python's own codec follows IDNA 2003, which turns straße.example into strasse.example: somebody else's domain.
    """
    return domain if domain.isascii() else idna.encode(domain, uts46=True).decode()


def _header(text: str) -> str:
    """A text that cannot begin another header, not even through an encoded word (RFC 2047)."""
    return printable(text).replace("=?", "= ?")


def message_of(letter: Letter, election: dict[str, Any], sender: Address) -> EmailMessage:
    """The message, for an election as GET /api/elections/ID shows it. Raises ValueError if the address is none."""
    language = election["texts"].get("lang", "en").partition("-")[0]
    greeting, invitation, by_hand, subject, reminder = _WORDS.get(language, _WORDS["en"])
    texts = our_texts(language)
    title = election["title"]
    parts = [greeting.format(f" {letter.name}".rstrip()), title]
    guard = texts["guard_revote" if election["revote"] else "guard"]
    address, _, code = letter.link.partition("#")
    parts += [invitation, letter.link, by_hand, address, texts["type"], code, guard] if letter.link else [reminder]
    if election["state"] == "scheduled":
        parts.append(f"{texts['not_begun']} {texts['begins'].format(time=date_text(election['opens_at']))}")
    if election["closes_at"]:
        parts.append(texts["deadline"].format(time=date_text(election["closes_at"])))
    message = EmailMessage(SMTP)
    message["From"] = sender
    message["To"] = address_of(letter.email)
    message["Subject"] = _header(title if letter.link else subject.format(title))
    message["Date"] = formatdate(localtime=True)
    message["Message-ID"] = make_msgid(domain=sender.domain)
    message["Auto-Submitted"] = "auto-generated"  # so that no automatic reply quotes the link (RFC 3834)
    message.set_content("\n\n".join(map(printable, parts)), cte="quoted-printable")
    return message
