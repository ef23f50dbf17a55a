"""A validator never names a commit height below a COMMIT that it may have signed."""

import pytest

from chain.finality import MessageKind, Statement
from node.consensus.guard import GuardState, Prepared, replay
from node.rpc.api import Api
from node.rpc.jsonrpc import METHOD_NOT_FOUND, RpcError
from node.rpc.limits import Limits
from node.runtime.commit_height import highest_commit_height
from tests.support.node.engines import Signers
from tests.support.node.lone_node import LoneNode

SIGNERS = Signers(4)
ME = SIGNERS.validators[0]
BLOCK = SIGNERS.block(0)


def test_a_prepared_block_counts_in_later_rounds_and_after_a_restart() -> None:
    guard = GuardState(SIGNERS.domain, ME)
    assert highest_commit_height(0, guard) == 0
    guard.note_signed([Statement(MessageKind.PREPARE, 8, 0, BLOCK.hash)])
    assert highest_commit_height(7, guard) == 7
    guard.note_signed([Statement(MessageKind.COMMIT, 8, 0, BLOCK.hash)], Prepared(0, BLOCK, SIGNERS.prepares(0, BLOCK)))
    assert highest_commit_height(7, guard) == 8
    guard.note_signed([Statement(MessageKind.ROUND_CHANGE, 8, 1, BLOCK.hash, 0)])
    guard, _ = replay(guard.snapshot_records(), SIGNERS.domain, ME)
    assert [highest_commit_height(stored, guard) for stored in (2, 7, 8, 20)] == [8, 8, 8, 20]
    guard.note_signed([Statement(MessageKind.PREPARE, 9, 0, BLOCK.hash)])
    assert highest_commit_height(2, guard) == 8, "the chain is from a backup"


def test_a_guard_that_was_lost_covers_all_that_it_may_have_forgotten() -> None:
    assert highest_commit_height(7, None) is None
    guard = GuardState(SIGNERS.domain, ME)
    guard.note_lost()
    assert highest_commit_height(7, guard) is None
    guard.note_floor(9)
    assert highest_commit_height(7, guard) == 9
    guard.note_resumption()
    assert highest_commit_height(7, guard) is None
    guard.note_floor(7, None, floor_round=3)
    assert highest_commit_height(7, guard) == 8


def test_a_refusal_does_not_look_like_an_older_release(monkeypatch: pytest.MonkeyPatch) -> None:
    node = LoneNode()
    monkeypatch.setattr(node, "commit_height", lambda: None)
    with pytest.raises(RpcError, match="no sign guard") as refusal:
        Api(node, Limits(), {}).methods["poa_getCommitHeight"].handler()
    assert refusal.value.code != METHOD_NOT_FOUND
