"""Tells type checkers that a change of an election with `wait=True` returns the whole election.

This module is about `typing.overload`. It has nothing to do with overloaded gateways, and changes nothing at run time.

Without `wait`, a change may still be pending, and its response may then lack the election's fields. With `wait=True`,
those fields are always there. A type checker should know the difference:

    psephos.close_election(41, wait=True)  # a ChangedElection, which always has "state"
    psephos.close_election(41)  # an ElectionChanged, in which "state" may be missing

Two overloads of each method would say so. But both clients make their methods from the functions in `calls` with a
decorator, and a decorator's type cannot pass overloads on. So the protocols below repeat the signatures of those five
functions, and `clients` casts the methods to them. A test checks that the signatures stay equal.
"""

from collections.abc import Iterable
from typing import Literal, Protocol, TypeVar, overload

from psephos_client.bodies import AddedVoter, ElectionBody, ElectionId, RevokedVoter

Final_co = TypeVar("Final_co", covariant=True)  # what a method returns with `wait=True`
Any_co = TypeVar("Any_co", covariant=True)  # what it returns if `wait` is False, or not known to the type checker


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
