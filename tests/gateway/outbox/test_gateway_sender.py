"""The sender reports a stall only if no transaction becomes final. A long wait alone is not a stall."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from chain.domain import Domain
from chain.errors import InvalidTransaction, NotAdmitted
from chain.signing import SigningKey
from gateway.outbox.sender import PendingTransaction, Sender
from light.following.follower import Follower
from light.following.pool import Pool, Validator, ValidatorNode
from light.following.rpc_client import ValidatorRefusal
from node.rpc.dispatch import _as_rpc_error
from tests.support.gateway.network import until


async def test_sender_is_stalled_only_while_none_of_its_transactions_becomes_final(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gateway.outbox.sender.STALLED_S", 0.2)
    pool: Any = SimpleNamespace(validators=[], block_time_s=0, block_s=0, own_round_trip_s=0)
    sender = make_sender(pool, at_height(0, [bytes(20)]))
    assert not sender.stalled, "nothing waits"
    sender._apply_nonce(0)
    for _ in range(2):
        sender.submit(PendingTransaction(bytes(20), b"", 21_000))
    first = next(iter(sender._by_raw))
    sender._in_flight[1].signed_at = sender._in_flight[0].signed_at  # however long the signing took
    assert not sender.stalled, "they have just been signed"
    await until(lambda: sender.stalled, "nothing became final for long")
    block: Any = SimpleNamespace(transactions=[first])
    sender.on_block(block)
    assert sender.oldest_age_s() > 0.2, "the other one still waits"
    assert not sender.stalled, "its turn has come nearer"
    await until(lambda: sender.stalled, "nothing became final again")
    for pool.block_s, pool.own_round_trip_s in ((8, 0), (0, 2)):
        assert not sender.stalled, "a slow link explains the wait"


async def test_lone_transaction_goes_to_the_next_proposer_and_to_all_if_not_included() -> None:
    validators = [Validator(ValidatorNode(str(n), "", ""), address=bytes([n]) * 20, reachable=True) for n in range(3)]
    pool: Any = SimpleNamespace(validators=validators)
    sender = make_sender(pool, at_height(3, [one.address for one in validators]))

    def told() -> list[int]:
        queues = sender._queues.values()
        return [len(queue.due(sender._in_flight, 0, count_max=9, bytes_max=999)) for queue in queues]

    sender._apply_nonce(0)
    sender.submit(PendingTransaction(bytes(20), b"", 21_000))
    assert told() == [0, 1, 0], "height 4 is the second one's"
    sender.on_block(cast(Any, SimpleNamespace(transactions=[])))
    assert told() == [1, 0, 1], "the proposer gets no second copy"
    sender.submit(PendingTransaction(bytes(20), b"", 21_000))
    assert told() == [1, 1, 1], "it is not alone"


async def test_only_a_quorums_refusal_resets_the_back_offs() -> None:
    validators = [Validator(ValidatorNode(str(n), "", "")) for n in range(3)]
    sender = make_sender(cast(Any, SimpleNamespace(validators=validators, set_size=3)), at_height(0, [bytes(20)]))
    sender._apply_nonce(0)
    for _ in range(2):
        sender.submit(PendingTransaction(bytes(20), b"data", 30_000))
    first, later = sender._in_flight.values()
    queue = sender._queues[validators[2]]

    def send(now_s: float) -> bool:
        due = queue.due(sender._in_flight, now_s, count_max=9, bytes_max=999)
        queue.schedule_resend(due, now_s)
        return later in due

    assert all(map(send, range(0, 1_001, 100)))
    for validator, is_reset in zip(validators, (False, True), strict=False):
        sender._note_responses(validator, [first], [ValidatorRefusal(-32000, "a bug", None)])
        assert send(1_000) is is_reset
    assert send(1_000 + queue._resend_s)
    filler = sender._in_flight[0]
    for validator in validators:
        sender._note_responses(validator, [filler], [ValidatorRefusal(-32000, "a bug", None)])
    assert list(sender._in_flight) == [1], "a refused empty transfer is not sent again at once"


@pytest.mark.parametrize("reason", [*NotAdmitted, "insufficient funds"])
async def test_refusal_is_read_from_its_data_and_never_from_its_message(reason: str) -> None:
    """The transaction is given up only if it is unsound, whatever the message says."""
    validator = Validator(ValidatorNode("one", "", ""), address=bytes(20), reachable=True)
    sender = make_sender(cast(Any, SimpleNamespace(validators=[validator], set_size=1)), at_height(0, [bytes(20)]))
    sender._apply_nonce(0)
    sender.submit(PendingTransaction(bytes(20), b"", 21_000))
    error = _as_rpc_error(InvalidTransaction(reason), "eth_sendRawTransaction")
    is_sound = isinstance(reason, NotAdmitted)
    response = ValidatorRefusal(error.code, "reworded" if is_sound else "nonce too low", error.data)
    sender._note_responses(validator, list(sender._in_flight.values()), [response])
    assert sender.in_flight_count == is_sound
    assert sender._resync.is_set() == (reason is NotAdmitted.NONCE_TOO_LOW)
    assert sender._resync_at_next_block == (reason is NotAdmitted.UNDERPRICED)


def at_height(number: int, validators: list[bytes]) -> Follower:
    head = SimpleNamespace(header=SimpleNamespace(number=number), validators=validators)
    return cast(Follower, SimpleNamespace(head=head))


def make_sender(pool: Pool, follower: Follower) -> Sender:
    return Sender(
        SigningKey(b"\1" * 32),
        Domain(1337, bytes(32)),
        pool,
        follower,
        resend_s=1.0,
        in_flight_max=8,
        in_flight_bytes_max=1 << 20,
    )
