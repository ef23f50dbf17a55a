"""Selects the workload of a benchmark by its kind: votes, transactions or anchors."""

from laboratory.bench import anchors, transactions, votes
from laboratory.bench.run import Workload
from laboratory.bench.testbed import Testbed

# The default numbers of connections and records, by kind and mode.
SIZES = {
    ("votes", "single"): (2_048, 60_000),
    ("votes", "batch"): (48, 200_000),
    ("secret votes", "single"): (64, 1_000),
    ("secret votes", "batch"): (12, 10_000),
    ("transactions", "single"): (64, 20_000),
    ("transactions", "batch"): (64, 40_000),
    ("anchors", "single"): (128, 15_000),
}


async def workload_of(
    bed: Testbed, kind: str, mode: str, *, count: int, clients: int, batch: int | None = None, form: str | None = None
) -> Workload:
    """Build a workload of one of the kinds and modes in SIZES. Raises CommandError.

    `form` is one of `secretvotes.FORMS`, for secret votes.
    """
    if kind == "anchors":
        return await anchors.workload(bed, count=count)
    if kind == "transactions":
        return await transactions.workload(bed, mode=mode, count=count, clients=clients, batch=batch)
    form = form or ("packed" if mode == "batch" else "choice") if kind == "secret votes" else None
    return await votes.workload(bed, form=form, mode=mode, count=count, batch=batch)
