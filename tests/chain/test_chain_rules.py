"""Tests that validators can vote for a later version of the rules. That version exists only in tests."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from chain import rules
from chain.block import Block
from chain.contracts.elections.records import Outcome
from chain.contracts.proposals import NOBODY, ProposalStatus
from chain.contracts.upgrade import NO_UPGRADE, NOTICE_BLOCKS, Upgrade, decided
from chain.election.definition import InvalidDefinition, read_definition, write_definition
from chain.election.result import Rows, Sums, result_of
from chain.errors import InvalidBlock
from chain.execution import NeedsNewerRules, build_block
from chain.genesis import GenesisError, genesis_document, parse_genesis
from chain.outcome import Executed
from chain.signing import SigningKey
from tests.support.chain.elections import document, one_of, question
from tests.support.chain.memory_chain import (
    ABIS,
    ELECTIONS,
    GATEWAY,
    GENESIS,
    KEYS,
    NON_MEMBER,
    RICH,
    VALIDATORS_CONTRACT,
    Chain,
    create_election,
    pack,
    word,
)
from tests.support.chain.next_rules import NEXT, NEXT_CONTRACT, NEXT_RULES, NOW, knowing_rules

pytestmark = pytest.mark.usefixtures("next_rules")

DECIDED, STALE = ProposalStatus.DECIDED, ProposalStatus.STALE
BALLOT_MAX = {1: 256 << 10, NOW: 256 << 10, NEXT: NEXT_RULES.sealed_bytes_max}


def propose(chain: Chain, upgrade: Upgrade, *, voters: Sequence[SigningKey] = KEYS[:2]) -> None:
    """Let validators vote for newer rules, with one vote per block."""
    for key in voters:
        assert chain.send(key, VALIDATORS_CONTRACT, "proposeRules", *upgrade).succeeded


def version(chain: Chain) -> int:
    return rules.rules_of(chain.state()).version


def cast_sealed(chain: Chain, number: int, size: int) -> int:
    """Cast a sealed ballot of `size` bytes in election 1, and return its outcome."""
    data = ABIS[ELECTIONS].encode_call("castBatch", 1, pack((word(number), word(number), 1, b"x" * size)))
    (receipt,) = chain.take([chain.sign(GATEWAY, ELECTIONS, data)])
    return receipt.event_logs[0].data[128]


@pytest.mark.parametrize("first", BALLOT_MAX)
def test_genesis_sets_the_initial_rules_version(first: int) -> None:
    chain = Chain(replace(GENESIS, rules=first))
    assert version(chain) == first
    assert parse_genesis(genesis_document(chain.genesis)) == chain.genesis
    create_election(chain)
    assert cast_sealed(chain, 1, BALLOT_MAX[first]) == Outcome.ACCEPTED
    assert cast_sealed(chain, 2, BALLOT_MAX[first] + 1) == Outcome.NOT_ALLOWED


@pytest.mark.parametrize("value", [0, NEXT + 1, "2", True, None])
def test_genesis_of_unknown_rules_is_refused(value: object) -> None:
    with pytest.raises(GenesisError, match=r"'rules' is .* expected a version from 1 to"):
        parse_genesis(genesis_document(GENESIS) | {"rules": value})


def test_validators_activate_newer_rules_by_voting() -> None:
    chain = Chain()
    create_election(chain)
    changed = Upgrade(NEXT, len(chain.blocks) + 40)
    propose(chain, changed)
    assert decided(chain.state()) == changed
    assert chain.view(VALIDATORS_CONTRACT, "gateways") == GENESIS.gateways
    while chain.head.number < changed.height - 1:
        assert cast_sealed(chain, chain.head.number, BALLOT_MAX[NOW] + 1) == Outcome.NOT_ALLOWED
    waiting = chain.sign(RICH, NON_MEMBER.address, value=1)
    assert chain.take([waiting]) == ()  # the block that changes the rules has no transactions
    assert chain.head.number == changed.height
    assert version(chain) == NEXT
    assert decided(chain.state()) is None
    assert chain.take([waiting])[0].succeeded
    assert cast_sealed(chain, 1, BALLOT_MAX[NEXT]) == Outcome.ACCEPTED
    assert version(chain) == NEXT


def test_one_vote_or_a_withdrawn_decision_changes_nothing() -> None:
    chain = Chain()
    changed = Upgrade(NEXT, 10)
    propose(chain, changed, voters=KEYS[:1])
    for _ in range(NOTICE_BLOCKS + 10):
        chain.take()
    assert version(chain) == NOW
    propose(chain, changed, voters=KEYS[1:2])
    assert decided(chain.state()) is not None
    propose(chain, NO_UPGRADE)
    for _ in range(NOTICE_BLOCKS + 10):
        chain.take()
    assert version(chain) == NOW


def test_late_upgrade_decision_takes_effect_after_the_notice_period() -> None:
    chain = Chain()
    propose(chain, Upgrade(NEXT, 1))
    decided_at = chain.head.number
    while version(chain) == NOW:
        chain.take()
    assert chain.head.number == decided_at + NOTICE_BLOCKS


def test_a_proposal_about_the_rules_is_listed_and_voted_on_like_any_other() -> None:
    chain = Chain()
    propose(chain, Upgrade(9, 500), voters=KEYS[:1])  # this program does not know version 9
    propose(chain, Upgrade(9, 501), voters=KEYS[1:2])  # another height is another proposal
    assert chain.refusal(KEYS[0], VALIDATORS_CONTRACT, "proposeRules", 9, 500)[0] == "AlreadyVoted"
    assert decided(chain.state()) is None
    receipt = chain.send(KEYS[2], VALIDATORS_CONTRACT, "vote", 0)
    assert ABIS[VALIDATORS_CONTRACT].decode_event(receipt.event_logs[-1]) == ("Decided", (0, 7, NOBODY, NOBODY, 500))
    assert decided(chain.state()) == Upgrade(9, 500)
    rows = chain.view(VALIDATORS_CONTRACT, "proposals", 0, 9)
    assert [(row[1], row[6], *row[10:]) for row in rows] == [(7, DECIDED, 9, 500), (7, STALE, 9, 501)]


def test_a_later_decision_replaces_the_pending_one() -> None:
    chain = Chain()
    propose(chain, Upgrade(NEXT, 1))
    propose(chain, Upgrade(NEXT, 30))
    while version(chain) == NOW:
        chain.take()
    assert chain.head.number == 30


def test_no_proposal_leads_back_to_rules_that_are_or_were_in_force() -> None:
    chain = Chain()
    assert chain.refusal(NON_MEMBER, VALIDATORS_CONTRACT, "proposeRules", NEXT, 1)[0] == "NotValidator"
    assert chain.refusal(KEYS[0], VALIDATORS_CONTRACT, "proposeRules", *NO_UPGRADE) == ("NoUpgrade", ())
    propose(chain, Upgrade(NEXT, 1))
    propose(chain, Upgrade(NEXT, 900), voters=KEYS[:1])
    while version(chain) == NOW:
        chain.take()
    assert chain.refusal(KEYS[1], VALIDATORS_CONTRACT, "vote", 1) == ("ProposalClosed", (1, STALE))
    for old in range(NEXT + 1):
        assert chain.refusal(KEYS[1], VALIDATORS_CONTRACT, "proposeRules", old, 900) == ("OldRules", (old, NEXT))


def test_blocks_from_validators_on_an_older_release_stay_valid() -> None:
    """While a quorum runs an older release, the old rules stay in force. Newer nodes accept the quorum's blocks."""
    chain = Chain()
    propose(chain, Upgrade(NEXT, 1))
    while chain.head.number < 40:
        chain.keep(chain.check(_built(chain, ready=False).block))
    assert version(chain) == NOW
    chain.take()
    assert version(chain) == NEXT


def _built(chain: Chain, *, ready: bool) -> Executed:
    return build_block(
        chain.database, chain.head, (), miner=chain.validators[0], timestamp=chain.now, genesis=chain.genesis,
        domain=chain.domain, upgrade_ready=lambda _: ready,
    ).executed  # fmt: skip


def test_outdated_release_reports_the_rules_version_it_needs() -> None:
    chain = Chain()
    propose(chain, Upgrade(NEXT, 1))
    for _ in range(NOTICE_BLOCKS - 1):
        chain.take()
    changing = chain.build(()).block
    with knowing_rules(NOW):
        with pytest.raises(NeedsNewerRules, match=rf"version {NEXT} of the rules.*run a newer psephos"):
            chain.check(changing)
        chain.check(chain.build(()).block)  # the old program still accepts blocks that keep the old rules
        chain.keep(chain.build(()))
    chain.take()
    assert version(chain) == NEXT
    with knowing_rules(NOW), pytest.raises(rules.UnknownRules, match=f"version {NEXT} of the rules"):
        chain.take()


def test_a_new_contract_appears_with_its_version() -> None:
    """Ether sent to the address before the contract existed is kept, and existing contracts keep their storage."""
    address = NEXT_CONTRACT.address
    chain = Chain()
    create_election(chain)
    chain.take([chain.sign(RICH, address, value=9)])
    assert chain.state().code(address) == b""
    propose(chain, Upgrade(NEXT, 1))
    while version(chain) == NOW:
        chain.take()
    state = chain.state()
    assert (state.code(address), state.balance(address), state.storage(address, 5)) == (NEXT_CONTRACT.code, 9, 77)
    assert chain.view(ELECTIONS, "electionCount") == 1
    called = next(iter(NEXT_CONTRACT.abi.functions.values())).id
    assert chain.call_raw(address, called).output == b"new"
    assert chain.call_raw(address, called, height=5).output == b""


def _later_documents(chain: Chain) -> dict[str, bytes]:
    ranked = question("a", "b", "c", type="rank", method="borda")
    return {
        "method": document(chain.domain, 1, questions=(ranked,)),
        "motto": document(chain.domain, 1)[:-1] + b',"motto":"One pebble each"}',
    }


@pytest.mark.parametrize("added", ["method", "motto"])
def test_what_a_version_adds_is_refused_before_it_just_as_by_the_older_program(added: str) -> None:
    chain = Chain()
    written = _later_documents(chain)[added]
    creation = chain.sign(GATEWAY, ELECTIONS, ABIS[ELECTIONS].encode_call("create", 1, written))
    with knowing_rules(NOW):
        refusal, old = chain.refusal(GATEWAY, ELECTIONS, "create", 1, written), Chain().build([creation])
    assert refusal[0] == "InvalidElection"
    assert chain.refusal(GATEWAY, ELECTIONS, "create", 1, written) == refusal
    assert [receipt.succeeded for receipt in Chain().check(old.block).receipts] == [False]
    with pytest.raises(InvalidDefinition, match=f"{added}: "):
        write_definition(read_definition(written), rules.rules(NOW))

    propose(chain, Upgrade(NEXT, 1))
    while version(chain) == NOW:
        chain.take()
    assert chain.send(GATEWAY, ELECTIONS, "create", 1, written).succeeded


def test_a_later_field_is_left_out_while_it_is_not_set() -> None:
    with knowing_rules(NOW):
        written = document(Chain().domain, 1)
    assert write_definition(read_definition(written)) == written
    with pytest.raises(InvalidDefinition, match="canonical form"):
        read_definition(written[:-1] + b',"motto":null}')


def test_a_later_method_counts() -> None:
    found = read_definition(_later_documents(Chain())["method"])
    rows = Rows({bytes([1, 2, 3]): 3, bytes([3, 1, 2]): 2})  # most voters prefer a, but b has 7 points against 6
    assert result_of(found, Sums((0, 0, 0), 5, 5, rows=(rows,)), 0).questions[0].winners == ("b",)


def test_a_transaction_may_ask_for_all_of_the_gas_limit() -> None:
    chain = Chain()
    limit = chain.genesis.gas_limit
    asked = [chain.sign(RICH, NON_MEMBER.address, value=1, ahead=ahead, gas_limit=limit // 2) for ahead in range(30)]
    assert len(chain.take(asked)) == 30  # unused gas does not count against the block's limit
    (receipt,) = chain.take([chain.sign(RICH, NON_MEMBER.address, gas_limit=limit)])
    assert receipt.succeeded
    assert chain.take([chain.sign(RICH, NON_MEMBER.address, gas_limit=limit + 1)]) == ()
    assert chain.dropped[0][1].reason == "exceeds block gas limit"


@pytest.mark.slow
def test_transaction_waits_if_it_needs_more_gas_than_the_block_has_left() -> None:
    """Transactions that do not fit into the block's remaining gas are not dropped. The next block includes them."""
    chain = Chain(replace(GENESIS, gas_limit=100_000_000))
    create_election(chain)
    usable = chain.genesis.gas_limit // 2

    def batch(first: int, ahead: int, **fields: int) -> Any:
        records = [(word(n), word(n), 0, one_of(1)) for n in range(first, first + 2000)]
        data = ABIS[ELECTIONS].encode_call("castBatch", 1, pack(*records))
        return chain.sign(GATEWAY, ELECTIONS, data, ahead=ahead, **fields)

    many = [batch(2000 * position, position, gas_limit=usable) for position in range(14)]
    before = chain.state().account(GATEWAY.address)
    taken = chain.take(many)
    assert 1 < len(taken) < len(many)
    assert taken[-1].cumulative_gas_used <= usable
    assert not chain.dropped
    assert chain.state().nonce(GATEWAY.address) == before.nonce + len(taken)
    assert chain.view(ELECTIONS, "tally", 1)[2] == 2000 * len(taken)
    too_many = Block(chain.blocks[-1].header, tuple(many))
    earlier = Chain(chain.genesis)
    create_election(earlier)
    with pytest.raises(InvalidBlock, match=f"transaction {len(taken)}: gas limit reached"):
        earlier.check(too_many)
    assert len(chain.take(many[len(taken) :])) == len(many) - len(taken)
