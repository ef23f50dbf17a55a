"""Sends large transactions without meaning, which fill blocks and links."""

from collections.abc import Iterable
from random import Random

from chain.signing import SigningKey
from chain.transaction import TRANSACTION_BYTES_MAX, Transaction, intrinsic_gas_of, sign_transaction
from laboratory.sim.foundation import CHAIN_ID, GATEWAY_KEYS
from laboratory.sim.node import SimProcess, Stage
from merkle.keccak import keccak256

DATA_BYTES_MAX = TRANSACTION_BYTES_MAX - 1_024  # eight such transactions fill the largest block
SIZES = (16 << 10, 128 << 10, DATA_BYTES_MAX)
PENDING_BYTES_MAX = 16 << 20  # like a gateway, the filler waits while so much is not final
_NON_MEMBER = SigningKey(keccak256(b"sim filler"))


class Filler:
    """Signs as the second gateway if the plan does not use that, since a non-member gets only a share of each block."""

    def __init__(self, world: Stage) -> None:
        self._world = world
        self._random = Random(f"filler {world.plan.seed}")
        self._key = GATEWAY_KEYS[1] if len(world.plan.gateways) == 1 else _NON_MEMBER
        self._sent: list[Transaction] = []  # by nonce

    def start(self) -> None:
        """Send the plan's `filler_mbit_s` until the faults end: mostly to all nodes, and sometimes to one."""
        world = self._world
        size = self._random.choice(SIZES)
        if world.faults_ended or not world.plan.filler_mbit_s:
            return
        world.scheduler.after(round(8 * size / world.plan.filler_mbit_s), self.start)
        processes = [process for process in world.honest_processes() if not process.is_paused]
        if processes:
            has_room = min(map(self.pending_bytes, processes)) < PENDING_BYTES_MAX
            self.send([size] * has_room, processes if self._random.random() < 0.8 else [self._random.choice(processes)])

    def send(self, sizes: Iterable[int], processes: Iterable[SimProcess]) -> None:
        """Give these nodes new transactions with so many bytes of data, and the earlier ones that they lack."""
        for data in map(bytes, sizes):
            nonce = len(self._sent)
            to = _NON_MEMBER.address
            gas = intrinsic_gas_of(data)
            self._sent.append(
                sign_transaction(self._key, chain_id=CHAIN_ID, nonce=nonce, to=to, gas_limit=gas, data=data)
            )
        for process in processes:
            raws = [each.raw for each in self._pending(process) if each.hash not in process.runtime.mempool]
            process.submit(raws, lambda _outcomes: None)

    def pending_bytes(self, process: SimProcess) -> int:
        """The bytes that were sent, and are not in this node's chain."""
        return sum(len(each.raw) for each in self._pending(process))

    def _pending(self, process: SimProcess) -> list[Transaction]:
        return self._sent[process.runtime.intake.state().nonce(self._key.address) :]
