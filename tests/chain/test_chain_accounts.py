"""Tests closed networks: blocks and the mempool accept only listed senders, and the genesis hash covers the list."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.contracts import members
from chain.contracts.proposals import NOBODY, ProposalKind
from chain.errors import InvalidBlock, InvalidTransaction
from chain.genesis import GenesisError, build_genesis, genesis_document, parse_genesis
from chain.signing import SigningKey
from node.mempool.pool import Mempool, MempoolLimits
from tests.support.chain.memory_chain import (
    GATEWAY,
    GENESIS,
    KEYS,
    NON_MEMBER,
    OTHER_GATEWAY,
    POOR,
    RICH,
    VALIDATORS_CONTRACT,
    Chain,
    apply_block,
)

NOT_AUTHORIZED = "sender account not authorized to send transactions"
CLOSED = replace(GENESIS, accounts=(RICH.address,))


def pool_of(chain: Chain) -> Mempool:
    return Mempool(MempoolLimits(), chain_id=chain.genesis.chain_id, gas_max=chain.genesis.gas_limit)


def test_the_document_of_an_open_network_has_no_accounts() -> None:
    assert "accounts" not in genesis_document(GENESIS)


def test_the_hash_commits_to_the_accounts_and_an_empty_list_is_a_closed_network() -> None:
    choices: list[tuple[bytes, ...] | None] = [None, (), (RICH.address,), (POOR.address,)]
    assert len({build_genesis(replace(GENESIS, accounts=accounts)).block.hash for accounts in choices}) == 4
    for accounts in choices:
        genesis = replace(GENESIS, accounts=accounts)
        assert parse_genesis(genesis_document(genesis)) == genesis


@pytest.mark.parametrize("accounts", ["0x", [1], ["0x" + "11" * 20] * 2, ["0x" + VALIDATORS_CONTRACT.hex()], None])
def test_malformed_accounts_field_in_genesis_is_refused(accounts: Any) -> None:
    with pytest.raises(GenesisError, match="genesis field 'accounts'"):
        parse_genesis(genesis_document(GENESIS) | {"accounts": accounts})


@settings(max_examples=25, deadline=None)
@given(st.none() | st.sets(st.sampled_from(KEYS), max_size=4), st.sampled_from(KEYS))
def test_closed_network_accepts_only_listed_accounts_and_members(
    listed: set[SigningKey] | None, key: SigningKey
) -> None:
    accounts = None if listed is None else tuple(sorted(one.address for one in listed))
    chain = Chain(replace(GENESIS, accounts=accounts))
    members_ = {*GENESIS.validators, *GENESIS.gateways}
    may = listed is None or key in listed or key.address in members_
    transaction = chain.sign(key, POOR.address)
    mempool = pool_of(chain)
    if may:
        mempool.add(transaction, state=chain.state())
        assert chain.take([transaction])[0].succeeded
    else:
        with pytest.raises(InvalidTransaction, match=NOT_AUTHORIZED):
            mempool.add(transaction, state=chain.state())
        chain.take([transaction])
        assert [str(error) for _, error in chain.dropped] == [
            f"{NOT_AUTHORIZED}: 0x{key.address.hex()} is not a validator, gateway or trustee, "
            "and is not in the genesis field 'accounts'"
        ]
        assert chain.blocks[-1].transactions == ()


def test_block_with_an_unlisted_sender_is_invalid() -> None:
    """The block is built on an open network with the same accounts, so its only fault is the unlisted sender."""
    closed, open_ = Chain(CLOSED), Chain(GENESIS)
    block = open_.build([open_.sign(NON_MEMBER, POOR.address)]).block
    forged = replace(block, header=replace(block.header, parent_hash=closed.head.hash))
    with pytest.raises(InvalidBlock, match=f"transaction 0: {NOT_AUTHORIZED}"):
        apply_block(
            closed.database, closed.head, forged, genesis=CLOSED, domain=closed.domain, validators=CLOSED.validators
        )


def test_added_gateway_may_send_and_removed_gateway_may_not() -> None:
    chain = Chain(replace(CLOSED, accounts=()))
    mempool = pool_of(chain)
    with pytest.raises(InvalidTransaction, match=NOT_AUTHORIZED):
        mempool.add(chain.sign(NON_MEMBER, POOR.address), state=chain.state())
    for kind, account in ((ProposalKind.ADD_GATEWAY, NON_MEMBER), (ProposalKind.REMOVE_GATEWAY, OTHER_GATEWAY)):
        for key in KEYS[:2]:
            chain.send(key, VALIDATORS_CONTRACT, "propose", kind, account.address, NOBODY)
    assert members.is_gateway(chain.state(), NON_MEMBER.address)
    mempool.add(chain.sign(NON_MEMBER, POOR.address), state=chain.state())
    mempool.add(chain.sign(GATEWAY, POOR.address), state=chain.state())
    with pytest.raises(InvalidTransaction, match=NOT_AUTHORIZED):
        mempool.add(chain.sign(OTHER_GATEWAY, POOR.address), state=chain.state())
