"""Adaptive round timeouts and block sizes, which Byzantine validators cannot inflate.

**The problem.** QBFT assumes partial synchrony (Dwork, Lynch and Stockmeyer, 1988): it decides once a round lasts long
enough for a block to be sent, executed and voted on. That takes milliseconds in a data centre, and over a minute for
8 MiB at 1 Mbit/s. So the timeout must adapt. But it is also a security limit. A Byzantine proposer can hold up the
chain for two timeouts in each of its turns, and may backdate its block by one timeout plus 5 s (`Runtime._lags`).

**Why plain exponential back-off fails.** The textbook doubles the timeout with each round, and starts again at each
height. On slow links, every height then wastes several copies of its block, and after an outage the round's number
alone makes the wait huge. Release 1.3.0 carried the back-off over to later heights instead, and doubled it whenever
several proposers had failed. But an attacker can make *honest* proposers fail in round 0. There, each validator starts
its timer when it thinks that a block is due, and a transaction that is hidden from the proposer makes them disagree.
Later rounds have no such weakness: all honest validators enter them together, and the proposer proposes at once.

**The solution.** A round's timeout is the longest of three values. The *base* is `Policy.round_timeout_ms`, 1 s.

- The back-off by the round's number, which ends at eight times the base (`backoff_ms`).
- The *measured* timeout: twice the time that the round's messages need on the links to the fastest quorum. Once
  more than f rounds of a height have failed, it assumes that these links carry at most 1 Mbit/s.
- The *learned* timeout: twice the longest wait that has proved too short. It covers what is not measured, such as slow
  disks, and is carried over to later heights. A round that decides halves it, but not below three times the round's
  duration. It also falls back to 8 s when a validator returns that the failed rounds lacked (`note_message`).

Block sizes adapt in the opposite direction. A new block holds what the links carry in half a second plus a round trip,
and each failed round of the height halves that (`block_bytes_max`).

**Invariants.** Of n validators, at most f are Byzantine. "Too many" proposers are more than n - quorum, which is at
least f. So one of them is honest.

1. The learned timeout grows only while the latest turns of too many proposers have failed.
2. It grows beyond twice the base only by failures in rounds above 0, and only if too many proposers have had one
   recently. We then say that slowness is *proven*. On fast links and disks, attackers cannot produce that proof.
3. A round that decides never lengthens a timeout. Once the proof is a minute old, one quick round restores the base.
4. Evidence expires only when a height ends. Otherwise a round that needs minutes could never become long enough.
5. A round teaches nothing unless its proposer and a quorum are connected, so a lost quorum lengthens no timeout.

**Example.** Four validators A to D get disks so slow that a round takes 3 s. Two proposers are too many.

    height  round  proposer  timeout  outcome           learned timeout afterwards
    8       0      A         1 s      fails             none: A may just be faulty
    8       1      B         2 s      fails             2 s: only B has failed above round 0
    8       2      C         4 s      decides in 3 s    2 s
    9       0      B         2 s      fails             2 s
    9       1      C         2 s      fails             4 s: B and C prove the slowness
    9       2      D         4 s      decides in 3 s    4 s
    10      0      C         4 s      decides in 3 s    4 s, for as long as rounds take that long
    11      0      D         4 s      decides in 20 ms  2 s: the disks are fast again

`Agreement` runs the timer, and reports each round's outcome here. docs/adr/0014 has the trade-offs.
"""

from collections.abc import Collection

from chain.finality import quorum, tolerance
from chain.transaction import TRANSACTION_BYTES_MAX
from node.consensus.events import LinksMeasured, Policy
from node.consensus.link_quality import LATELY_MS
from serving.network.link_estimate import SLOWEST_BYTES_PER_S

DOUBLINGS_MAX = 3  # a round's number doubles its timeout only so often, so up to eight times the base
MARGIN = 2  # a round may take this many times as long as its messages should
ROUND_TRIPS = 1.5  # PROPOSAL, PREPARE and COMMIT
SUCCESS_MARGIN = 3  # the learned timeout does not fall below this multiple of a successful round's duration
LEARNED_MS_MAX = 1_800_000  # enough for 8 MiB to each of 25 peers, over one line of 1 Mbit/s


class RoundTiming:
    """The lessons of one node's rounds, kept across heights. Times are milliseconds, and `now_ms` is monotonic.

    The engine stores the latest figures of the links in `measured`.
    """

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._unproven_ms_max = backoff_ms(policy, 1)  # the most that evidence which an attacker can forge may justify
        self.measured = LinksMeasured()
        self._learned_ms = 0
        self._failing: set[bytes] = set()  # the proposers whose latest turn has failed
        self._later_round_failed_ms: dict[bytes, int] = {}  # when each proposer last failed in a round above 0
        self._absent: set[bytes] = set()  # the validators that missed a failed round, and have not returned since
        # About the current height:
        self._validators: frozenset[bytes] = frozenset()
        self._failures = 0
        self._returned: set[bytes] = set()

    def begin_height(self, validators: Collection[bytes]) -> None:
        """Begin a height that has these validators. The learned timeout stays."""
        self._validators = frozenset(validators)
        self._absent &= self._validators
        self._failures = 0
        self._returned.clear()

    def note_failure(self, proposer: bytes, round_: int, waited_ms: int, present: set[bytes], *, now_ms: int) -> None:
        """Learn from a round that this node has left undecided after `waited_ms`.

        `present` are this node and the validators that it is connected to.
        """
        could_succeed = proposer in present and len(present) >= quorum(len(self._validators))
        if not could_succeed or waited_ms <= self._policy.dead_proposer_timeout_ms:
            return
        self._failures += 1
        self._absent |= self._validators - present
        self._failing = (self._failing & present) | {proposer}
        if round_ > 0:
            self._later_round_failed_ms[proposer] = now_ms
        if self._are_too_many(self._failing):
            is_proven = round_ > 0 and self._are_too_many(self._later_round_failed_ms)
            limit_ms = LEARNED_MS_MAX if is_proven else self._unproven_ms_max
            self._learned_ms = max(self._learned_ms, min(2 * waited_ms, limit_ms))

    def note_success(self, proposer: bytes, took_ms: int, credible_ms: int, *, now_ms: int) -> None:
        """Let the learned timeout decay, because the height was decided by a round that took `took_ms`.

        An attacker could keep a long timeout alive by stretching every round. So without a recent proof of slowness,
        only `credible_ms` counts: the part of the round that nobody but its proposer can have stretched.
        """
        self._failing.discard(proposer)
        self._later_round_failed_ms = {
            failed: at_ms for failed, at_ms in self._later_round_failed_ms.items() if now_ms - at_ms < LATELY_MS
        }
        if not self._are_too_many(self._later_round_failed_ms):
            self._learned_ms = min(self._learned_ms, max(self._unproven_ms_max, SUCCESS_MARGIN * credible_ms))
        self._learned_ms = min(self._learned_ms, max(self._learned_ms // 2, SUCCESS_MARGIN * took_ms))

    def note_message(self, validator: bytes) -> None:
        """Note that a validator takes part in this height. If it was absent from failed rounds, cut the timeout back.

        While an honest validator is down, the quorum may need a Byzantine one, which can then fail every round. The
        return suggests that those rounds lacked a vote, not time. But the one that returns may itself be Byzantine,
        and the network really slow. So each validator has this effect only once per height, after which the timeout
        can grow again; and a learned timeout of up to eight times the base is left alone.
        """
        if validator not in self._absent or validator in self._returned:
            return
        self._absent.remove(validator)
        self._returned.add(validator)
        self._failures = 0  # or `_measured_ms` would go on assuming the slowest links
        kept_ms = backoff_ms(self._policy, DOUBLINGS_MAX)
        if self._learned_ms > kept_ms:
            self._learned_ms = kept_ms
            self._later_round_failed_ms.clear()

    def needed_ms(self, prepared_bytes: int = 0) -> int:
        """The longer of the measured and the learned timeout, or 0 if both are negligible, as on fast links and disks.

        `prepared_bytes` is the size of the largest block that a quorum has prepared at this height, if any.
        """
        needed_ms = max(self._learned_ms, self._measured_ms(prepared_bytes))
        return needed_ms if needed_ms > self._policy.proposal_timeout_min_ms else 0

    def block_bytes_max(self) -> int:
        """The bytes of transactions for a new block, halved by each failed round. One transaction may exceed them."""
        portion_bytes = self.measured.quorum.portion_bytes
        return min(portion_bytes, 2 * TRANSACTION_BYTES_MAX) >> self._failures if self._failures else portion_bytes

    def _measured_ms(self, prepared_bytes: int) -> int:
        """The timeout that follows from the links, and from the size of the block that this node expects.

        That is the block which it would build itself, or a prepared one. A prepared block travels twice: to the next
        proposer in a ROUND-CHANGE, and from there in a PROPOSAL.
        """
        link = self.measured.quorum
        fresh_bytes = min(self.measured.pending_bytes, max(self.block_bytes_max(), TRANSACTION_BYTES_MAX))
        bytes_count = max(fresh_bytes, 2 * prepared_bytes)
        latency_ms = int(MARGIN * ROUND_TRIPS * link.round_trip_ms)
        measured_ms = latency_ms + MARGIN * link.transfer_ms(bytes_count)
        if not link.is_low_bandwidth:  # one slow transfer may only show that clients kept the peer busy for a moment
            measured_ms = min(measured_ms, max(latency_ms, self._unproven_ms_max))
        if self._failures > tolerance(len(self._validators)):
            # An honest proposer has failed, so the links may have slowed down since they were measured. Attackers gain
            # nothing by forging this: besides round 0, it takes all their turns, so the next proposer is honest.
            measured_ms = max(measured_ms, latency_ms + MARGIN * (1000 * bytes_count // SLOWEST_BYTES_PER_S))
        return measured_ms

    def _are_too_many(self, proposers: Collection[bytes]) -> bool:
        """Whether the validators are no quorum without these proposers."""
        return len(proposers) > len(self._validators) - quorum(len(self._validators))


def backoff_ms(policy: Policy, times: int) -> int:
    """The base timeout multiplied by 2 ** `times`, but by no more than 8. Each height starts again at the base."""
    return policy.round_timeout_ms << min(times, DOUBLINGS_MAX)
