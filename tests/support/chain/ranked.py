"""Questions that rank or score, and the real ballots in ../shared/data/ranked."""

import csv
import json
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.chain.elections import question
from tests.support.chain.meeting import Meeting

REAL = Path(__file__).resolve().parents[4] / "shared" / "data" / "ranked"
needs_real_ballots = pytest.mark.skipif(not REAL.is_dir(), reason="there is no folder ../shared/data/ranked")
NAMES = ("Ada", "Bo", "Cy")
SCHULZE = question(*NAMES, title="Chair", type="rank", method="schulze", unranked="last")
STV = question(*NAMES, title="Council", type="rank", method="stv", seats=2)
STAR = question(*NAMES, title="Venue", type="score", method="star", max=5)


class RealElection(NamedTuple):
    """An election by Schulze's method that ignores options without a rank. `order` is the published one."""

    names: list[str]
    seats: int
    answers: list[dict[str, int]]
    order: list[str]


def kubernetes(year: int) -> RealElection:
    """The election of Kubernetes' steering committee in 2022 or 2024."""
    name = f"kubernetes-{year}.csv"
    lines = list(csv.DictReader((REAL / name).read_text(encoding="utf-8").splitlines()))
    answers = [{option: int(rank) for option, rank in line.items() if rank.isdecimal()} for line in lines]
    official = json.loads((REAL / "results.json").read_text(encoding="utf-8"))[name]
    return RealElection(list(lines[0]), official["seats"], answers, official["order"])


def held_openly() -> Meeting:
    """SCHULZE, STV and STAR. Voter 0 (weight 5) has marked only Ada, and then only Cy; voter 1 (weight 3) only Bo."""
    meeting = Meeting().create("open", (5, 3), questions=(SCHULZE, STV, STAR), credentials="derived", revote=True)
    meeting.vote([{"Ada": 1}] * 3, [{"Bo": 1}] * 3)
    meeting.vote([{"Cy": 1}] * 3)
    return meeting
