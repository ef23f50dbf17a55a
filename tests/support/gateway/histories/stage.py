"""The network on which a history is played. It writes down, and prints, all that happens."""

import math
import random
import shutil
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import httpx

from chain.contracts import members
from chain.contracts.elections import storage
from chain.transaction import Transaction
from gateway.config import ValidatorCallsConfig
from gateway.outbox.format import FRAME_OVERHEAD_BYTES, scan
from psephos.cli import main
from tests.support.gateway.histories.record import Attempt, History, JournalLoss, Json, Situation, Vote
from tests.support.gateway.network import Network, gateway_files
from tests.support.gateway.two_gateways import Site
from tests.support.harness.fake_time import EPOCH_S, sleep_all_hosts

_PRINTED = ("status", "code", "state", "level", "total", "delivery")


def say(*words: object) -> None:
    """Print a line of the history, with the seconds since it began."""
    print(f"{time.time() - EPOCH_S:7.2f}", *words)  # noqa: T201


def brief(response: Json) -> Json:
    return {name: response[name] for name in _PRINTED if name in response}


class Stage:
    """A network, the gateways that take part so far, and their `history`. It watches the node for new blocks."""

    def __init__(self, network: Network, sites: Sequence[Site], timing: ValidatorCallsConfig) -> None:
        self.network = network
        self.sites: list[Site] = []
        self.history = History({site.address: site.name for site in sites}, network.node.chain.rules.version)
        self._timing = timing
        network.node.watchers.add(self)
        network.node.mine(int(time.time()))

    async def start(self, site: Site) -> None:
        say(site.name, "starts")
        if site not in self.sites:
            self.sites.append(site)
        await site.start(rpc=self._timing)
        if not self._is_well(site):  # nothing could correct its clock, as docs/reference/limits.md admits
            site.clock.ahead_s = 0
        self.note_situation()

    async def stop(self, site: Site, *, kill: bool) -> None:
        say(site.name, "is killed" if kill else "stops")
        site.is_up = False
        self.note_situation()
        await (site.kill() if kill else site.stop())

    def lose_journal(self, site: Site) -> None:
        say(site.name, "loses its journal")
        shutil.rmtree(self.network.config(site.name).journal)
        self.history.journal_losses.append(JournalLoss(site.name, time.time()))

    def damage_journal(self, site: Site, segment: Path, chance: random.Random) -> None:
        """Flip a bit, and repair the journal. A file's last frame is spared: after a kill, it would pass for torn."""
        say(site.name, "has damage in", segment.name)
        data = bytearray(segment.read_bytes())
        found = scan(bytes(data), segment.name)
        assert found is not None
        data[chance.randrange(len(data) - len(found.frames[-1][0]) - FRAME_OVERHEAD_BYTES)] ^= 1 << chance.randrange(8)
        segment.write_bytes(data)
        options = [str(segment.parents[1]), "--genesis", str(gateway_files(self.network)["genesis"])]
        assert [main(["journal", action, *options]) for action in ("verify", "repair")] == [1, 0]
        self.history.journal_losses.append(JournalLoss(site.name, time.time()))

    def connect(self, site: Site, validators_count: int) -> None:
        say(site.name, "reaches", validators_count, "validators")
        site.reach(validators_count)
        self.note_situation()

    def set_clock(self, site: Site, ahead_s: int) -> None:
        say("the clock of", site.name, "is set", ahead_s, "s ahead of the others")
        site.clock.ahead_s = ahead_s
        self.history.has_wrong_clocks = True

    def sleep(self, for_s: int) -> None:
        """All hosts sleep, like a laptop that runs the whole network. No gateway is well meanwhile."""
        say("the hosts sleep for", for_s, "s")
        self.history.situations.append(self.history.now._replace(since_s=time.time(), well=frozenset(), is_halted=True))
        sleep_all_hosts(for_s)
        self.note_situation()

    async def post_votes(
        self, site: Site, votes: Sequence[Vote], headers: Mapping[str, str], *, as_batch: bool
    ) -> httpx.Response:
        """Send one vote, or a batch, and write down the response to each."""
        sent_s = time.time()
        if as_batch:
            response = await site.api.post("/api/votes/batch", {"votes": [vote.body() for vote in votes]}, **headers)
        else:
            response = await site.api.post("/api/votes/submit", votes[0].body(), **headers)
        document = response.json()
        for vote, outcome in zip(votes, document.get("results", [document] * len(votes)), strict=True):
            say(site.name, *vote, brief(outcome))
            self.history.attempts.append(Attempt(site.name, vote, sent_s, time.time(), outcome))
        return response

    def note_situation(self) -> None:
        """Write down the faults, and what anybody can read from a validator. Call this whenever either changes."""
        history = self.history
        chain = self.network.node.chain
        state = chain.state()
        well = frozenset(site.name for site in self.sites if self._is_well(site))
        voted_in = frozenset(history.names["0x" + address.hex()] for address in members.gateways(state))
        states = {}
        planned_ends = {}
        for election in history.elections:
            stored = storage.require_election(state, election.id)
            states[election] = stored.state_at(chain.head.timestamp)
            if storage.Flag.CLOSED_EARLY in stored.flags:  # that has overwritten `closes_at`
                planned_ends[election] = history.now.planned_ends[election]
            else:
                planned_ends[election] = stored.closes_at or math.inf
        history.situations.append(
            Situation(
                time.time(), well, voted_in, members.is_closed(state), states, planned_ends, not self.network.mining
            )
        )

    def _is_well(self, site: Site) -> bool:
        return site.is_up and self.network.mining and sum(proxy.alive for proxy in site.proxies) >= 2

    # -- as a `Watcher` of the node

    def head_advanced(self) -> None:
        self.note_situation()
        head = self.network.node.chain.head
        states = {election.id: state.name for election, state in self.history.now.states.items()}
        say("   block", head.number, "is dated", head.timestamp - EPOCH_S, states)

    def transactions_added(self, transactions: Sequence[Transaction]) -> None:
        """Callers do not see the mempool."""

    def trace_grew(self) -> None:
        """Nor do they see consensus."""
