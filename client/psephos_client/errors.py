"""The client's errors. They can be pickled, and hold neither a request nor an API key."""

from collections.abc import Mapping, Sequence
from typing import Any

from psephos_client.responses import VoteOutcome


class PsephosError(Exception):
    """The base of the client's errors.

    Attributes:
        code: the `code` of the last problem that a gateway has named, like "already-cast"; None if there was none.
            For an error response that is not a gateway's, it is like "http-403".
        problem: that problem's fields (RFC 9457), such as `status`, `standing` and `request_id`; {} if there was none.
    """

    def __init__(self, message: str, code: str | None = None, problem: Mapping[str, Any] | None = None) -> None:
        super().__init__(message, code)  # task queues rebuild an error from its `args`
        self.code = code
        # The transaction id is left out: backends often make it from the voter's id, and errors end up in logs.
        self.problem = {name: value for name, value in (problem or {}).items() if name != "transaction_id"}

    def __str__(self) -> str:
        return str(self.args[0])


class Refused(PsephosError):
    """No attempt of this call counts, or ever will. `code` says why."""


class NotFound(Refused):
    """A lookup has found nothing at the gateways that answer. Calls that write never raise this.

    It is no verdict on a record, which may be pending at a gateway that is down, and may still count.
    """


class OutcomeUnknown(PsephosError):
    """The call has ended without a response to rely on. Send the same again, with the same ids: it counts once.

    Attributes:
        outcomes: after `submit_votes`, the outcome of each vote in order, and None for each one to send again.
    """

    outcomes: Sequence[VoteOutcome | None] = ()


class InvalidCallback(PsephosError):
    """A callback is not from a gateway that has the secret, or is too old. Do not act on it."""
