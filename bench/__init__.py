"""Our own long benchmarks, and the tables of figures. They are part of the repository, not of the wheel or the image.

`python -m bench NAME` runs `age.py` (a new network against an old one, which `ageing.py` makes), `growth.py` and
`catchup.py` (a validator's storage, filled by `filling.py`), or `ranked.py` (the count of a shuffled election).
The load generator is that of `psephos bench`, in `laboratory/bench/`.
`slow_links.py` runs the loads of `link_loads.py` on slow links, which `toxiproxy.py` makes.
`limits/` holds the processes to the memory and disk that they are shipped with.

`make bench-targets` runs `targets.py`, which repeats the benchmark of each figure that has a target (`targets.md`).
`make bench-peers` runs `peers.py`, which sends the same transactions and reads (`peer_reads.py`) to Psephos and to
anvil (`peers.md`). With `ARGS=--write`, each replaces its table in its page (`tables.py`).
`laboratory.py` measures the figures of docs/guides/laboratory.md, and `releases.py` compares this checkout's
CPU time with that of another release.
"""
