"""`python -m bench limits`: loads that try to exhaust a process's memory or disk, or to shut out voters.

`command.py` lists the rows and prints the table. `trial.py` measures and judges one row. The other modules hold the
rows' loads.
"""
