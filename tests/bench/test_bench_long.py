"""`psephos bench age` runs from its first step to its last, on a small history."""

import json
import subprocess
import sys

import pytest

from bench.age import NEW_BLOCKS, NEW_ELECTIONS, ROWS


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_an_old_network_has_every_figure() -> None:
    words = ["bench", "age", "--blocks", "2000", "--elections", "60", "--evm", "--json"]
    done = subprocess.run([sys.executable, "-m", "psephos", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    new, old = (json.loads(done.stdout)["median"][age] for age in ("new", "old"))
    assert new.keys() == old.keys() == {row.name for row in ROWS}
    assert (old["elections"], old["closed"]) == (NEW_ELECTIONS + 60, 3)
    assert old["blocks"] >= new["blocks"] + 2_000 >= NEW_BLOCKS + 2_000
    assert old["idle_gb_a_year"] <= 0.5  # these two figures are counts, and do not depend on the machine
    assert old["blocks_a_sync"] >= 50
