"""Tests that hand-packed calldata matches the ABI encoding, and that anchor lookups are batched into one call."""

import asyncio
from collections.abc import Sequence
from typing import Any, cast

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chain.contracts.addresses import ANCHORS
from chain.receipt import EventLog, decode_receipt, make_receipt
from gateway.anchors.lookups import AnchorLookups
from light.checking import records
from light.checking.records import Anchor
from light.following.pool import Pool, ValidatorNode
from light.following.rpc_client import RpcFailure, ValidatorRefusal
from light.reading.contents import read_anchored
from tests.support.gateway.network import until
from tests.support.gateway.records import DOMAIN

TIMEOUT_S = 60.0
words = st.binary(min_size=32, max_size=32)
ascii_text = st.text(st.characters(min_codepoint=0, max_codepoint=127), max_size=64)


@given(words, words, st.integers(0, (1 << 64) - 1), ascii_text)
def test_anchor_calldata_matches_the_abi_encoding(batch: bytes, root: bytes, count: int, algorithm: str) -> None:
    expected = records.ANCHORS_ABI.encode_call("anchor", batch, root, count, algorithm)
    assert records.anchor_call(Anchor(batch, root, count, algorithm)) == expected


class FakeValidators:
    """Fake validators that know the anchors in `anchored`.

    Each item of `faults` is one validator's failure: an exception, or True for a response of the wrong length.
    """

    def __init__(self, anchored: set[bytes], faults: Sequence[Exception | bool] = (False,)) -> None:
        self.anchored = anchored
        self.faults = {str(number): fault for number, fault in enumerate(faults)}  # by URL
        self.asked: list[int] = []
        self.hold = asyncio.Event()  # while cleared, no validator answers
        self.hold.set()

    async def call(self, url: str, method: str, parameters: Sequence[Any], *_: object) -> Any:
        log, ids = parameters
        assert (method, log) == ("poa_getLogIndexes", "anchors")
        self.asked.append(len(ids))
        await self.hold.wait()
        await asyncio.sleep(0)
        if isinstance(fault := self.faults[url], Exception):
            raise fault
        if fault:
            return ["0x0"] * (len(ids) + 1)  # one result too many
        return ["0x7" if bytes.fromhex(id_[2:]) in self.anchored else None for id_ in ids]


def lookups_of(validators: FakeValidators) -> AnchorLookups:
    nodes = [ValidatorNode(url, url, "") for url in validators.faults]
    return AnchorLookups(Pool(nodes, cast(Any, validators), DOMAIN, timeout_s=1, probe_interval_s=1))


async def test_concurrent_lookups_are_batched_and_each_gets_its_response() -> None:
    batches = [number.to_bytes(32, "big") for number in range(600)]
    pool = FakeValidators(set(batches[::3]))
    lookups = lookups_of(pool)
    groups = [batches[:1], *(batches[first : first + 6] for first in range(0, 600, 6))]
    found = await asyncio.gather(*(lookups.find_anchored(group, TIMEOUT_S) for group in groups))
    assert found == [set(group[::3]) for group in groups]
    assert pool.asked == [246, 246, 108], "each call is as full as LOOKUPS_MAX allows, and nothing is asked twice"


async def test_pause_after_a_large_lookup_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.anchors.lookups.LOOKUP_PAUSE_S", TIMEOUT_S)
    batches = [number.to_bytes(32, "big") for number in range(10)]
    lookups = lookups_of(FakeValidators(set(batches)))
    for asked in (batches[1:], batches[:1]):
        assert await lookups.find_anchored(asked, TIMEOUT_S) == set(asked)


async def test_lookup_tries_the_next_validator_and_finds_nothing_if_all_fail() -> None:
    batch = b"\x01" * 32
    faults = RpcFailure("no answer"), ValidatorRefusal(-32601, "the method does not exist"), True
    pool = FakeValidators({batch}, faults=(*faults, False))
    assert await lookups_of(pool).find_anchored([batch], TIMEOUT_S) == {batch}
    assert pool.asked == [1, 1, 1, 1]
    assert await lookups_of(FakeValidators({batch}, faults)).find_anchored([batch], TIMEOUT_S) == set()


async def test_abandoned_lookup_does_not_affect_other_waiters() -> None:
    batch = b"\x02" * 32
    pool = FakeValidators({batch})
    pool.hold.clear()
    lookups = lookups_of(pool)
    cancelled = asyncio.create_task(lookups.find_anchored([batch], TIMEOUT_S))
    patient = asyncio.create_task(lookups.find_anchored([batch], TIMEOUT_S))
    assert await lookups.find_anchored([batch], 0.01) == set(), "no validator has answered in time"
    cancelled.cancel()
    pool.hold.set()
    assert await patient == {batch}
    await lookups.stop()


async def test_lookup_is_cancelled_even_if_its_response_has_just_arrived() -> None:
    pool = FakeValidators(set())
    pool.hold.clear()
    lookups = lookups_of(pool)
    lookup = asyncio.create_task(lookups.find_anchored([bytes(32)], TIMEOUT_S))
    await asyncio.sleep(0)
    (call,) = lookups._calls._open.values()
    call._result = (set(),)
    call._ended.set()
    lookup.cancel()
    await asyncio.wait([lookup])
    await lookups.stop()
    assert lookup.cancelled()


async def test_lookup_abandoned_before_it_is_sent_is_dropped() -> None:
    pool = FakeValidators(set())
    pool.hold.clear()
    lookups = lookups_of(pool)
    batches = [number.to_bytes(32, "big") for number in range(5)]
    first = asyncio.create_task(lookups.find_anchored(batches[:1], TIMEOUT_S))
    await until(lambda: pool.asked == [1], "the first lookup is sent", TIMEOUT_S)
    gone = asyncio.create_task(lookups.find_anchored(batches[1:2], TIMEOUT_S))
    assert await asyncio.gather(*(lookups.find_anchored([batch], 0.01) for batch in batches[1:])) == [set()] * 4
    gone.cancel()
    await asyncio.gather(gone, return_exceptions=True)
    assert [call.items for call in lookups._calls._open.values()] == [[]]
    pool.hold.set()
    assert await first == set()
    assert pool.asked == [1]
    await lookups.stop()


@given(words, words, st.integers(0, (1 << 48) - 1), st.integers(21_000, (1 << 40)), ascii_text, st.booleans())
def test_anchor_index_from_the_raw_receipt_matches_the_decoded_receipt(
    batch: bytes, root: bytes, index: int, gas: int, algorithm: str, succeeded: bool
) -> None:
    topics = (records.ANCHORS_ABI.events["Anchored"].id, batch, index.to_bytes(32, "big"))
    padded = algorithm.encode() + bytes(-len(algorithm) % 32)
    heads = b"".join(word.to_bytes(32, "big") for word in (7, 96, len(algorithm)))
    logs = [EventLog(ANCHORS, topics, root + heads + padded)] if succeeded else []
    encoded = make_receipt(2, succeeded, gas, logs).encoded()
    found = [anchored.index for anchored in read_anchored(decode_receipt(encoded))]
    assert records.anchored_index(encoded, batch) == (found[0] if found else None)
    assert records.anchored_index(encoded, bytes((batch[0] ^ 1,)) + batch[1:]) is None
