"""Plans when to dial each peer, and at which endpoint: the back-off doubles up to a cap, with jitter."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class DialPolicy:
    """Waiting times between attempts to connect to one peer."""

    first_ms: int = 100
    """The wait after the first failure, or after a session has ended."""
    cap_ms: int = 5_000
    """The upper limit of the wait between attempts. It is low, since a small network needs every member."""
    steady_ms: int = 5_000
    """A session that lasts this long resets the back-off."""


@dataclass(slots=True)
class _Target:
    due_ms: int
    failures: int = 0
    attempts: int = 0
    busy: bool = False


class DialPlan:
    """Tracks which peers should be dialled, are being dialled, or are connected.

    Times come from the monotonic clock. The parameter `jitter` is a random number in [0, 1).
    """

    def __init__(self, policy: DialPolicy) -> None:
        self._policy = policy
        self._targets: dict[bytes, _Target] = {}
        self._opened_ms: dict[bytes, int] = {}  # includes peers that dialled us before `want` listed them

    def want(self, peers: set[bytes], *, now_ms: int) -> None:
        """Set the peers to connect to. Newly listed peers are dialled without delay."""
        for peer in peers - self._targets.keys():
            self._targets[peer] = _Target(due_ms=now_ms)
        for peer in self._targets.keys() - peers:
            del self._targets[peer]

    def reset_backoff(self, peer: bytes, *, now_ms: int) -> None:
        """Forget the peer's failures, since it has a new endpoint."""
        target = self._targets.get(peer)
        if target is not None:
            target.failures = 0
            target.due_ms = min(target.due_ms, now_ms)

    def take_due(self, *, now_ms: int) -> list[tuple[bytes, int]]:
        """Return (peer, attempt number) for each peer to dial now. Callers use the number to rotate through endpoints.

        A peer is not returned again until `failed` or `succeeded` is called for it.
        """
        due: list[tuple[bytes, int]] = []
        for peer, target in self._targets.items():
            if target.busy or peer in self._opened_ms or target.due_ms > now_ms:
                continue
            target.busy = True
            due.append((peer, target.attempts))
            target.attempts += 1
        return due

    def is_first_attempt(self, peer: bytes, *, is_discovering: bool) -> bool:
        """Whether no attempt to reach the peer has failed yet, and one is under way or may be about to begin.

        `is_discovering` says that the first response of a bootnode, which may name the peer's endpoint, is still
        awaited.
        """
        target = self._targets.get(peer)
        if target is None:
            return is_discovering
        return not target.failures and (target.busy or is_discovering)

    def failed(self, peer: bytes, *, now_ms: int, jitter: float) -> None:
        """Record that an attempt to connect has failed, and schedule the next attempt."""
        target = self._targets.get(peer)
        if target is not None:
            target.busy = False
            target.failures += 1
            target.due_ms = now_ms + self._delay_ms(target.failures, jitter)

    def opened(self, peer: bytes, *, now_ms: int) -> None:
        """Record that either side has opened a session. The peer is not dialled again until the session closes."""
        self._opened_ms[peer] = now_ms

    def closed(self, peer: bytes, *, now_ms: int, jitter: float) -> None:
        """Record that a session has ended, and schedule the next attempt to dial the peer."""
        opened_ms = self._opened_ms.pop(peer, None)
        target = self._targets.get(peer)
        if target is None or opened_ms is None:
            return
        steady = now_ms - opened_ms >= self._policy.steady_ms
        target.failures = 1 if steady else target.failures + 1
        target.due_ms = now_ms + self._delay_ms(target.failures, jitter)

    def succeeded(self, peer: bytes) -> None:
        """Record that an attempt to connect has succeeded."""
        target = self._targets.get(peer)
        if target is not None:
            target.busy = False

    def _delay_ms(self, failures: int, jitter: float) -> int:
        full_ms = min(self._policy.cap_ms, self._policy.first_ms << min(failures - 1, 16))
        return int(full_ms * (0.5 + 0.5 * jitter))
