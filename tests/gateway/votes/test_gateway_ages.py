"""A retry's signed age dates its ballot back, and changes nothing else. `tests/attacks` has the thief of a ballot."""

import time

import pytest

from chain.contracts.elections.records import Record
from chain.secret.codes import write_code
from gateway.service import Gateway
from tests.support.chain.meeting import NO, YES, Meeting
from tests.support.gateway.meetings import send_ballot, signed_age
from tests.support.gateway.network import Network, until

pytestmark = pytest.mark.slow

AGES_AGO_MS = 10**20 - 1


def date_of(gateway: Gateway, ballot: Record) -> int:
    (entry,) = (one for one in gateway.ballots.entries.values() if one.record.has_content(ballot.content))
    return entry.record.cast_at


@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_a_late_copy_loses_to_a_newer_ballot_that_is_pending(network: Network, kinds: str) -> None:
    meeting = Meeting(network.node).create(kinds, (1,), revote=True)
    first, old, new = meeting.ballot(0), meeting.ballot(0, YES), meeting.ballot(0, NO)
    async with network.gateway() as (gateway, api):
        await send_ballot(api, meeting, first, signed_age(meeting, first, AGES_AGO_MS))
        network.kill_all()
        await send_ballot(api, meeting, new, wait=0)
        late = await send_ballot(api, meeting, old, signed_age(meeting, old, 60_000), wait=0)
        assert (late.status_code, late.json()["superseded"]) == (202, True)
    async with network.gateway() as (gateway, api):  # the journal keeps the date
        network.revive_all()
        await until(lambda: not gateway.outbox.pending_count, "both are delivered")
        shown = [(await send_ballot(api, meeting, ballot)).json() for ballot in (old, new)]
        assert [(one["status"], "superseded" in one) for one in shown] == [("confirmed", True), ("confirmed", False)]


@pytest.mark.parametrize("has_opening", [False, True])
async def test_dates_begin_at_the_opening_and_differ(network: Network, has_opening: bool) -> None:
    opens_at = (int(time.time()) - 3600) * has_opening
    meeting = Meeting(network.node).create("open", (1,), revote=True, opens_at=opens_at)
    ballots = [meeting.ballot(0) for _ in range(4)]
    async with network.gateway() as (gateway, api):
        before_ms = int(1000 * time.time())
        await send_ballot(api, meeting, ballots[0], signed_age(meeting, ballots[0], 5000))
        assert before_ms <= date_of(gateway, ballots[0]) + 5000 <= 1000 * time.time()
        network.kill_all()
        for ballot in ballots[1:]:
            shown = await send_ballot(api, meeting, ballot, signed_age(meeting, ballot, AGES_AGO_MS), wait=0)
            assert shown.json()["tracker"] == meeting.tracker(ballot)
        first_ms = max(1000 * meeting.stored.opens_at, 1)
        assert [date_of(gateway, ballot) - first_ms for ballot in ballots[1:]] == [0, 1, 2]


async def test_the_rate_and_the_end_go_by_the_real_time(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.elections.voter_limits.PER_MINUTE", 2)
    meeting = Meeting(network.node).create("open", (1, 1), revote=True)
    ballots, late = [meeting.ballot(0) for _ in range(3)], meeting.ballot(1)
    async with network.gateway() as (gateway, api):
        sent = [await send_ballot(api, meeting, one, signed_age(meeting, one, AGES_AGO_MS)) for one in ballots]
        assert [one.status_code for one in sent] == [200, 200, 429]
        monkeypatch.setattr(gateway.follower, "now_s", lambda: meeting.stored.closes_at + 1)
        refused = await send_ballot(api, meeting, late, signed_age(meeting, late, 60_000, signer=1))
        assert refused.json()["code"] == "election-not-open"


async def test_without_revote_an_age_is_checked_but_changes_no_date(network: Network) -> None:
    meeting = Meeting(network.node).create("open", (1,))
    ballot = meeting.ballot(0)
    good = signed_age(meeting, ballot, 60_000)
    async with network.gateway() as (gateway, api):
        for bad in ("", "60000", f"-{good}", f"{good} 1", f"{good}, {good}", "1.5 1 1", "0 0 0", f"{'9' * 5000} 1 1"):
            refused = await send_ballot(api, meeting, ballot, bad)
            assert (refused.status_code, "Ballot-Age: expected" in refused.text) == (422, True), bad
        plain = {"code": write_code(0), "answers": YES}  # the voter cannot sign a ballot that the gateway makes
        assert (await api.post("/api/elections/1/ballot", plain, **{"Ballot-Age": good})).status_code == 422
        assert not gateway.ballots.entries
        before_ms = int(1000 * time.time())
        assert (await send_ballot(api, meeting, ballot, good)).status_code == 200
        assert date_of(gateway, ballot) >= before_ms
