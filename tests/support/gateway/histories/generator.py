"""Generates a history from a seed, and plays it with real gateways.

Voters, an organiser and faults take random steps. Then everything is repaired, every election is closed, and each
gateway is asked how it has all ended. This file judges nothing: that is the oracle's job.
"""

import asyncio
import math
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TypeVar

from chain.contracts.elections import storage
from chain.contracts.elections.lifecycle import VOTING
from chain.contracts.elections.records import leaf_prefix
from chain.election.state import ElectionState
from gateway.config import ValidatorCallsConfig
from light.checking.records import unpack_ballots
from tests.support.chain.meeting import Meeting
from tests.support.gateway.histories.backends import Backend, SendVotes
from tests.support.gateway.histories.oracle import NOTICE_S, SETTLE_S
from tests.support.gateway.histories.record import ROLL, CloseRequest, Election, Ending, History, Json, Sighting, Vote
from tests.support.gateway.histories.stage import Stage, brief, say
from tests.support.gateway.two_gateways import WITHIN_S, Site, three_sites
from tests.support.node.lone_node import VALIDATOR_KEYS

STEPS = 60
PAUSES_S = (0, 0, 0, 0, 0.03, 0.1, 0.3, 1, 2)  # after a step. Most are short, so that steps meet work in progress
LONG_GRACE_S = 3_600  # the default, which no history waits for
GRACES_S = (0, 4, SETTLE_S + 3, SETTLE_S + 3, LONG_GRACE_S, LONG_GRACE_S)
CLOSE_AHEAD_S = 15  # the grace begins this much later if the clock of the gateway that closes is far behind
LOSSY_SHARE = 0.3  # of the histories, so many lose journals. Their elections then wait out their graces
UNTIMELY_SHARE = 0.15  # of the votes, so many do not care whether their election is open
RANDOM_KEY_SHARE = 0.25  # of the elections
LINK_DELAYS_S = (0, 0, 0.01, 0.08)
# Probes of idle validators would be most of a history's CPU time. So only one history in ten has the default timing.
RARE_PROBES = ValidatorCallsConfig(probe_interval_ms=4_000, poll_ms=10_000)

T = TypeVar("T")
Step = Callable[[], Awaitable[None]]


async def play(folder: Path, seed: int, backend: Backend) -> History:
    """Play the history of a seed, on fake time. The gateways keep their files in `folder`."""
    chance = random.Random(seed)
    rules = chance.choice([1, 2, 3, 3, 3, 3])
    closed = chance.random() < 0.3
    founders_count = chance.choice([2, 2, 3])
    timing = ValidatorCallsConfig() if chance.random() < 0.1 else RARE_PROBES
    say(f"{seed=} {rules=} {closed=} {timing}")
    async with three_sites(folder, members=founders_count, rules=rules, closed=closed) as (network, sites):
        stage = Stage(network, sites, timing)
        for site in sites:
            delay_s = chance.choice(LINK_DELAYS_S)
            say(f"{site.name} is {site.address}, and validators answer it after {delay_s} s")
            for proxy in site.proxies:
                proxy.delay_s = delay_s
        for site in sites[:founders_count]:
            await stage.start(site)
        async with backend(stage, sites, chance) as send_votes:
            generator = Generator(stage, sites, send_votes, chance)
            await generator.take_steps()
            await generator.finish()
        await ask_how_it_ended(stage)
        return stage.history


class NotPossible(Exception):
    """A step has nothing to act on, such as a restart while all gateways run."""


class Generator:
    """Takes the random steps of one history."""

    def __init__(self, stage: Stage, sites: Sequence[Site], send_votes: SendVotes, chance: random.Random) -> None:
        """`sites` also has the gateways that may be added later."""
        self._stage = stage
        self._network = stage.network
        self._history = stage.history
        self._all_sites = sites
        self._send_votes = send_votes
        self._chance = chance
        self._trustees = Meeting(stage.network.node)
        self._votes: list[Vote] = []
        self._voters_counts = Counter[Election]()
        self._is_lossy = chance.random() < LOSSY_SHARE

    async def take_steps(self) -> None:
        """Take STEPS steps. Half of them are chosen freely, and half among the follow-ups of the step before."""
        weights = self._weights()
        follow_ups = self._follow_ups()
        candidates: list[Step] = [self.open_election]
        taken = 0
        while taken < STEPS:
            (step,) = self._chance.choices(candidates, [weights[candidate] for candidate in candidates])
            try:
                await step()
            except NotPossible:
                candidates = [candidate for candidate in candidates if candidate != step] or list(weights)
                continue
            taken += 1
            candidates = self._chance.choice([list(weights), follow_ups.get(step, list(weights))])
            await asyncio.sleep(self._chance.choice(PAUSES_S))

    def _weights(self) -> dict[Step, float]:
        """How often each step is taken, if it is possible.

        Each history has hardly any of some faults, and many of others. That reaches more states than one even mix, in
        which faults mask each other ("swarm testing", Groce et al., ISSTA 2012).
        """
        weights: dict[Step, float] = {
            self.vote: 14,
            self.retry: 4,
            self.vote_again: 6,
            self.vote_in_an_unread_election: 3,
            self.read_results: 1,
            self.open_election: 10,
            self.extend: 1,
            self.close: 4,
            self.cancel: 0.5,
            self.wait: 3,
            self.let_the_grace_pass: 5,
            self.restart: 4,
            self.reconnect: 4,
            self.regain_quorum: 12,
            self.vote_in: 3,
        }
        for fault in (self.lose_quorum, self.halt_beyond_the_grace, self.backdate, self.add_gateway):
            weights[fault] = self._chance.choice([0.1, 1, 3])
        for fault in (self.set_clock, self.sleep):
            weights[fault] = self._chance.choice([0.1, 1, 3])
        for fault in (self.stop_or_kill, self.cut_off, self.vote_out):
            weights[fault] = self._chance.choice([0.5, 4, 7])
        for fault in (self.lose_journal, self.damage_journal):
            weights[fault] = 4 if self._is_lossy else 0.1
        return weights

    def _follow_ups(self) -> dict[Step, list[Step]]:
        """The steps that can make a step matter. A cut link is harmless unless somebody votes behind it, and so on."""
        return {
            self.vote: [self.vote_again, self.close, self.stop_or_kill, self.vote_out],
            self.vote_in_an_unread_election: [self.reconnect, self.close],
            self.close: [self.vote, self.let_the_grace_pass, self.halt_beyond_the_grace],
            self.wait: [self.vote],
            self.set_clock: [self.vote, self.vote_again, self.close, self.cut_off],
            self.sleep: [self.vote, self.vote_again],
            self.let_the_grace_pass: [self.vote_out, self.add_gateway],
            self.stop_or_kill: [self.close, self.restart],
            self.lose_journal: [self.restart],
            self.damage_journal: [self.restart],
            self.restart: [self.vote, self.retry],
            self.cut_off: [self.vote],
            self.lose_quorum: [self.vote],
            self.backdate: [self.close],
            self.add_gateway: [self.vote],
            self.vote_out: [self.wait, self.let_the_grace_pass],
        }

    def _site(self, fits: Callable[[Site], bool] = lambda site: site.is_up) -> Site:
        """A gateway that fits. One in trouble is twice as likely, so that faults pile up there while others go on."""
        now = self._history.now
        fitting = list(filter(fits, self._stage.sites))
        return self._choose(fitting + [site for site in fitting if site.name not in now.well & now.members])

    def _election(self, *states: ElectionState) -> Election:
        return self._choose([election for election, state in self._history.now.states.items() if state in states])

    def _choose(self, candidates: Sequence[T]) -> T:
        if not candidates:
            raise NotPossible
        return self._chance.choice(candidates)

    # -- voters

    async def vote(self) -> None:
        """New voters vote; mostly in an open election, but also too early or too late."""
        site = self._site()
        election = self._election(*(ElectionState if self._chance.random() < UNTIMELY_SHARE else [ElectionState.OPEN]))
        await self._send_votes(site, [self._new_vote(election) for _ in range(self._chance.choice([1, 1, 1, 3]))])

    async def vote_in_an_unread_election(self) -> None:
        """Create an election, and cut a gateway off before any vote has made it read that election."""
        site = self._site()
        count = len(self._history.elections)
        await self.open_election()
        for election in self._history.elections[count:]:
            self._stage.connect(site, 0)
            await self._send_votes(site, [self._new_vote(election)])

    async def retry(self) -> None:
        await self._send_votes(self._site(), [self._recent_vote()])

    async def vote_again(self) -> None:
        site = self._site()
        earlier = self._recent_vote()
        await self._send_votes(site, [self._new_vote(earlier.election, earlier.voter)])

    def _recent_vote(self) -> Vote:
        vote = self._choose(self._votes[-5:])
        if not self._history.now.is_open(vote.election) and self._chance.random() > UNTIMELY_SHARE:
            raise NotPossible
        return vote

    def _new_vote(self, election: Election, voter: str | None = None) -> Vote:
        if voter is None:
            voter = f"voter-{self._voters_counts[election]}"
            self._voters_counts[election] += 1
        self._votes.append(Vote(election, voter, self._chance.randrange(2), f"vote-{len(self._votes)}"))
        return self._votes[-1]

    async def read_results(self) -> None:
        await self._read_results(self._site(), self._election(*ElectionState))

    async def _read_results(self, site: Site, election: Election) -> None:
        response = await site.api.get("/api/votes/results", election_id=election.id)
        say(site.name, "shows", election, brief(response.json()))
        if response.is_success:
            self._history.sightings.append(Sighting(site.name, election, time.time(), response.json()))

    # -- the organiser

    async def open_election(self) -> None:
        """Create an election of any kind at a gateway that is well. At most two take votes at once."""
        chance = self._chance
        now = self._history.now
        if sum(state in VOTING for state in now.states.values()) >= 2:
            raise NotPossible
        site = self._site(lambda site: site.name in now.well & now.members)
        registrars = {site, chance.choice(self._stage.sites)} if chance.random() < 0.25 else set()
        await self._await_catching_up(site)
        election = Election(
            id=len(self._history.elections) + 1,
            kinds=chance.choice(["open", "open", "sealed", "secret"]),
            revote=chance.random() < 0.4,
            roll=chance.random() < 0.3,
            registrars=frozenset(registrar.name for registrar in registrars),
            opens_at=chance.choice([0, 0, int(time.time()) + 3]),
            grace_s=chance.choice([grace_s for grace_s in GRACES_S if grace_s < LONG_GRACE_S or not self._is_lossy]),
            key_holder=site.name if chance.random() < RANDOM_KEY_SHARE else None,
        )
        lasts_s = chance.choice([12, 25, 86_400, 86_400 if election.kinds == "secret" else 0])
        if election.kinds == "secret" and not self._trustees.shares:
            self._trustees.make_key()
        body = {
            "election_id": election.id,
            "title": "t",
            "options": ["a", "b"],
            "kinds": election.kinds,
            "revote": election.revote,
            "roll": election.roll,
            "registrars": sorted(registrar.address for registrar in registrars),
            "opens_at": election.opens_at,
            "closes_at": lasts_s and int(time.time()) + lasts_s,
            "delivery_grace_s": election.grace_s,
            "voter_key": "shared" if election.key_holder is None else "random",
        }
        say(site.name, "creates", body)
        created = await site.api.post("/api/elections", body, Prefer="wait=30")
        if created.status_code == 403:  # it does not know yet that it was voted in. The oracle sees if that lasts
            return
        assert created.status_code == 201, created.text
        if election.roll:
            voters = [{"voter_id": voter} for voter in ROLL]
            listed = await site.api.post(f"/api/elections/{election.id}/roll", {"add": voters}, Prefer="wait=30")
            assert listed.status_code == 200, listed.text
        self._history.elections.append(election)
        self._stage.note_situation()

    async def _await_catching_up(self, site: Site) -> None:
        height = self._network.node.chain.head.number
        async with asyncio.timeout(WITHIN_S):
            while True:
                ready = (await site.api.get("/ready")).json()
                if ready["ready"] and ready["validators"] >= 2 and ready["height"] >= height:
                    return
                await asyncio.sleep(0.5)

    async def extend(self) -> None:
        election = self._election(*VOTING)
        planned_end = self._history.now.planned_ends[election]
        if planned_end == math.inf:
            raise NotPossible
        await self._change(self._site(), election, "extend", {"closes_at": planned_end + 10})

    async def close(self) -> None:
        """Mostly at a gateway that is well, since the election then ends while others are not."""
        election = self._election(*VOTING)
        now = self._history.now
        any_will_do = self._chance.random() < 0.3
        site = self._site(lambda site: site.is_up if any_will_do else now.can_deliver(site.name, election))
        await self._change(site, election, "close")

    async def cancel(self) -> None:
        await self._change(self._site(), self._election(*VOTING, ElectionState.DELIVERING), "cancel")

    async def _change(self, site: Site, election: Election, action: str, body: Json | None = None) -> None:
        sent_s = time.time()
        prefer = self._chance.choice(["wait=0", "wait=2"])
        response = await site.api.post(f"/api/elections/{election.id}/{action}", body, Prefer=prefer)
        say(site.name, action, election, brief(response.json()))
        if action == "close" and response.is_success:
            self._history.close_requests.append(CloseRequest(site.name, election, sent_s))

    # -- time

    async def wait(self) -> None:
        """Give the gateways the time to notice what has happened."""
        await asyncio.sleep(NOTICE_S)

    async def let_the_grace_pass(self) -> None:
        """Repair nothing until a short grace is over. Of a long one, let as much pass as well gateways would need."""
        election = self._election(ElectionState.DELIVERING)
        site = self._site()
        say("the organiser waits for", election)
        await self._read_results(site, election)
        for _ in range(min(election.grace_s, SETTLE_S + 3) + 1):
            if self._history.now.is_delivering(election):
                await asyncio.sleep(1)
        await self._read_results(site, election)

    async def set_clock(self) -> None:
        """Set a gateway's clock back, forward, or right again. It must have read the validators' clocks before."""
        site = self._site(lambda site: site.name in self._history.now.well)
        await self._await_catching_up(site)
        self._stage.set_clock(site, self._chance.choice([-3_600, -60, 0, 60, 3_600]))

    async def sleep(self) -> None:
        """The hosts sleep, and one gateway's network may return only later."""
        self._stage.connect(self._site(), self._chance.choice([0, 0, 3]))
        self._stage.sleep(self._chance.choice([12, 25, 600]))

    # -- faults, and their repairs

    async def stop_or_kill(self) -> None:
        await self._stage.stop(self._site(), kill=self._chance.random() < 0.6)

    async def restart(self) -> None:
        await self._stage.start(self._site(lambda site: not site.is_up))

    async def lose_journal(self) -> None:
        """Only after the account's first transaction: an earlier loss goes unnoticed (docs/reference/limits.md)."""
        state = self._network.node.chain.state()
        self._stage.lose_journal(
            await self._stop_for_loss(lambda site: state.nonce(bytes.fromhex(site.address[2:])) > 0)
        )

    async def damage_journal(self) -> None:
        site = await self._stop_for_loss(lambda _: True)
        self._stage.damage_journal(site, self._choose(self._segments(site)), self._chance)

    async def _stop_for_loss(self, fits: Callable[[Site], bool]) -> Site:
        """Stop a gateway that has a journal. Often it has just accepted a vote that it could not deliver."""
        if not self._is_lossy:
            raise NotPossible
        site = self._site(lambda site: fits(site) and bool(self._segments(site)))
        if site.is_up:
            is_open = self._history.now.is_open
            for election in list(filter(is_open, self._history.elections))[: self._chance.randrange(3)]:
                self._stage.connect(site, 0)
                await self._send_votes(site, [self._new_vote(election)])
            await self._stage.stop(site, kill=self._chance.random() < 0.5)
        return site

    def _segments(self, site: Site) -> list[Path]:
        return sorted(self._network.config(site.name).journal.glob("*.journal"))

    async def cut_off(self) -> None:
        self._stage.connect(self._site(), self._chance.choice([0, 0, 0, 1, 2]))

    async def reconnect(self) -> None:
        self._stage.connect(self._site(lambda site: not all(proxy.alive for proxy in site.proxies)), 3)

    async def lose_quorum(self) -> None:
        running_count = self._chance.choice([0, 1, 3])
        say("the quorum is lost, and", running_count, "validators answer")
        self._network.lose_quorum(running_count)
        self._stage.note_situation()

    async def regain_quorum(self) -> None:
        if self._network.mining:
            raise NotPossible
        say("the quorum is back")
        self._network.regain_quorum()
        self._stage.note_situation()

    async def halt_beyond_the_grace(self) -> None:
        """A vote waits in a journal while the chain stands still, until its election's end and grace have passed."""
        election = self._election(ElectionState.OPEN, ElectionState.DELIVERING)
        end_s = storage.require_election(self._network.node.chain.state(), election.id).closes_at
        site = self._site()
        if not end_s:
            raise NotPossible
        await self.lose_quorum()
        await self._send_votes(site, [self._new_vote(election)])
        self._stage.sleep(max(0, end_s - int(time.time())) + election.grace_s + 1)
        await asyncio.sleep(1)
        await self.regain_quorum()

    async def backdate(self) -> None:
        """For a while, a Byzantine proposer gives every other block the timestamp of its parent."""
        say("a proposer begins to backdate")
        self._history.has_backdating = True
        self._network.backdating = iter([True, False] * 5)

    async def add_gateway(self) -> None:
        """Start a gateway with an empty folder. It may be voted in only later."""
        site = self._choose([site for site in self._all_sites if site not in self._stage.sites])
        if self._chance.random() < 0.7:
            self._vote_on(site, is_member=True)
        await self._stage.start(site)

    async def vote_out(self) -> None:
        """Remove a gateway, but never the last. As operators do, prefer one that is not well."""
        now = self._history.now
        if len(now.members) == 1:
            raise NotPossible
        unwanted = now.members if self._chance.random() < 0.5 else now.members - now.well
        self._vote_on(self._site(lambda site: site.name in unwanted), is_member=False)

    async def vote_in(self) -> None:
        self._vote_on(self._site(lambda site: site.name not in self._history.now.members), is_member=True)

    def _vote_on(self, site: Site, *, is_member: bool) -> None:
        if not self._network.mining:
            raise NotPossible
        say(site.name, "is voted", "in" if is_member else "out")
        self._network.vote_on_gateway(site.address, is_member)

    # -- the end

    async def finish(self) -> None:
        """Repair all faults, and bring each election to its end."""
        await self._repair_all()
        await self._close_all()
        for election, state in self._history.now.states.items():
            if election.kinds == "secret" and state is ElectionState.CLOSED:
                self._decrypt(election)
        for site in self._stage.sites:
            await self._await_catching_up(site)

    async def _repair_all(self) -> None:
        """A gateway that was voted out may stay out, unless an election needs it by name."""
        say("everything is repaired")
        self._network.regain_quorum()
        for site in self._stage.sites:
            self._stage.connect(site, 3)
            if not site.is_up:
                await self._stage.start(site)
        for site in self._stage.sites:
            await self._await_catching_up(site)
            is_named = any(site.name in election.registrars for election in self._history.elections)
            if site.name not in self._history.now.members and (is_named or self._chance.random() < 0.5):
                self._vote_on(site, is_member=True)

    async def _close_all(self) -> None:
        """Wait only for a while: it is for the oracle to report an election that does not end."""
        history = self._history
        for _ in range(2 * SETTLE_S + CLOSE_AHEAD_S):
            await asyncio.sleep(1)
            if all(map(history.now.is_over, history.elections)):
                return
            for election in history.elections:
                if history.now.states[election] in VOTING:
                    registrars = [site for site in self._stage.sites if history.now.can_deliver(site.name, election)]
                    await self._change(self._chance.choice(registrars), election, "close")

    def _decrypt(self, election: Election) -> None:
        trustees = self._trustees
        trustees.id = election.id
        turnout = storage.read_turnout(self._network.node.chain.state(), trustees.stored)
        if turnout.voters >= trustees.stored.ballots_min:
            assert trustees.decrypt(0)
            assert trustees.decrypt(1)
            trustees.do("count", trustees.true_counts(), key=VALIDATOR_KEYS[0])


async def ask_how_it_ended(stage: Stage) -> None:
    """Ask each gateway for the status of each vote that it has accepted, and for each election's results and log."""
    for site in stage.sites:
        for _ in range(SETTLE_S):
            if not (await site.api.get("/ready")).json()["journal_depth"]:
                break
            await asyncio.sleep(1)
    await asyncio.gather(*(_ask_gateway(stage, site) for site in stage.sites))


async def _ask_gateway(stage: Stage, site: Site) -> None:
    for attempt in stage.history.attempts:
        if attempt.gateway == site.name and attempt.is_accepted:
            ids = {"election_id": attempt.vote.election.id, "record_id": attempt.response["record_id"]}
            response = await site.api.get("/api/votes/transaction-status", **ids)
            # Once a random key is erased, that is what a gateway says of a vote that it cannot find.
            is_unknown = response.status_code == 409 and response.json()["code"] == "key-mismatch"
            assert response.status_code == 200 or is_unknown, response.text
            attempt.last_status = {"status": "unknown"} if is_unknown else response.json()
    for election in stage.history.elections:
        results = await _get(site, "/api/votes/results", election_id=election.id)
        say(site.name, "ends", election, brief(results))
        page = await _get(site, f"/log/{election.id}/leaves", **{"from": 0})
        assert len(page["leaves"]) == page["size"]
        prefix = leaf_prefix(stage.network.node.chain.domain, election.id)
        records = b"".join(bytes.fromhex(item["leaf"][2:]).removeprefix(prefix) for item in page["leaves"])
        log = ["0x" + ballot.record_id.hex() for ballot in unpack_ballots(election.id, records)]
        stage.history.endings.setdefault(election, {})[site.name] = Ending(results, log)


async def _get(site: Site, path: str, **query: object) -> Json:
    response = await site.api.get(path, **query)
    assert response.status_code == 200, response.text
    return dict(response.json())
