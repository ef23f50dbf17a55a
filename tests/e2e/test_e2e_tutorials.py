"""The tutorials can be pasted in any order into one terminal, and print what they show."""

import json
import re
import time
from pathlib import Path

import pytest

from tests.e2e.tutorials import TUTORIALS, Step, Terminal, is_as_shown, steps_of
from tests.support.cluster.processes import Cluster, until

WITHIN_S = 60


def follow(terminal: Terminal, step: Step) -> None:
    """Paste a step. Like a reader, repeat a request while its record is not final, but never a command of ours."""
    deadline_s = time.monotonic() + (0 if re.search(r"psephos [a-z]+ ", step.commands) else WITHIN_S)
    while not is_as_shown(step.shown, printed := terminal.paste(step.commands)):
        assert time.monotonic() < deadline_s, f"{step.commands}\nprinted:\n{printed}\nbut the page shows:\n{step.shown}"


@pytest.mark.e2e
@pytest.mark.parametrize("order", [TUTORIALS, TUTORIALS[::-1]], ids=["forwards", "backwards"])
def test_all_tutorials_run_on_one_network(cluster: Cluster, order: list[Path]) -> None:
    cluster.up()
    terminal = Terminal(cluster)
    for tutorial in order:
        until(lambda: cluster.http.get(f"{cluster.gateway_url}/ready").json()["level"] == 1, WITHIN_S, "level 1")
        for step in steps_of(tutorial):
            if "pip install" not in step.commands:
                follow(terminal, step)


@pytest.mark.parametrize("tutorial", TUTORIALS, ids=lambda path: path.stem)
def test_a_tutorial_shows_each_output_and_ends_with_one_link(tutorial: Path) -> None:
    text = tutorial.read_text()
    assert text.count("```") == 4 * len(steps_of(tutorial)), "each block of commands is followed by its output"
    assert re.fullmatch(r"\*\*Next:\*\* \[[^]]+\]\([^)]+\)", text.splitlines()[-1])
    assert set(tutorial.parent.glob("*.md")) == set(TUTORIALS)


def test_only_hashes_addresses_heights_and_times_may_differ() -> None:
    shown = '"hash": "0x70fd3e6b…", "block_number": 12, "count": 2, after 3.0 s.\n…\nconfirmed\n'
    printed = f'"hash": "0x{"ab" * 32}", "block_number": 7, "count": 2, after 11.5 s.\nmore\nconfirmed\n'
    assert is_as_shown(shown, printed)
    assert not is_as_shown(shown, printed.replace('"count": 2', '"count": 3'))
    assert not is_as_shown(shown, printed.replace("confirmed", "pending"))


@pytest.mark.parametrize("seals", [1, 2, 3])
def test_a_certificate_may_have_more_seals_than_a_quorum_but_not_fewer(seals: int) -> None:
    steps = [step for tutorial in TUTORIALS for step in steps_of(tutorial)]
    (shown,) = (step.shown for step in steps if "poa_getCertificate" in step.commands)
    seal = {"validator": "0x" + "ab" * 20, "signature": "0x" + "cd" * 65}
    certificate = {"height": "0x11", "round": "0x0", "blockHash": "0x" + "ef" * 32, "seals": [seal] * seals}
    assert is_as_shown(shown, json.dumps(certificate, indent=2)) == (seals >= 2)

    (shown,) = (step.shown for step in steps if "2 of its 3" in step.shown)
    assert is_as_shown(shown, shown.replace("2 of its 3", f"{seals} of its 3")) == (seals >= 2)
