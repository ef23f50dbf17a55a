"""The views of the Elections contract, and the table of all its functions."""

from collections.abc import Callable
from itertools import islice

from chain.contracts.addresses import ELECTIONS
from chain.contracts.context import BLOCK_BYTE_GAS, Call
from chain.contracts.contract import NativeContract
from chain.contracts.elections import ballots, board, counting, lifecycle, records, roll, storage
from chain.contracts.elections.records import Ballot
from chain.contracts.elections.storage import ABI, Election, Flag, require_election
from chain.election.state import ElectionState

PAGE_MAX = 1024
PAGE_BYTES_MAX = 4 * 1024 * 1024
# The maximum amount of block data to read for one page. Reading a ballot loads its whole block.
PAGE_READ_BYTES_MAX = 8 * 1024 * 1024
ROLL_PAGE_MAX = 16_384
_VIEW_GAS = 5_000
_ITEM_GAS = 2_000
_NO_BALLOT = Ballot(0, bytes(32), bytes(32), 0, 0, b"", 0)

Results = tuple[object, ...]


def _election(call: Call, id_: int) -> Results:
    """For an unknown id, all results are zeros, and the state is UNKNOWN."""
    one = storage.read_election(call.block.state, id_)
    if one is None:
        return int(ElectionState.UNKNOWN), 0, 0, 0, 0, 0, bytes(20), bytes(32)
    schedule = one.opens_at, one.closes_at, one.delivery_grace_s
    now = one.state_at(call.block.timestamp)
    return int(now), int(one.flags), len(one.shape), *schedule, one.creator, one.definition_hash


def _definition(call: Call, id_: int) -> Results:
    election = require_election(call.block.state, id_)
    call.charge(BLOCK_BYTE_GAS * election.definition_bytes)
    return (call.block.state.record(storage.document_key(election)) or b"",)


def _text(call: Call, id_: int) -> Results:
    election = require_election(call.block.state, id_)
    call.charge(storage.PAPER_BYTE_GAS * election.definition_bytes)
    return (storage.read_paper(call.block.state, election).text,)


def _row(call: Call, election: Election, question: int) -> tuple[list[int], int]:
    """The weight of each option of a question, and the blank weight. Zeros until a secret election is counted."""
    shape = list(election.questions())
    if question >= len(shape):
        raise ABI.revert("UnknownQuestion", question, len(shape))
    (options, blank), first = shape[question], sum(map(sum, shape[:question]))
    slots = storage.count_slots(election)[first : first + blank + options]
    row = [call.block.state.storage(ELECTIONS, slot) for slot in slots]
    return row[blank:], row[0] if blank else 0


def _tally(call: Call, id_: int) -> Results:
    """The first question's counts. A ballot that nobody can read, sealed or not yet counted, is in `sealedCount`."""
    election = require_election(call.block.state, id_)
    turnout = storage.read_turnout(call.block.state, election)
    return _row(call, election, 0)[0], turnout.sealed_voters if election.has_counts else turnout.voters, turnout.voters


def _question_tally(call: Call, id_: int, question: int) -> Results:
    election = require_election(call.block.state, id_)
    turnout = storage.read_turnout(call.block.state, election)
    is_final = election.has_counts and election.state_at(call.block.timestamp) is ElectionState.CLOSED
    return *_row(call, election, question), turnout.voters, turnout.weight, is_final


def _roll(call: Call, id_: int) -> Results:
    election = require_election(call.block.state, id_)
    return *storage.read_roll(call.block.state, election), Flag.FROZEN in election.flags


def _roll_entries(call: Call, id_: int, first: int, count: int) -> Results:
    call.charge(_ITEM_GAS * (count := min(count, ROLL_PAGE_MAX)) // 16)
    return (roll.entries_from(call.block.state, require_election(call.block.state, id_), first, count),)


def _weight_of(call: Call, id_: int, key: bytes) -> Results:
    state, election = call.block.state, require_election(call.block.state, id_)
    if Flag.ROLL not in election.flags:
        return (1,)
    return (roll.weight_of(state, election, storage.read_roll(state, election).entries, key),)


def _ballot_by_nullifier(call: Call, id_: int, nullifier: bytes) -> Results:
    ballot = records.ballot_by_nullifier(call.block.state, require_election(call.block.state, id_), nullifier)
    return ballot is not None, ballot or _NO_BALLOT


def _ballot_by_record_id(call: Call, id_: int, record_id: bytes) -> Results:
    ballot = records.ballot_by_record_id(call.block.state, require_election(call.block.state, id_), record_id)
    return ballot is not None, ballot or _NO_BALLOT


def _ballots(call: Call, id_: int, first: int, count: int) -> Results:
    """Return a page of ballots. The PAGE_* limits cap its size, but always allow at least one ballot.

    A page may be shorter than `count`, so callers continue after its last ballot.
    """
    state, election = call.block.state, require_election(call.block.state, id_)
    page: list[Ballot] = []
    bytes_count = 0
    for index in range(first, min(storage.read_log(state, id_)[0], first + min(count, PAGE_MAX))):
        call.charge(_ITEM_GAS)
        ballot = records.ballot_at(state, election, index)
        bytes_count += len(ballot.content)
        if page and bytes_count > PAGE_BYTES_MAX:
            break
        page.append(ballot)
        if state.block_bytes_read > PAGE_READ_BYTES_MAX:
            break
    return (page,)


def _log(call: Call, id_: int) -> Results:
    return storage.read_log(call.block.state, require_election(call.block.state, id_).id)


def _decryptions(call: Call, id_: int) -> Results:
    election = require_election(call.block.state, id_)
    call.charge(BLOCK_BYTE_GAS * 96 * election.marks_count * election.decrypted.bit_count())
    parts = counting.read_decryptions(call.block.state, election)
    return list(parts), list(parts.values())


def _board(call: Call, id_: int) -> Results:
    election = require_election(call.block.state, id_)
    state = board.read_board(call.block.state, election)
    return board.completed(call.block.state, election), state.hash, state.attested or bytes(32)


def _chunk(call: Call, id_: int, trustee: int, step: int, index: int) -> Results:
    state, election = call.block.state, require_election(call.block.state, id_)
    call.charge(BLOCK_BYTE_GAS * board.CHUNK_BYTES)
    return (board.read_chunk(state, election, board.read_upload(state, election, trustee, step), index),)


def _election_count(call: Call) -> Results:
    return (call.block.state.storage(ELECTIONS, storage.IDS_SLOT),)


def _election_ids(call: Call, first: int, count: int) -> Results:
    return (list(islice(storage.election_ids(call.block.state, first), min(count, PAGE_MAX))),)


_VIEWS: dict[str, Callable[..., Results]] = {
    "election": _election,
    "definition": _definition,
    "text": _text,
    "tally": _tally,
    "questionTally": _question_tally,
    "roll": _roll,
    "rollEntries": _roll_entries,
    "weightOf": _weight_of,
    "ballotByNullifier": _ballot_by_nullifier,
    "ballotByRecordId": _ballot_by_record_id,
    "ballots": _ballots,
    "log": _log,
    "decryptions": _decryptions,
    "board": _board,
    "chunk": _chunk,
    "electionCount": _election_count,
    "electionIds": _election_ids,
}

CONTRACT = NativeContract(
    ABI,
    {
        "create": lifecycle.create,
        "extend": ABI.bind("extend", lifecycle.CHANGE_GAS, lifecycle.extend),
        "close": ABI.bind("close", lifecycle.CHANGE_GAS, lifecycle.close),
        "closeAt": lifecycle.close_at,
        "cancel": ABI.bind("cancel", lifecycle.CHANGE_GAS, lifecycle.cancel),
        "delivered": ABI.bind("delivered", lifecycle.CHANGE_GAS, lifecycle.delivered),
        "countDown": lifecycle.count_down,
        "markClient": ABI.bind("markClient", lifecycle.CHANGE_GAS, lifecycle.mark_client),
        "changeRoll": roll.change_roll,
        "cast": ballots.cast,
        "castBatch": ballots.cast_batch,
        "decrypt": ABI.bind("decrypt", counting.COUNT_GAS, counting.decrypt),
        "count": ABI.bind("count", counting.COUNT_GAS, counting.count),
        "upload": board.upload,
        "attest": ABI.bind("attest", board.ATTEST_GAS, board.attest),
        "isClient": ABI.bind_getter("isClient", _VIEW_GAS, storage.is_client),
        **{name: ABI.bind(name, _VIEW_GAS, view) for name, view in _VIEWS.items()},
    },
    lifecycle.initialise,
)
