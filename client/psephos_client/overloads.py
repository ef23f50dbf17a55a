"""Tells type checkers that a change of an election with `wait=True` returns the whole election.

Both clients get their methods from decorators, which cannot pass overloads on. So these protocols repeat the signatures
of `calls`, and a test holds them equal. `Final_co` is the result with `wait=True`, and `Any_co` that of any call.
"""

from collections.abc import Iterable
from typing import Literal, Protocol, TypeVar, overload

from psephos_client.bodies import AddedVoter, ElectionBody, ElectionId, RevokedVoter

Final_co = TypeVar("Final_co", covariant=True)
Any_co = TypeVar("Any_co", covariant=True)


class Create(Protocol[Final_co, Any_co]):
    """The type of `create_election`."""

    @overload
    def __call__(self, election: ElectionBody, *, wait: Literal[True], timeout_s: float | None = None) -> Final_co: ...
    @overload
    def __call__(self, election: ElectionBody, *, wait: bool = False, timeout_s: float | None = None) -> Any_co: ...


class ChangeRoll(Protocol[Final_co, Any_co]):
    """The type of `change_roll`."""

    @overload
    def __call__(
        self,
        election_id: ElectionId,
        *,
        add: Iterable[AddedVoter] = (),
        revoke: Iterable[RevokedVoter] = (),
        freeze: bool = False,
        wait: Literal[True],
        timeout_s: float | None = None,
    ) -> Final_co: ...
    @overload
    def __call__(
        self,
        election_id: ElectionId,
        *,
        add: Iterable[AddedVoter] = (),
        revoke: Iterable[RevokedVoter] = (),
        freeze: bool = False,
        wait: bool = False,
        timeout_s: float | None = None,
    ) -> Any_co: ...


class Extend(Protocol[Final_co, Any_co]):
    """The type of `extend_election`."""

    @overload
    def __call__(
        self, election_id: ElectionId, closes_at: int, *, wait: Literal[True], timeout_s: float | None = None
    ) -> Final_co: ...
    @overload
    def __call__(
        self, election_id: ElectionId, closes_at: int, *, wait: bool = False, timeout_s: float | None = None
    ) -> Any_co: ...


class End(Protocol[Final_co, Any_co]):
    """The type of `close_election` and `cancel_election`."""

    @overload
    def __call__(self, election_id: ElectionId, *, wait: Literal[True], timeout_s: float | None = None) -> Final_co: ...
    @overload
    def __call__(self, election_id: ElectionId, *, wait: bool = False, timeout_s: float | None = None) -> Any_co: ...
