"""The VoterCodes contract. It counts the voter codes of non-secret elections, and stores texts to show to voters.

The codes themselves are derived from the election's key, so they are not stored. Storage, in Solidity's layout:

    slot 0  mapping(uint256 => uint256) issued      by election
    slot 1  mapping(uint256 => string) texts        by election
"""

from dataclasses import replace

from chain.contracts import ballots, elections, secret_elections
from chain.contracts.addresses import VOTER_CODES
from chain.contracts.context import Call
from chain.contracts.contract import Abi, NativeContract
from chain.contracts.elections import KIND_SECRET, ElectionState
from chain.contracts.layout import StorageReader, mapping_slot, read_string, write_string

CODES_MAX = 1 << 24
TEXTS_BYTES_MAX = 12 << 10
_ISSUE_GAS = 60_000
_VIEW_GAS = 5_000
_ISSUED_SLOT, _TEXTS_SLOT = 0, 1

ABI = Abi("VoterCodes", VOTER_CODES)


def issued(state: StorageReader, election: int) -> int:
    """The number of voter codes issued for an election. Gateways refuse voter ids in an election that has codes."""
    return state.storage(VOTER_CODES, mapping_slot(election, _ISSUED_SLOT))


def texts(state: StorageReader, election: int) -> str:
    """The texts that an election shows to its voters, as set at its creation. Empty if it has none."""
    return read_string(state, VOTER_CODES, mapping_slot(election, _TEXTS_SLOT))


def _create(call: Call, texts: str, creation: bytes) -> None:
    """Create an election and store its texts for voters.

    `creation` is the calldata of a call to `Elections.create` or `SecretElections.create`.
    """
    makers = {one.abi.functions["create"].id: one for one in (ballots.CONTRACT, secret_elections.CONTRACT)}
    maker = makers.get(creation[:4])
    if maker is None:
        raise ABI.revert("UnknownFunction", creation[:4].ljust(4, b"\0"))
    if (size := len(texts.encode())) > TEXTS_BYTES_MAX:
        raise ABI.revert("InvalidCalldata", f"the texts for voters have {size} bytes; the limit is {TEXTS_BYTES_MAX}")
    call.charge(elections.CREATE_WORD_GAS * (size // 32))
    inner = replace(call, data=creation)
    maker.call(inner)
    call.gas_used = inner.gas_used
    write_string(call.block.state, VOTER_CODES, mapping_slot(int.from_bytes(creation[4:36], "big"), _TEXTS_SLOT), texts)


def _issue(call: Call, id_: int, first: int, count: int) -> None:
    """Issue `count` codes, numbered from `first`. Reverts unless `first` is the next unused number."""
    state = call.block.state
    election = elections.require_election(state, id_)
    if not elections.may_cast(state, election, call.sender):
        raise ABI.revert("NotRegistrar", call.sender)
    if election.kinds >> KIND_SECRET & 1:
        raise ABI.revert("NotNow", id_, "a secret election gets its codes through SecretElections.addCredentials")
    if election.state_at(call.block.timestamp) not in (ElectionState.SCHEDULED, ElectionState.OPEN):
        raise ABI.revert("NotNow", id_, "the election no longer accepts ballots")
    before = issued(state, id_)
    if first != before:
        raise ABI.revert("CodesTaken", id_, before)
    if not before and elections.ballot_count(state, id_):
        raise ABI.revert("NotNow", id_, "some voters have voted without codes, and could vote again with a code")
    if not count or before + count > CODES_MAX:
        raise ABI.revert("NotNow", id_, f"cannot issue {count} more codes; expected 1 to {CODES_MAX - before}")
    state.set_storage(VOTER_CODES, mapping_slot(id_, _ISSUED_SLOT), before + count)
    ABI.emit(call, "CodesIssued", id_, first, count)


CONTRACT = NativeContract(
    ABI,
    {
        "create": ABI.bind("create", 0, _create),
        "issue": ABI.bind("issue", _ISSUE_GAS, _issue),
        "issued": ABI.bind_getter("issued", _VIEW_GAS, issued),
    },
)
