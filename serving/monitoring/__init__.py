"""Tells the operator how a process is doing.

`metrics` serves figures to Prometheus, and `histogram` records them cheaply. `conditions` is the form in which a
process reports a problem. Three kinds of problem are common to several processes: `forks` names and remembers forks,
`warnings` says when a link or a disk is slow, and `fallbacks` warns of a library that cannot run.

Begin with `conditions`.
"""
