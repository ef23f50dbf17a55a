"""`psephos bench`: measures a network of real processes under load, and checks the results afterwards.

A record counts once it is final on all validators. Requests are built and signed before the clock starts, so that the
load generator takes little of the CPU that it measures.

    async with fresh_network() as bed:
        work = await workload_of(bed, "votes", "batch", count=200_000, clients=48)
        run = await measure(bed, work, pace)

Begin with `measure` in `run.py`. `testbed.py` supplies the network; `votes.py`, `anchors.py` and `transactions.py`
build the workloads; `generator.py` sends them, `follower.py` watches them become final, and `report.py` shows the
figures. `catchup.py` and `growth.py` measure a validator's storage instead of a rate. `age.py` compares a new
network with an old one, which `ageing.py` makes.

The tables in the repository's folder `bench/` are written by the code in that folder, which is not installed.
"""
