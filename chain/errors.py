"""Error types. The type shows who must fix the fault: the sender of invalid data, or this node's operator."""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from itertools import islice

_SHOWN_CHARS = 80
_SHOWN_ITEMS = 30  # more than fit into these characters


class PeerError(ValueError):
    """A peer or client sent data that breaks the rules. This program is not at fault."""


class NotAdmitted(StrEnum):
    """The reasons why a mempool may turn down a sound transaction, worded as in geth.

    The JSON-RPC error has the member's name in `data.reason`, so that a sender can react without reading the message.
    """

    ALREADY_KNOWN = "already known"
    NONCE_TOO_LOW = "nonce too low"
    NONCE_TOO_HIGH = "nonce too high"
    UNDERPRICED = "replacement transaction underpriced"
    POOL_FULL = "txpool is full"


class InvalidTransaction(PeerError):
    """A transaction is invalid, either in itself or for the current state.

    `reason` is worded as in geth, if geth has the error: "nonce too low", "insufficient funds for gas * price + value".
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class InvalidBlock(PeerError):
    """A block or header that breaks a rule of the ledger."""


class InvalidSignature(PeerError):
    """A signature from which no address can be recovered, or one that is not in low-s form."""


class OperatorError(RuntimeError):
    """A fault that the operator can fix; the message says how."""


class CommandError(OperatorError):
    """An error that the user can correct. Its message says what is wrong and what to do; each argument is one line."""

    def __str__(self) -> str:
        return "\n".join(self.args)


@contextmanager
def as_command_error(*kinds: type[Exception], prefix: str = "") -> Iterator[None]:
    """Turn an exception of these kinds into a CommandError whose message is `prefix` and the exception's message."""
    try:
        yield
    except kinds as error:
        raise CommandError(f"{prefix}{error}") from None


class UnfitLibrary(OperatorError):
    """An installed library fails its self-test, so this program would judge some data differently from all others."""

    def __init__(self, name: str, least: str, fault: str) -> None:
        super().__init__(
            f"the installed {name} fails its self-test: it {fault}, so this program would disagree with other nodes. "
            f"Install {name} {least} or newer (requirements.lock names a tested version)"
        )


class LedgerError(OperatorError):
    """Stored ledger data is missing or inconsistent. Input from a peer must never cause this error."""


class BalanceOutOfRange(LedgerError):
    """A balance is negative or exceeds 256 bits. No valid transaction causes this, but a call's state override can."""

    def __init__(self, address: bytes, wei: int) -> None:
        super().__init__(f"the balance of 0x{address.hex()} would be {wei} wei; expected 0 to 2^256 - 1")


def describe(error: BaseException) -> str:
    """An exception's text, for a message. Never empty, although timeouts and lost connections often have no text."""
    if text := str(error).strip():
        return text
    name = type(error).__name__
    if "Timeout" in name:
        return "timed out"
    return "the other side closed the connection" if isinstance(error, ConnectionError | EOFError) else name


def short_repr(value: object) -> str:
    """A JSON value for an error message. An object shows only its names, since an unknown field may hold a secret."""
    if isinstance(value, dict):
        text = "{" + ", ".join(f"{name!r}: ..." for name in islice(value, _SHOWN_ITEMS)) + "}"
    elif isinstance(value, list):
        items = ("[...]" if isinstance(item, list) else short_repr(item) for item in value[:_SHOWN_ITEMS])
        text = "[" + ", ".join(items) + "]"
    else:
        text = repr(value)
    return text if len(text) <= _SHOWN_CHARS else text[: _SHOWN_CHARS - 3] + "..."
