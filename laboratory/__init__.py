"""The laboratory: plays a plan of faults on a simulated or a real network, and measures a real one.

`sim/` simulates a network, `chaos/` disturbs a real one, and `bench/` measures one. In the first two, `injector.py` is
where a fault is injected. They share the files of this folder:

- `plan.py` has the plan and every kind of fault. `planfile.py` reads and writes it as TOML, and `plans/` holds those
  of docs/reference/plans.md.
- `record.py` is all that a runner saw. `history.py` has its requests, and the rules that compare them with the disks.
  `heights.py` keeps the traces of its slowest heights.
- `report.py` judges the record. `page.py`, `timeline.py` and `page.css` show it, and `folder.py` writes the files.
- `workers.py` spreads work over all cores.
"""
