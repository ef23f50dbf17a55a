"""Tests recovering senders from signatures. Blocks have priority; submitted transactions are handled in time slices."""

import asyncio
from collections.abc import Callable

import pytest

from chain import transaction as transactions
from chain.signing import recover as real
from chain.transaction import Transaction, decode_transaction
from merkle import rlp
from node.mempool import intake
from node.mempool.intake import SenderRecovery
from serving.admission import pacing
from serving.admission.pacing import SMALL_BATCH_MAX
from tests.support.chain.ledgers import CHAIN_ID, RICH_KEY, transfer

_NUMBERS = [rlp.encode_int(number) for number in (CHAIN_ID, 7, 0, 0, 21_000)]


def fresh(count: int, first: int = 0) -> list[Transaction]:
    """Newly decoded transactions, whose senders are not recovered yet."""
    return [decode_transaction(transfer(nonce).raw) for nonce in range(first, first + count)]


@pytest.fixture
def recovered(monkeypatch: pytest.MonkeyPatch) -> Callable[[], int]:
    """Return a function that counts the signatures recovered so far. Also limit each time slice to one signature."""
    count = 0

    def recover(digest: bytes, signature: bytes) -> bytes:
        nonlocal count
        count += 1
        return real(digest, signature)

    monkeypatch.setattr(transactions, "recover", recover)
    monkeypatch.setattr(pacing, "READ_SLICE_S", 0.0)
    monkeypatch.setattr(pacing, "SLICE_S", 0.0)
    return lambda: count


async def most_in_a_pass(callers: list[asyncio.Task[None]], recovered: Callable[[], int]) -> int:
    """Wait for all callers. Return the highest number of signatures checked in a single pass of the event loop."""
    most = 0
    while not all(caller.done() for caller in callers):
        before = recovered()
        await asyncio.sleep(0)
        most = max(most, recovered() - before)
    return most


async def test_large_requests_get_one_time_slice_per_event_loop_pass(recovered: Callable[[], int]) -> None:
    sender_recovery = SenderRecovery()
    batches = [fresh(SMALL_BATCH_MAX + 1) for _ in range(8)]
    callers = [asyncio.create_task(sender_recovery.of_submitted(batch)) for batch in batches]
    await asyncio.sleep(0)  # let each task check whether its first sender is a validator or gateway
    assert await most_in_a_pass(callers, recovered) == 1
    assert recovered() == 8 * (SMALL_BATCH_MAX + 1)
    assert {each.sender for batch in batches for each in batch} == {RICH_KEY.address}


async def test_small_request_does_not_wait_behind_a_flood(recovered: Callable[[], int]) -> None:
    """Small requests, such as a gateway's, are served even if a flood has used up the time for large ones."""
    sender_recovery = SenderRecovery(lambda: True)
    flood = asyncio.create_task(sender_recovery.of_submitted(fresh(100)))
    await asyncio.sleep(0)
    few = fresh(SMALL_BATCH_MAX)
    before = recovered()
    await sender_recovery.of_submitted(few)
    assert recovered() - before == SMALL_BATCH_MAX
    assert not flood.done()
    flood.cancel()


async def test_members_large_request_does_not_wait_behind_non_members(recovered: Callable[[], int]) -> None:
    sender_recovery = SenderRecovery(lambda: True, lambda transaction: transaction.nonce >= 1000)
    flood = asyncio.create_task(sender_recovery.of_submitted(fresh(100)))
    await asyncio.sleep(0)
    many = fresh(100, 1000)
    await sender_recovery.of_submitted(many)
    assert all(transaction.is_sender_known for transaction in many)
    assert not flood.done()
    flood.cancel()


async def test_small_requests_share_one_slice_per_pass_and_known_senders_do_not_wait(
    recovered: Callable[[], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(intake, "SMALL_SLICE_S", 1e-9)  # a slice ends after one request
    sender_recovery = SenderRecovery()
    callers = [asyncio.create_task(sender_recovery.of_submitted(fresh(1, nonce))) for nonce in range(9)]
    await asyncio.sleep(0)
    callers[5].cancel()
    await sender_recovery.of_submitted([transfer(1)])
    assert await most_in_a_pass(callers, recovered) == 1
    assert recovered() == 8


async def test_a_block_does_not_wait_behind_callers(recovered: Callable[[], int]) -> None:
    sender_recovery = SenderRecovery()
    block = fresh(10)
    callers = [asyncio.create_task(sender_recovery.of_submitted(fresh(SMALL_BATCH_MAX + 1))) for _ in range(8)]
    await asyncio.sleep(0)
    before = recovered()
    await sender_recovery.of_block(block)
    assert recovered() - before <= 2 * len(block) + 1
    assert all(transaction.is_sender_known for transaction in block)
    await asyncio.gather(*callers)


async def test_sender_recovery_skips_invalid_signatures_and_known_senders(
    recovered: Callable[[], int],
) -> None:
    sender_recovery = SenderRecovery()
    known = transfer(1)
    unsigned = decode_transaction(b"\x02" + rlp.encode([*_NUMBERS, bytes(20), b"", b"", [], b"", b"", b""]))
    for recover in (sender_recovery.of_block, sender_recovery.of_submitted):
        await recover([unsigned, known])
        await recover([known])
    assert not unsigned.is_sender_known
    assert recovered() == 2
