"""The clock that goes on during sleep is the one that each system's manual names."""

import runpy
import time

import pytest

from serving.process import clock


@pytest.mark.parametrize(("platform", "name"), [("linux", "CLOCK_BOOTTIME"), ("darwin", "CLOCK_MONOTONIC_RAW")])
def test_each_system_has_its_own_clock(monkeypatch: pytest.MonkeyPatch, platform: str, name: str) -> None:
    with monkeypatch.context() as patch:
        patch.delattr(time, "CLOCK_BOOTTIME", raising=False)  # as on macOS
        patch.setattr(time, name, 1234, raising=False)
        patch.setattr("sys.platform", platform)
        patch.setattr(time, "clock_gettime", float)
        assert runpy.run_path(clock.__file__)["since_boot_s"]() == 1234
