"""The disk of the tests that cut the power. Those that are marked `long` are left out of the short form."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.power.disk import Disk, mounted


@pytest.fixture
def disk(tmp_path: Path, pytestconfig: pytest.Config) -> Iterator[Disk]:
    with mounted(tmp_path / "disk", pytestconfig.getoption("randomly_seed")) as one:
        yield one
