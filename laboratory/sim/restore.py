"""Simulates a whole network's restore (docs/guides/restore-network.md): backups, recovery point, and losses."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from chain.domain import RecoveryPoint
from chain.finality import pack_certificate
from laboratory.sim.client import Client, OwedBallot
from laboratory.sim.clock import WALL_START_S
from laboratory.sim.disk import SimDatabase
from laboratory.sim.foundation import RUN_KEYS
from laboratory.sim.node import Machine, Stage
from node.config import CLOCK_DRIFT_MAX_S
from node.consensus.messages import Message
from node.storage.ledger import Ledger

BACKUPS_MAX = 8
BlockItem = tuple[bytes, list[bytes], object]  # a block and its certificate, as `payloads.pack_blocks` takes them


@dataclass
class LostHistory:
    """A Byzantine validator's store from before a restore: each signer's messages, and final blocks with hashes."""

    messages: dict[bytes, list[Message]] = field(default_factory=dict)
    blocks: dict[int, BlockItem] = field(default_factory=dict)  # by height
    hashes: dict[int, bytes] = field(default_factory=dict)


class Restore:
    """Takes backups, and puts one on every machine. The injector stops the machines, and resumes their guards."""

    def __init__(self, world: Stage, clients: Sequence[Client]) -> None:
        self._world = world
        self._clients = clients
        self._backups = [SimDatabase(world.foundation.image)]
        self._heard: dict[bytes, dict[bytes, Message]] = {}  # by signer, and then by signature
        self.lost = LostHistory()
        self.lost_blocks_count = 0

    def overhear(self, signer: bytes, message: Message) -> None:
        """Keep a message that some node sends."""
        self._heard.setdefault(signer, {}).setdefault(message.signed.signature, message)

    def back_up(self) -> None:
        """Copy the longest honest chain, if it has grown."""
        newest = self.newest_copy()
        if newest.head_height > self._backups[-1].head_height:
            self._backups = [*self._backups, SimDatabase(newest.image())][-BACKUPS_MAX:]

    def newest_copy(self) -> SimDatabase:
        """The honest database with the highest head."""
        databases = (machine.storage.database for machine in self._world.machines if machine.honest)
        return max(databases, key=lambda database: database.head_height)

    def choose_backup(self, *, is_old: bool) -> SimDatabase:
        """The newest copy. Or, if it `is_old` and there is one, a backup that lacks some final blocks."""
        older = [backup for backup in self._backups if backup.head_height < self._world.checker.height]
        return self._world.random.choice(older) if is_old and older else self.newest_copy()

    def choose_timestamp(self, within_s: float) -> int | None:
        """A point's time, after every block proposed so far. None if a fast clock puts that beyond `within_s`.

        It lies ahead by up to the clock drift that `psephos recovery` adds, so that the validators may have to wait.
        """
        world = self._world
        now_s = WALL_START_S + world.scheduler.now_us // 1_000_000
        latest_s = max([now_s, *(block.header.timestamp for block in world.proposed.values())])
        if latest_s > now_s + within_s:
            return None
        ahead_s = world.random.choice((0, min(CLOCK_DRIFT_MAX_S, int(within_s))))
        return max(latest_s, now_s + ahead_s) + 1

    def restore(self, machines: Sequence[Machine], backup: SimDatabase, timestamp: int) -> None:
        """Give these stopped machines the backup and a point at its head, and delete their guards."""
        world = self._world
        image = backup.image()
        point = RecoveryPoint(backup.head_height, timestamp)
        self.keep_history(point.height)
        self._backups = [each for each in self._backups if each.head_height <= point.height]
        self._backups = self._backups or [SimDatabase(image)]
        genesis = world.foundation.genesis
        domain = world.foundation.domain
        points = tuple(sorted({*domain.recoveries, point}))
        world.foundation = replace(
            world.foundation, genesis=replace(genesis, recoveries=points), domain=replace(domain, recoveries=points)
        )
        for machine in machines:
            machine.storage.database = SimDatabase(image)
            machine.old_guard = None
            machine.storage.replace_guard(None)
        self.give_up_blocks(point.height)
        world.checker.declare(point)

    def keep_history(self, height: int) -> None:
        """Let Byzantine validators keep all that was said or decided above `height`."""
        ledger = Ledger(self.newest_copy(), self._world.foundation.genesis, run_keys=RUN_KEYS)
        for signer, heard in self._heard.items():
            self.lost.messages[signer] = [each for each in heard.values() if each.statement.height > height]
        for number in range(height + 1, ledger.head.number + 1):
            block = ledger.encoded_block(number)
            certificate = ledger.certificate(number)
            if block is not None and certificate is not None:
                self.lost.blocks[number] = (*block, pack_certificate(certificate))
                self.lost.hashes[number] = certificate.block_hash

    def give_up_blocks(self, height: int) -> None:
        """Rewind the gateways: the first sends the ballots of the lost blocks again.

        The invariant checker still demands each.
        """
        checker = self._world.checker
        ballots = checker.election_model.ballots
        self.lost_blocks_count += max(0, checker.height - height)
        checker.roll_back(height)
        now_s = self._world.recorder.now_s()
        lost = [OwedBallot(one, *ballots[one], now_s) for one in ballots if one not in checker.election_model.ballots]
        for client in self._clients:
            client.rewind({ballot.nullifier for ballot in lost})
        self._clients[0].owed[:0] = lost
