"""Writes the tables of figures in this folder. It is part of the repository, not of the wheel or the image.

`make bench-targets` runs `targets.py`, which repeats `psephos bench` for each figure that has a target (`targets.md`).
`make bench-peers` runs `peers.py`, which sends the same transactions to Psephos and to anvil (`peers.md`). With
`ARGS=--write`, each replaces its table in its page. The measuring itself is in `laboratory/bench/`.
"""
