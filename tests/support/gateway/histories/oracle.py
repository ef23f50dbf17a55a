"""Judges a history by the promise of completeness (SECURITY.md), and by what keeps that promise from being empty.

The promise alone would be kept by a gateway that refuses every vote, rejects votes for invented reasons, or puts a
warning on every result. So there is a check against each of these, too. All are pure functions of the `History`.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Iterator

from chain.election.state import ElectionState
from tests.support.gateway.histories.record import (
    Attempt,
    ClientCall,
    CloseRequest,
    Election,
    History,
    Sighting,
    Situation,
    Vote,
)

# Deadlines on the fake clock, so they do not depend on the machine.
BLOCK_TRAVEL_S = 1  # until a gateway that follows the chain knows of a new block
NOTICE_S = 5  # a gateway that is well for so long knows of every earlier block
SETTLE_S = 10  # and after so long, it has delivered its ballots, and said so
FAILOVER_S = 15  # until the client has found a gateway that can deliver
# A gateway corrects a wrong clock by timestamps in whole seconds. So two gateways may still differ by this much.
CORRECTED_CLOCKS_S = 2.5

HIDDEN = "a result says `complete`, but lacks a vote that was accepted in time"
ENDLESS = "an election does not end, although all its gateways are well"
USED_UP = "a halt of the chain has used up more than one step of a grace"
UNLISTED = "a vote is rejected for a reason that is not listed"
SHARED_FIELDS = ("state", "total", "results", "verified", "delivery", "undelivered_gateways")


def violations(history: History) -> Iterator[str]:
    """Describe each thing in a history that must not have happened."""
    for election in history.elections:
        if not history.now.is_over(election):
            yield f"{ENDLESS}: {election}"
            continue
        judge = Judge(history, election)
        yield from judge.check_results()
        yield from judge.check_delivery()
        yield from judge.check_sightings()
        for attempt in judge.attempts:
            yield from judge.check_response(attempt)
            if attempt.is_accepted:
                yield from judge.check_completeness(attempt)
                yield from judge.check_complete_result(attempt)
        for call in judge.client_calls:
            yield from judge.check_client_call(call)


class Judge:
    """The checks of one election that is over. Each yields the violations that it finds."""

    def __init__(self, history: History, election: Election) -> None:
        self.history = history
        self.election = election
        self.skew_s = CORRECTED_CLOCKS_S if history.has_wrong_clocks else 0
        self.attempts = [attempt for attempt in history.attempts if attempt.vote.election == election]
        self.client_calls = [call for call in history.client_calls if call.vote.election == election]
        self.results, self.record_ids = history.endings[election]["gateway-1"]
        # An equal vote under a new transaction id is answered with the record id of the first, so the first one counts.
        votes_by_record_id: dict[str, Vote] = {}
        for attempt in self.attempts:
            if attempt.is_accepted:
                votes_by_record_id.setdefault(attempt.response["record_id"], attempt.vote)
        self.log = [votes_by_record_id[id_] for id_ in self.record_ids if id_ in votes_by_record_id]
        self.counted = {vote.voter: vote for vote in self.log}  # each voter's last
        self.is_cancelled = history.now.states[election] is ElectionState.CANCELLED
        self.has_timed_out = self.results["delivery"] == "timed-out"
        self.at_the_end = history.first(lambda now: now.is_over(election))
        # Votes before this moment are in time, whatever timestamps the blocks have.
        closes_s = [request.sent_s for request in history.close_requests if self._may_have_closed(request)]
        self.deadline_s = min([history.now.planned_ends[election], *closes_s])

    def _may_have_closed(self, request: CloseRequest) -> bool:
        """False also for a request that has evidently failed, since the election stayed open beside a well gateway."""

        def is_overdue(now: Situation) -> bool:
            return now.is_open(self.election) and request.gateway in now.well

        return request.election == self.election and self.history.longest_s(is_overdue, request.sent_s) < SETTLE_S

    def _first_sent_s(self, attempt: Attempt) -> float:
        """A retry is answered with the ballot of the first attempt, and so may have the time of that."""
        return next(other.sent_s for other in self.attempts if other.vote == attempt.vote)

    # -- the promise

    def check_completeness(self, attempt: Attempt) -> Iterator[str]:
        """An accepted vote is in the log, is superseded, or is rejected at its gateway for a reason that is true.

        All gateways are back by now. So even after a timeout, none may call a vote pending, or have forgotten it.
        """
        status = attempt.last_status["status"]
        if status == "confirmed":
            if not (self._is_logged(attempt.vote) or self._is_superseded(attempt)):
                yield f"a confirmed vote does not count: {attempt}"
        elif status == "unknown" and self._may_be_forgotten(attempt):
            return  # `check_complete_result` sees whether the result hides that
        elif status != "rejected":
            yield f"an accepted vote has no outcome: {attempt}"
        elif attempt.response["status"] == "confirmed":
            yield f"a confirmed vote is rejected later: {attempt}"
        elif (is_true := REASONS.get(attempt.last_status["code"])) is None:
            yield f"{UNLISTED}: {attempt}"
        elif not is_true(self, attempt):
            yield f"a vote is missing without a warning or a true reason: {attempt}"

    def check_complete_result(self, attempt: Attempt) -> Iterator[str]:
        """A `complete` result has each eligible voter's vote that was accepted in time, but for the EXCEPTIONS.

        This takes the view of somebody who reads the result. So what the gateway says about the vote is no excuse.
        """
        is_in_time = not (self._came_too_early(attempt) or self.came_too_late(attempt))
        if self.results["delivery"] != "complete" or not (is_in_time and attempt.vote.is_eligible):
            return
        is_counted = self._is_logged(attempt.vote) or self._is_superseded(attempt) or self.has_another_ballot(attempt)
        if not is_counted and not any(applies(self, attempt) for applies in EXCEPTIONS):
            yield f"{HIDDEN}: {attempt}"

    def was_voted_out(self, attempt: Attempt) -> bool:
        """An election that names its registrars waits for them even then."""
        return not self.election.registrars and attempt.gateway not in self.at_the_end.members

    def _may_be_forgotten(self, attempt: Attempt) -> bool:
        """Whether the gateway's journal was lost after it had accepted a vote, which the chain did not have yet."""
        losses = (loss for loss in self.history.journal_losses if loss.gateway == attempt.gateway)
        is_in_log = attempt.response["status"] == "confirmed" and not self._is_superseded(attempt)
        return not is_in_log and any(loss.at_s >= attempt.sent_s for loss in losses)

    def _may_withhold(self, gateway: str) -> bool:
        """Whether the election was unfinished between the loss of a gateway's journal and its return to the network."""
        created_s = self.history.first(lambda now: self.election in now.states).since_s
        return any(
            loss.gateway == gateway
            and loss.at_s <= self.at_the_end.since_s
            and self.history.longest_s(lambda now: gateway in now.well, loss.at_s, created_s) < SETTLE_S
            for loss in self.history.journal_losses
        )

    def _is_logged(self, vote: Vote) -> bool:
        """Without `revote`, an equal vote of the same voter is as good as this one."""
        if self.election.revote:
            return vote in self.log
        return vote.voter in self.counted and self.counted[vote.voter].choice == vote.choice

    def _is_superseded(self, attempt: Attempt) -> bool:
        counted = self.counted.get(attempt.vote.voter)
        first_s = self._first_sent_s(attempt) - self.skew_s
        return self.election.revote and any(other.vote == counted and other.sent_s > first_s for other in self.attempts)

    # -- when each reason for a rejection is true: see REASONS

    def has_another_ballot(self, attempt: Attempt) -> bool:
        return not self.election.revote and self.counted.get(attempt.vote.voter) not in (None, attempt.vote)

    def is_not_on_roll(self, attempt: Attempt) -> bool:
        return not attempt.vote.is_eligible

    def came_too_late(self, attempt: Attempt) -> bool:
        """Since version 3 of the rules, no vote is: a gateway accepts none that it dates after the planned end."""
        return self.history.rules < 3 and attempt.answered_s >= self.deadline_s - self.skew_s

    def missed_the_election(self, attempt: Attempt) -> bool:
        """A vote that came in time may miss a `complete` result only if its gateway was voted out, and not back."""
        was_given_up = attempt.gateway not in self.at_the_end.registrars(self.election)
        return self._came_too_early(attempt) or was_given_up or self.is_cancelled or self.has_timed_out

    def _came_too_early(self, attempt: Attempt) -> bool:
        return self._first_sent_s(attempt) < self.election.opens_at + self.skew_s

    # -- the result

    def check_results(self) -> Iterator[str]:
        """All gateways show the same log and result. The log has only accepted votes, and the result is their sum."""
        for gateway, (results, record_ids) in self.history.endings[self.election].items():
            if record_ids != self.record_ids or any(results[name] != self.results[name] for name in SHARED_FIELDS):
                yield f"gateways differ: {gateway} has {results}, and the first {self.results}"
            if results["pending"] or results["stale"] or results["waiting_for_gateways"]:
                yield f"a result is not final: {gateway} has {results}"
        if len(self.log) != len(self.record_ids):
            yield f"the log has a ballot that no gateway has accepted: {self.election}"
        if len(self.log) != len(set(self.log) if self.election.revote else self.counted):
            yield f"a vote counts twice: {self.log}"
        end_s = self.history.now.planned_ends[self.election] + self.skew_s
        for attempt in self.attempts:
            if attempt.vote in self.log and self._first_sent_s(attempt) >= end_s:
                yield f"a vote counts that was sent after the planned end: {attempt}"
        if self.results["total"] != len(self.counted):
            yield f"the total is not that of the log: {self.results}"
        if self.election.kinds == "open" or self.results.get("counted"):
            choices = Counter(vote.choice for vote in self.counted.values())
            if [option["count"] for option in self.results["results"]] != [choices[0], choices[1]]:
                yield f"the counts are not those of the log: {self.results}"

    def check_delivery(self) -> Iterator[str]:
        """A result is `complete` if all gateways were well during its grace. A timeout names the right gateways."""
        election = self.election
        if self.results["delivery"] not in ([None] if self.is_cancelled else ["complete", "timed-out"]):
            yield f"`delivery` does not fit the state: {self.results}"

        withholding = set(filter(self._may_withhold, self.history.names.values()))

        def waits_needlessly(now: Situation) -> bool:
            all_can_deliver = all(now.can_deliver(gateway, election) for gateway in now.registrars(election))
            return now.is_delivering(election) and all_can_deliver and not now.registrars(election) & withholding

        if self.history.longest_s(waits_needlessly) >= SETTLE_S:
            yield f"{ENDLESS}: {election}"
        if self.has_timed_out:
            yield from self._check_timeout()
        elif self.results["undelivered_gateways"] and not self.is_cancelled:
            yield f"a complete result names undelivered gateways: {self.results}"

    def _check_timeout(self) -> Iterator[str]:
        if self.at_the_end.since_s < int(self.deadline_s - self.skew_s) + self.election.grace_s:
            yield f"a timeout comes before the grace is over: {self.election}"
        if self.history.rules >= 3 and not self.history.has_backdating and self._steps_passed() < 4:
            yield f"{USED_UP}: {self.election}"
        blamed = {self.history.names[address] for address in self.results["undelivered_gateways"]}
        registrars = self.history.now.registrars(self.election)
        for gateway in blamed:
            could_report = self._time_to_deliver_s(gateway) >= SETTLE_S and not self._may_withhold(gateway)
            if gateway not in registrars or could_report:
                yield f"a timeout blames the wrong gateway: {gateway} in {self.election}"
        for attempt in self.attempts:
            is_missing = attempt.last_status.get("code") == "election-not-open"
            if is_missing and not self._came_too_early(attempt) and attempt.gateway in registrars - blamed:
                yield f"a timeout does not name the gateway of a missing vote: {attempt}"

    def _steps_passed(self) -> float:
        """The most quarters of the grace that can have passed: one for each halt, and those while the chain ran."""
        began_s = self.deadline_s - self.skew_s - 1
        ended_s = self.at_the_end.since_s
        periods = self.history.periods(lambda now: now.is_halted)
        halts_s = [min(last_s, ended_s) - max(first_s, began_s) for first_s, last_s in periods]
        step_s = self.election.grace_s / 4
        # A step is rounded up to whole seconds, and begins at a timestamp that is rounded down.
        waited_s = sum(max(0, halt_s - step_s - 2) for halt_s in halts_s)
        return (ended_s - began_s - waited_s) / step_s if step_s else 4

    def _time_to_deliver_s(self, gateway: str) -> float:
        election = self.election
        return self.history.longest_s(lambda now: now.is_delivering(election) and now.can_deliver(gateway, election))

    def check_sightings(self) -> Iterator[str]:
        """`delivery` appears only with the final total, and no result stays `delivering` with nobody awaited."""
        sightings = [sighting for sighting in self.history.sightings if sighting.election == self.election]
        for sighting in sightings:
            is_final = all(sighting.results[name] == self.results[name] for name in ("delivery", "total"))
            if sighting.results["delivery"] is not None and not is_final:
                yield f"a result has changed after it showed `delivery`: {sighting}"
        for earlier, later in itertools.pairwise(sightings):
            if _waits_for_nobody(earlier) and _waits_for_nobody(later) and self._had_time(later, earlier.at_s):
                yield f"a result goes on waiting for nobody: {later}"

    def _had_time(self, sighting: Sighting, since_s: float) -> bool:
        def is_able(now: Situation) -> bool:
            return now.can_deliver(sighting.gateway, self.election)

        return self.history.longest_s(is_able, since_s, sighting.at_s) >= SETTLE_S

    # -- the responses to votes

    def check_response(self, attempt: Attempt) -> Iterator[str]:
        """A gateway takes a new voter's vote if it can deliver it, and refuses it if it knows that it cannot."""
        election = self.election
        if attempt is not next(other for other in self.attempts if other.vote.voter == attempt.vote.voter):
            return
        if not attempt.is_accepted:
            if self._could_count(attempt.vote, attempt.gateway, attempt.sent_s, attempt.answered_s):
                yield f"a gateway that is well refuses a valid vote: {attempt}"
        elif not election.registrars and self._has_seen(attempt, lambda now: attempt.gateway not in now.members):
            yield f"a gateway accepts a vote after it has seen its removal: {attempt}"

    def _has_seen(self, attempt: Attempt, fact: Callable[[Situation], bool]) -> bool:
        """Whether a fact has held until the response, and the gateway was well for long enough meanwhile to see it."""
        return any(
            self.history.longest_s(lambda now: attempt.gateway in now.well, began_s, attempt.sent_s) >= NOTICE_S
            for began_s, ended_s in self.history.periods(fact)
            if attempt.answered_s <= ended_s
        )

    def _could_count(self, vote: Vote, gateway: str, since_s: float, until_s: float) -> bool:
        """Whether a vote was valid, its election open, and the gateway known to be able to deliver, all this time."""

        def takes_votes(now: Situation) -> bool:
            return now.is_open(self.election) and until_s + self.skew_s < now.planned_ends[self.election]

        was_open = self.history.held(takes_votes, since_s - BLOCK_TRAVEL_S - self.skew_s, until_s)
        was_able = self.history.held(lambda now: now.can_cast(gateway, self.election), since_s - NOTICE_S, until_s)
        return vote.is_eligible and was_open and was_able

    # -- psephos-client

    def check_client_call(self, call: ClientCall) -> Iterator[str]:
        """The client tells the truth. While one gateway can deliver, it confirms each waiting vote that may move."""
        vote = call.vote
        attempts = [attempt for attempt in self.attempts if attempt.vote == vote and attempt.is_accepted]
        responses = [attempt.response["status"] for attempt in attempts if call.began_s < attempt.sent_s < call.ended_s]
        if call.outcome in ("confirmed", "pending") and call.outcome not in responses:
            yield f"the client reports what no gateway has said: {call}"
        if call.outcome == "rejected" and responses and vote in self.log:
            yield f"a vote counts, although the client has called it refused: {call}"
        if call.outcome != "confirmed" and self._must_be_confirmed(call):
            yield f"the client has not used a gateway that could deliver: {call}"

    def _must_be_confirmed(self, call: ClientCall) -> bool:
        earlier_votes = [other.vote for other in self.client_calls if other.began_s < call.began_s]
        has_rival = any(vote.voter == call.vote.voter and vote != call.vote for vote in earlier_votes)
        may_move = not self.election.revote
        if has_rival or not (call.wait and may_move):
            return False
        until_s = min(call.ended_s, call.began_s + FAILOVER_S)  # to be stuck until the election ends is no excuse
        return any(self._could_count(call.vote, gateway, call.began_s, until_s) for gateway in call.sound_proxies)


def _waits_for_nobody(sighting: Sighting) -> bool:
    return bool(sighting.results["state"] == "delivering" and sighting.results["waiting_for_gateways"] == [])


# The cases in which docs/reference/limits.md admits that a `complete` result lacks a vote, as far as these histories
# can cause them.
EXCEPTIONS: tuple[Callable[[Judge, Attempt], bool], ...] = (Judge.was_voted_out,)

# The `code` of each rejection that these histories can cause, and when it is true.
REASONS: dict[str, Callable[[Judge, Attempt], bool]] = {
    "already-cast": Judge.has_another_ballot,
    "not-on-roll": Judge.is_not_on_roll,
    "too-late": Judge.came_too_late,
    "election-not-open": Judge.missed_the_election,
}
