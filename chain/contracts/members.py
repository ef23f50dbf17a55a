"""Stores and changes the network's members: the current validators, the next validators and the gateways.

Storage of the Validators contract, in Solidity's layout (the rest is in `proposals`):

    slot 0  address[] validators      the set that decided this height
    slot 1  address[] nextValidators  the set that decides the next height
    slot 2  address[] gateways
    slot 3  mapping(address => Membership) gatewayMembership
    slot 4  uint256 chainId
    slot 5  uint256 blockBytesMax
    slot 6  bool anyoneCreatesElections
    slot 7  mapping(address => Membership) validatorMembership   membership in nextValidators
    slot 8  uint64 changes            the total number of changes to validators, gateways and rules
    slot 9  bool changing             nextValidators differs from validators
    slot 12 bool closed               only members and `accounts` may send transactions
    slot 13 mapping(address => bool) accounts

    struct Membership { bool member; uint64 changed; }

`changed` is the serial number of the last change that added or removed the address. It is 0 at genesis.
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import NamedTuple

from chain.contracts.addresses import VALIDATORS
from chain.contracts.layout import Slots, StorageReader, mapping_slot, read_addresses, write_addresses

_CURRENT, _NEXT, _GATEWAYS, _GATEWAY_MEMBERSHIP, _CHAIN_ID, _BLOCK_BYTES_MAX, _ANYONE_CREATES = range(7)
_VALIDATOR_MEMBERSHIP, _CHANGES, _CHANGING = range(7, 10)
_CLOSED, _ACCOUNTS = 12, 13  # `proposals` uses slots 10 and 11

VALIDATORS_MAX = 100
GATEWAYS_MAX = 64


class Role(IntEnum):
    """The two member sets. The validators vote on changes to both."""

    VALIDATOR = 0
    GATEWAY = 1


_SET = {Role.VALIDATOR: _NEXT, Role.GATEWAY: _GATEWAYS}
_MEMBERSHIP = {Role.VALIDATOR: _VALIDATOR_MEMBERSHIP, Role.GATEWAY: _GATEWAY_MEMBERSHIP}
MEMBERS_MIN = {Role.VALIDATOR: 1, Role.GATEWAY: 0}
MEMBERS_MAX = {Role.VALIDATOR: VALIDATORS_MAX, Role.GATEWAY: GATEWAYS_MAX}


class Membership(NamedTuple):
    """An address's membership in a set. `changed` is the serial number of the last change that added or removed it."""

    member: bool
    changed: int


def initialise(
    state: Slots,
    *,
    validators: tuple[bytes, ...],
    gateways: tuple[bytes, ...],
    chain_id: int,
    block_bytes_max: int,
    anyone_creates_elections: bool,
    accounts: tuple[bytes, ...] | None = None,
) -> None:
    """Write the initial members and settings into the genesis state. `accounts` is None for an open network."""
    write_addresses(state, VALIDATORS, _CURRENT, validators)
    write_addresses(state, VALIDATORS, _NEXT, validators)
    write_addresses(state, VALIDATORS, _GATEWAYS, gateways)
    for validator in validators:
        _set_membership(state, Role.VALIDATOR, validator, Membership(True, 0))
    for gateway in gateways:
        _set_membership(state, Role.GATEWAY, gateway, Membership(True, 0))
    state.set_storage(VALIDATORS, _CHAIN_ID, chain_id)
    state.set_storage(VALIDATORS, _BLOCK_BYTES_MAX, block_bytes_max)
    state.set_storage(VALIDATORS, _ANYONE_CREATES, int(anyone_creates_elections))
    if accounts is not None:
        state.set_storage(VALIDATORS, _CLOSED, 1)
        for account in accounts:
            state.set_storage(VALIDATORS, mapping_slot(int.from_bytes(account, "big"), _ACCOUNTS), 1)


def current_validators(state: Slots) -> tuple[bytes, ...]:
    """The validators that decided this height, in ascending order."""
    return read_addresses(state, VALIDATORS, _CURRENT)


def next_validators(state: Slots) -> tuple[bytes, ...]:
    """The validators that decide the next height, in ascending order."""
    return members(state, Role.VALIDATOR)


def gateways(state: StorageReader) -> tuple[bytes, ...]:
    """The gateways, in ascending order."""
    return members(state, Role.GATEWAY)


def members(state: StorageReader, role: Role) -> tuple[bytes, ...]:
    """The validators or the gateways, in ascending order. The result reflects all changes decided so far."""
    return read_addresses(state, VALIDATORS, _SET[role])


def membership(state: Slots, role: Role, address: bytes) -> Membership:
    """Read the Membership of `address` in this role. The result reflects all changes decided so far."""
    value = state.storage(VALIDATORS, _membership_slot(role, address))
    return Membership(value & 1 == 1, value >> 8)


def is_gateway(state: StorageReader, address: bytes) -> bool:
    """Whether `address` is a gateway.

    Gateways may add anchors. They may also cast ballots in any election that lists no registrars.
    """
    return _is_set(state, _GATEWAY_MEMBERSHIP, address)


def is_validator(state: Slots, address: bytes) -> bool:
    """Whether `address` is a validator of the next height. The result reflects all changes decided so far."""
    return _is_set(state, _VALIDATOR_MEMBERSHIP, address)


def anyone_creates_elections(state: Slots) -> bool:
    """Whether genesis lets every account create elections."""
    return state.storage(VALIDATORS, _ANYONE_CREATES) != 0


def is_closed(state: StorageReader) -> bool:
    """Whether the network is closed, meaning that genesis restricts who may send transactions. This never changes."""
    return state.storage(VALIDATORS, _CLOSED) != 0


def may_send(state: StorageReader, address: bytes) -> bool:
    """Whether `address` may send transactions.

    An open network allows every address. A closed network allows the accounts listed in genesis, the validators and the
    gateways. (`chain.processing.check_sender` also admits trustees.)
    """
    if not is_closed(state):
        return True
    return any(_is_set(state, mapping, address) for mapping in (_ACCOUNTS, *_MEMBERSHIP.values()))


def chain_id(state: Slots) -> int:
    """The chain id from genesis."""
    return state.storage(VALIDATORS, _CHAIN_ID)


def changes(state: Slots) -> int:
    """The total number of changes to the validator set, the gateway set, and the rules or their pending upgrade."""
    return state.storage(VALIDATORS, _CHANGES)


def count_change(state: Slots) -> int:
    """Add one to `changes`, and return the result: the serial number of the change that is being made."""
    number = changes(state) + 1
    state.set_storage(VALIDATORS, _CHANGES, number)
    return number


def is_changing(state: StorageReader) -> bool:
    """Whether other validators were chosen, which the next block activates."""
    return bool(state.storage(VALIDATORS, _CHANGING))


def begin_block(state: Slots) -> None:
    """Activate the validators that were chosen for this height."""
    if is_changing(state):
        write_addresses(state, VALIDATORS, _CURRENT, next_validators(state))
        state.set_storage(VALIDATORS, _CHANGING, 0)


def override_validators(state: Slots, validators: Sequence[bytes]) -> None:
    """Replace the elected validators with those named in an operator override. Call this instead of `begin_block`."""
    chosen = tuple(sorted(validators))
    elected = next_validators(state)
    _replace(state, Role.VALIDATOR, set(elected) - set(chosen), set(chosen) - set(elected), chosen)
    begin_block(state)


def change_members(state: Slots, role: Role, removed: Sequence[bytes], added: Sequence[bytes]) -> None:
    """Remove and add members of `role` as a single change. The caller has checked that the change is allowed."""
    gone = set(removed)
    chosen = tuple(sorted([each for each in members(state, role) if each not in gone] + list(added)))
    _replace(state, role, gone, set(added), chosen)


def _replace(state: Slots, role: Role, removed: set[bytes], added: set[bytes], chosen: tuple[bytes, ...]) -> None:
    number = count_change(state)
    for address in sorted(removed):
        _set_membership(state, role, address, Membership(False, number))
    for address in sorted(added):
        _set_membership(state, role, address, Membership(True, number))
    write_addresses(state, VALIDATORS, _SET[role], chosen)
    if role is Role.VALIDATOR:
        state.set_storage(VALIDATORS, _CHANGING, 1)


def _is_set(state: StorageReader, mapping: int, address: bytes) -> bool:
    """Whether `address` is listed in `mapping`, which is either `accounts` or a Membership mapping."""
    return state.storage(VALIDATORS, mapping_slot(int.from_bytes(address, "big"), mapping)) & 1 == 1


def _membership_slot(role: Role, address: bytes) -> int:
    return mapping_slot(int.from_bytes(address, "big"), _MEMBERSHIP[role])


def _set_membership(state: Slots, role: Role, address: bytes, value: Membership) -> None:
    state.set_storage(VALIDATORS, _membership_slot(role, address), int(value.member) | value.changed << 8)
