"""`psephos bench`: measures a network of real processes under load, and checks the results afterwards.

A record counts once it is final on all validators. Requests are built and signed before the clock starts, so that the
load generator takes little of the CPU that it measures.

    async with fresh_network() as bed:
        work = await workload_of(bed, "votes", "batch", count=200_000, clients=48)
        run = await measure(bed, work, pace)

Begin with `measure` in `run.py`. `testbed.py` supplies the network; `votes.py`, `anchors.py` and `transactions.py`
build the workloads; `generator.py` sends them, `follower.py` watches them become final, and `report.py` shows the
figures, which `figures.py` computes and `chart.py` draws. `workloads.py` chooses a workload by name, `secretvotes.py`
encrypts ballots, `wire.py` speaks HTTP cheaply, and `machine.py` reads what a process uses. `impatient.py` has
callers who give up, and `overload.py` watches a gateway under their load. `reads.py` measures reads.

The repository's folder `bench/` has our own long benchmarks, and the tables of figures. It is not installed.
"""
