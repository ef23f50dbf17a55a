"""The parts that `psephos sim` and `psephos chaos` share: the plan that they play, and the report that they write.

`plan.py` has the plan and every kind of fault, `planfile.py` reads and writes it as TOML, and `plans/` holds those of
docs/LABORATORY.md. A runner fills a `Record` (`record.py`) with its requests (`history.py`) and with the traces of its
slowest heights (`heights.py`). `report.py` judges the record, and `page.py` and `timeline.py` show it.
"""
