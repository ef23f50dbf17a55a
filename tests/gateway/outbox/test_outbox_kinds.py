"""A new kind of record needs no change in the outbox. It is journaled, batched, deferred and settled like any other."""

from dataclasses import dataclass
from typing import Any, cast

import pytest

from chain.transaction import decode_transaction, usable_gas
from gateway.outbox.entry import Entry
from gateway.outbox.format import JournalCorrupt
from gateway.outbox.kind import ENTRY_BYTES, Kind, Queue
from gateway.outbox.outbox import Outbox
from gateway.outbox.sender import Included, PendingTransaction
from gateway.outbox.steps import Enqueue, Reject, Settle, Step
from light.checking.records import Refusal, call_gas
from tests.support.gateway.network import Network
from tests.support.gateway.records import FragileDisk, idle_outbox, journal_on

RECIPIENT = b"\x42" * 20


@dataclass(frozen=True)
class Memo:
    text: str


class MemoKind(Kind[Memo]):
    """Sends all waiting memos as the calldata of one transfer. Some texts get an outcome of their own."""

    name = "memo"
    record_type = Memo

    def describe(self, record: Memo) -> tuple[bytes, None, int]:
        return self.encode(record), None, ENTRY_BYTES

    def encode(self, record: Memo) -> bytes:
        return record.text.encode()

    def decode(self, data: bytes) -> Memo:
        return Memo(data.decode())

    def take(self, queue: Queue[Memo]) -> list[Entry[Memo]]:
        return [queue.popleft() for _ in range(len(queue))]

    def pack(self, entries: list[Entry[Memo]]) -> PendingTransaction:
        data = b" ".join(entry.key for entry in entries)
        return PendingTransaction(RECIPIENT, data, call_gas(data), entries)

    def settle(self, included: Included) -> list[Step]:
        steps: list[Step] = []
        for index, entry in enumerate(included.pending.entries):
            entry.attempts += 1
            if entry.record.text == "early" and entry.attempts == 1:
                steps.append(Enqueue([entry], 0.01))
            elif entry.record.text == "rude":
                steps.append(Reject([entry], Refusal("Rude", "mind: your words")))
            else:
                steps.append(Settle([entry], included.location, f"noted-{entry.record.text}", index))
        return steps


def states(outbox: Outbox) -> dict[str, tuple[Any, ...]]:
    entries = outbox.kind(Memo).entries.values()
    return {one.record.text: (one.outcome, one.index, one.location, one.refusal) for one in entries}


async def test_new_kind_survives_restarts_and_is_delivered_beside_ballots(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    recover = Outbox.recover

    async def register_and_recover(outbox: Outbox, prepare: Any) -> None:
        outbox.register(MemoKind())
        await recover(outbox, prepare)

    monkeypatch.setattr(Outbox, "recover", register_and_recover)
    memos = [Memo(text) for text in ("first", "early", "rude", "last")]
    network.kill_all()
    async with network.gateway() as (gateway, _):
        for entry in [gateway.outbox.add(memo) for memo in memos]:
            await entry.durable()
    network.revive_all()
    async with network.gateway() as (gateway, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        for entry in gateway.outbox.kind(Memo).entries.values():
            await entry.final(20)
        ended = states(gateway.outbox)
        assert {text: state[:2] for text, state in ended.items()} == {
            "first": ("noted-first", 0),
            "early": ("noted-early", 0),
            "rude": ("", 0),
            "last": ("noted-last", 3),
        }
        assert ended["rude"][2:] == (None, Refusal("Rude", "mind: your words"))
        assert gateway.outbox.delivery.ends["memo", "noted-last"] == 1
    chain = network.node.chain
    blocks = [chain.block(height) for height in range(1, chain.head.number + 1)]
    sent = [one.data for block in blocks if block for one in block.transactions if one.to == RECIPIENT]
    assert sent == [b"first early rude last", b"early"]
    async with network.gateway() as (gateway, _):
        assert (states(gateway.outbox), gateway.outbox.pending_count) == (ended, 0)


async def test_what_no_block_has_room_for_is_split_in_order_or_refused(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    gas_max = usable_gas(network.node.chain.head.gas_limit)
    memo_kind = MemoKind()

    def pack(entries: list[Entry[Memo]]) -> PendingTransaction:
        """A block has room for exactly one memo, unless the memo is huge."""
        pending = MemoKind.pack(memo_kind, entries)
        pending.gas_limit = gas_max * len(entries) + pending.data.count(b"huge")
        return pending

    monkeypatch.setattr(memo_kind, "pack", pack)
    texts = ["a", "b", "c", "d", "e", "huge", "f", "g", "h", "i", "j"]
    async with network.gateway() as (gateway, _):
        gateway.outbox.register(memo_kind)
        entries = [gateway.outbox.add(Memo(text)) for text in texts]
        for entry in entries:
            await entry.final(20)
    assert f"may need {gas_max + 1} gas, but a block of this network has only {gas_max}" in str(entries[5].refusal)
    submitted = [decode_transaction(raw) for raws in network.node.submissions for raw in raws]
    by_nonce = {one.nonce: one.data.decode() for one in submitted if one.to == RECIPIENT}
    assert [by_nonce[nonce] for nonce in sorted(by_nonce)] == list("abcdefghij")


@pytest.mark.parametrize(("name", "version"), [("note", 1), ("memo", 2)])
async def test_journal_with_an_unknown_kind_or_version_is_refused_untouched(name: str, version: int) -> None:
    disk = FragileDisk()
    outbox = idle_outbox(journal := journal_on(disk))
    outbox.register(MemoKind())
    await outbox.recover()
    await outbox.add(Memo("kept")).durable()
    await journal.stop()
    operations = disk.count
    outbox, later = idle_outbox(journal := journal_on(disk)), MemoKind()
    later.name, later.version = name, version
    outbox.register(later)
    with pytest.raises(JournalCorrupt, match="a record of the kind 'memo', version 1"):
        await outbox.recover()
    await journal.stop()
    assert disk.count == operations


def test_two_kinds_cannot_share_a_name() -> None:
    outbox, twin = idle_outbox(), MemoKind()
    outbox.register(MemoKind())
    twin.record_type = cast(Any, str)
    with pytest.raises(ValueError, match="of another kind"):
        outbox.register(twin)
