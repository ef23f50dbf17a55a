"""Says up to which height a validator may have helped to make a block final. `light.following.barrier` asks that."""

from node.consensus.guard import GuardState


def highest_commit_height(stored_height: int, guard: GuardState | None) -> int | None:
    """A height above which this validator has signed no COMMIT; None if its guard cannot tell, or if it has none.

    Usually that is the height of its newest stored block, plus one once it has prepared the next block: a COMMIT is
    signed only for a block that the guard holds as prepared. The guard keeps that block through all later rounds.

    The guard may be far ahead of a chain that was restored from a backup. A guard that was lost knows nothing up to its
    floor, nor about the height at which an operator has resumed it.
    """
    if guard is None or guard.needs_floor:
        return None
    may_have_committed = guard.prepared is not None or guard.was_resumed_at(guard.height)
    return max(stored_height, guard.floor, guard.height if may_have_committed else guard.height - 1)
