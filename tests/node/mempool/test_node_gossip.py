"""New transactions are announced to peers at once, and again later if they are still in the mempool."""

import itertools
from collections.abc import Callable

from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from node.consensus.link_quality import Link
from node.mempool.gossip import (
    ANNOUNCE_AFTER_S,
    ANNOUNCE_MAX,
    ASK_AGAIN_MS,
    ASKED_MAX,
    GOSSIP_AFTER_S,
    OFFER_EVERY_MS,
    OFFER_MAX,
    Gossip,
    Offers,
    TransactionFetches,
    TransactionResponses,
)
from node.p2p.kinds import FrameKind
from node.p2p.payloads import HASHES_MAX, announcement, unpack_hashes, unpack_transactions

CLIENT, GATEWAY = SigningKey(bytes([3] * 32)), SigningKey(bytes([4] * 32))


class Pool(set[bytes]):
    """Hashes of waiting transactions; those in `early` cannot run yet, since an earlier nonce is missing."""

    def __init__(self) -> None:
        self.early: set[bytes] = set()

    def should_announce(self, transaction_hash: bytes) -> bool:
        return transaction_hash in self and transaction_hash not in self.early


def make(key: SigningKey, nonce: int) -> Transaction:
    return sign_transaction(key, chain_id=7770, nonce=nonce, to=bytes(20), gas_limit=21_000)


class Node:
    """A `Gossip` with its mempool, its running timers, and the messages that it has sent."""

    def __init__(self, pending: list[Transaction]) -> None:
        self.mempool = Pool()
        self.mempool.update(transaction.hash for transaction in pending)
        self.timers: list[tuple[float, Callable[[], None]]] = []
        self.sent: list[tuple[FrameKind, bytes]] = []
        self.gossip = Gossip(
            self.mempool,
            is_gateway=GATEWAY.address.__eq__,
            broadcast=lambda *message: self.sent.append(message),
            call_later=lambda *timer: self.timers.append(timer),
        )

    def fire(self, delay_s: float) -> list[tuple[FrameKind, bytes]]:
        """Fire the timer with this delay, and return the messages that it sends. There must be exactly one timer."""
        [timer] = [timer for timer in self.timers if timer[0] == delay_s]
        self.timers.remove(timer)
        self.sent.clear()
        timer[1]()
        return self.sent


def test_the_first_transaction_after_a_quiet_spell_is_forwarded_at_once_and_the_following_in_batches() -> None:
    transactions = [make(CLIENT, nonce) for nonce in range(5)]
    node = Node(transactions)

    def nonces(sent: list[tuple[FrameKind, bytes]]) -> list[list[int]]:
        raws = [transaction.raw for transaction in transactions]
        return [list(map(raws.index, unpack_transactions(payload))) for _, payload in sent]

    for transaction in transactions[:3]:
        node.gossip.put([transaction])
    assert nonces(node.sent) == [[0]]
    assert nonces(node.fire(GOSSIP_AFTER_S)) == [[1, 2]]
    node.gossip.put([transactions[3]])
    assert nonces(node.fire(GOSSIP_AFTER_S)) == [[3]], "under load, there is one message for each interval"
    assert node.fire(GOSSIP_AFTER_S) == []
    assert not node.timers
    node.gossip.put([transactions[4]])
    assert nonces(node.sent) == [[4]]


def test_gateway_transactions_are_announced_later_and_only_if_still_pending() -> None:
    theirs, own = [make(CLIENT, nonce) for nonce in range(3)], [make(GATEWAY, nonce) for nonce in range(3)]
    node = Node([*theirs, *own])
    node.gossip.put([own[0], theirs[0]])
    node.gossip.put([theirs[1], own[1]])
    [(kind, payload)] = node.fire(GOSSIP_AFTER_S)
    assert (kind, unpack_transactions(payload)) == (FrameKind.TRANSACTIONS, [theirs[1].raw])
    node.gossip.put([own[2], theirs[2]])
    node.mempool.remove(own[1].hash)  # the transaction is final
    [(kind, payload)] = node.fire(ANNOUNCE_AFTER_S)
    assert (kind, unpack_hashes(payload)) == (FrameKind.TRANSACTION_HASHES, [own[0].hash, own[2].hash])
    node.gossip.put([own[1]])
    assert node.fire(ANNOUNCE_AFTER_S) == []
    node.mempool.early.add(theirs[2].hash)
    assert node.fire(GOSSIP_AFTER_S) == []
    assert not node.timers


def test_backlog_of_a_gateway_is_announced_in_portions_oldest_first() -> None:
    transactions = [make(GATEWAY, nonce) for nonce in range(2 * ANNOUNCE_MAX + 8)]
    node = Node(transactions[5:])  # the first five are final already
    node.gossip.put(transactions)
    portions = []
    while node.timers:
        [(_, payload)] = node.fire(ANNOUNCE_AFTER_S)
        portions.append(unpack_hashes(payload))
    pending = [transaction.hash for transaction in transactions[5:]]
    assert portions == [pending[:ANNOUNCE_MAX], pending[ANNOUNCE_MAX:-3], pending[-3:]]


def test_long_announcement_is_split_into_messages_within_the_limit() -> None:
    hashes = [number.to_bytes(32, "big") for number in range(HASHES_MAX + 1)]
    assert [unpack_hashes(payload) for _, payload in announcement(hashes)] == [hashes[:-1], hashes[-1:]]


def offered(offers: Offers, now_ms: int) -> list[bytes]:
    return [digest for _, payload in offers.tick(Link(), now_ms=now_ms) for digest in unpack_hashes(payload)]


def test_pending_transaction_is_offered_with_backoff_indefinitely() -> None:
    mempool = Pool()
    offers = Offers(mempool)
    transaction = make(CLIENT, 0)
    mempool.add(transaction.hash)
    assert offers.deadline_ms() is None
    offers.put([transaction], now_ms=0)
    at_s: list[float] = []
    while len(at_s) < 12:
        now_ms = offers.deadline_ms()
        assert now_ms is not None
        assert offered(offers, now_ms - 1) == []
        if offered(offers, now_ms):
            at_s.append(now_ms / 1_000)
    assert at_s[0] == OFFER_EVERY_MS / 1_000
    waits_s = [after - before for before, after in itertools.pairwise(at_s)]
    assert waits_s[:3] == sorted(waits_s[:3])
    assert max(waits_s) == 64 == waits_s[-1]
    offers.restart()
    [again] = [now for now in [offers.deadline_ms()] if now]
    assert offered(offers, again) == [transaction.hash], "a new peer may lack it"
    mempool.clear()
    while (now := offers.deadline_ms()) is not None:
        assert offered(offers, now) == []


def test_queued_transaction_is_offered_once_it_becomes_executable() -> None:
    mempool = Pool()
    offers = Offers(mempool)
    transaction = make(CLIENT, 1)
    mempool.add(transaction.hash)
    mempool.early.add(transaction.hash)
    offers.put([transaction], now_ms=0)
    assert [offered(offers, now_ms) for now_ms in range(0, 100_000, OFFER_EVERY_MS)] == [[]] * 200
    mempool.early.clear()
    assert offered(offers, 100_000) == [transaction.hash]


def test_every_pending_transaction_is_offered_in_bounded_batches() -> None:
    mempool = Pool()
    offers = Offers(mempool)
    transactions = [make(CLIENT, nonce) for nonce in range(3 * OFFER_MAX)]
    mempool.update(transaction.hash for transaction in transactions)
    offers.put(transactions, now_ms=0)
    told: set[bytes] = set()
    for tick in range(1, 100):
        hashes = offered(offers, tick * OFFER_EVERY_MS)
        assert len(hashes) <= OFFER_MAX
        told.update(hashes)
    assert told == mempool


def test_many_offers_of_one_transaction_are_one_request() -> None:
    requests = TransactionFetches(lambda _peer: Link())
    first, second = b"1" * 32, b"2" * 32
    assert requests.choose([first, second], b"peer", now_ms=0) == [first, second]
    assert requests.choose([first], b"peer", now_ms=ASK_AGAIN_MS - 1) == []
    assert requests.choose([first], b"peer", now_ms=ASK_AGAIN_MS) == [first], "the answer may be lost"
    assert requests.choose([first, second], b"peer", now_ms=2 * ASK_AGAIN_MS) == [second]
    assert requests.choose([first], b"peer", now_ms=3 * ASK_AGAIN_MS) == [first]
    requests.choose([number.to_bytes(32, "big") for number in range(ASKED_MAX)], b"peer", now_ms=3 * ASK_AGAIN_MS)
    assert requests.choose([first], b"peer", now_ms=3 * ASK_AGAIN_MS) == [first], "no more than so many are remembered"


def test_a_transaction_that_may_be_arriving_is_requested_again_only_from_a_quick_peer() -> None:
    links = {b"asked": Link(saturated_ms=5_000, quiet_ms=0), b"thin": Link(saturated_ms=5_000), b"quick": Link()}
    requests = TransactionFetches(links.__getitem__)
    requests.choose([b"hash"], b"asked", now_ms=0)
    assert [peer for peer in links if requests.choose([b"hash"], peer, now_ms=9_000)] == [b"quick"]


def test_requested_transactions_wait_for_room_and_are_sent_once_unless_they_are_final() -> None:
    key, link, sent = SigningKey(bytes([1]) * 32), Link(has_backlog=True), list[bytes]()
    final, pending = (sign_transaction(key, chain_id=1, nonce=n, to=bytes(20), gas_limit=21_000) for n in range(2))
    pool = {final.hash: final, pending.hash: pending}

    def send(_peer: bytes, _kind: FrameKind, payload: bytes) -> bool:
        sent.extend(unpack_transactions(payload))
        return True

    responses = TransactionResponses(pool.get, lambda _peer: link, send)
    for now_ms in (0, 1_000):
        responses.put(b"peer", pool, now_ms=now_ms)
    del pool[final.hash]
    link = Link()
    responses.serve(now_ms=2_000)
    assert (sent, responses.deadline_ms()) == ([pending.raw], None)
