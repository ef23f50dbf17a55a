"""How long a round may take and how large its block may be, from the quorum's links and from the rounds that failed.

QBFT is live only if a round can become long enough. But whoever could lengthen it alone could hold up the chain at each
of its turns. So nothing here follows from one validator's messages or link. See docs/adr/0014.
"""

from chain.finality import quorum, tolerance
from chain.transaction import TRANSACTION_BYTES_MAX
from node.consensus.events import LinksMeasured, Policy
from serving.link_estimate import SLOWEST_BYTES_PER_S

DOUBLINGS_MAX = 3  # a round's number doubles its timeout only so often, so up to eight times the base
MARGIN = 2  # a round may take this many times as long as its messages should
ROUND_TRIPS = 1.5  # PROPOSAL, PREPARE and COMMIT
SUCCESS_MARGIN = 3  # a lengthened wait stays this many times as long as the rounds that succeed
LEARNED_MS_MAX = 1_800_000  # enough for 8 MiB to each of 25 peers, over one line of 1 Mbit/s


class RoundTiming:
    """A node's experience of its rounds, across heights. All times are milliseconds."""

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self.measured = LinksMeasured()
        self._learned_ms = 0
        self._failing: set[bytes] = set()  # the proposers whose latest round has failed
        self._failures = 0  # at the current height
        self._doubts_links = False  # whether so many rounds of this height have failed that liars cannot explain it

    def begin_height(self) -> None:
        """Trust the measured rates again. What was learned stays."""
        self._failures = 0
        self._doubts_links = False

    def note_failure(self, proposer: bytes, waited_ms: int, present: set[bytes], validators_count: int) -> None:
        """Take a round that this node has left after `waited_ms`. `present` are it and the connected validators.

        Waits grow only once more proposers have failed than a quorum can do without.
        """
        needed = quorum(validators_count)
        if proposer not in present or len(present) < needed or waited_ms <= self._policy.dead_proposer_timeout_ms:
            return
        self._failures += 1
        self._doubts_links = self._failures > tolerance(validators_count)
        self._failing = (self._failing & present) | {proposer}
        if len(self._failing) > validators_count - needed:
            self._learned_ms = min(max(self._learned_ms, 2 * waited_ms), LEARNED_MS_MAX)

    def note_success(self, proposer: bytes, took_ms: int) -> None:
        """Take a round that has decided. It never lengthens a wait, however long its proposer has made it."""
        self._failing.discard(proposer)
        self._learned_ms = min(self._learned_ms, max(self._learned_ms // 2, SUCCESS_MARGIN * took_ms))

    def needed_ms(self, prepared_bytes: int = 0) -> int:
        """The least wait for a connected proposer. It is 0 where links and disks are quick.

        `prepared_bytes` is the size of a block that a quorum has prepared. It travels twice: to the next proposer, and
        from there. Once an honest proposer has failed, the links may have become as thin as the promise allows.
        """
        link = self.measured.quorum
        fresh_bytes = min(self.measured.pending_bytes, max(self.block_bytes_max(), TRANSACTION_BYTES_MAX))
        bytes_count = max(fresh_bytes, 2 * prepared_bytes)
        transfer_ms = link.transfer_ms(bytes_count)
        if self._doubts_links:
            transfer_ms = max(transfer_ms, 1000 * bytes_count // SLOWEST_BYTES_PER_S)
        needed_ms = max(self._learned_ms, int(MARGIN * (ROUND_TRIPS * link.round_trip_ms + transfer_ms)))
        return needed_ms if needed_ms > self._policy.proposal_timeout_min_ms else 0

    def block_bytes_max(self) -> int:
        """The bytes of transactions for a new block. One transaction may go beyond them."""
        portion_bytes = self.measured.quorum.portion_bytes
        return min(portion_bytes, 2 * TRANSACTION_BYTES_MAX) >> self._failures if self._failures else portion_bytes


def backoff_ms(policy: Policy, times: int) -> int:
    """The base timeout multiplied by 2 ** `times`, but by no more than 8. Each height starts again at the base."""
    return policy.round_timeout_ms << min(times, DOUBLINGS_MAX)
