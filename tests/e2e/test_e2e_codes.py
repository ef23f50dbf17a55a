"""Tests `psephos election codes` on a real network: interrupted, with a dishonest gateway, and with wrong input."""

import csv
import itertools
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text
from psephos.commands.election import codes as votercodes
from psephos.helpers.gatewayclient import GatewayClient
from serving.disk import files
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]


class Secretary(Organiser):
    """Has a new open election with codes, and its files in the current folder."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster, secrets.randbelow(1 << 48))
        self.run("create", "--title", "Which?", "--option", "ash", "--option", "elm", "--kind", "open", "--codes")

    def run(self, action: str, *options: str, code: int = 0) -> str:
        return in_process(self.cluster, "election", action, str(self.id), *options, code=code)

    def codes(self, *options: str, code: int = 0) -> str:
        return self.run("codes", "--table", "table.csv", *options, code=code)

    def credential(self, code: str) -> str:
        return point_text(public_credential(self.show()["uuid"], code))


def rows(name: str) -> list[dict[str, str]]:
    return list(csv.DictReader(Path(name).read_text("utf-8-sig").splitlines()))


@pytest.fixture
def secretary(running: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Secretary:
    monkeypatch.chdir(tmp_path)
    return Secretary(running)


def test_command_that_is_interrupted_after_any_step_is_finished_by_a_repeat(
    secretary: Secretary, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(votercodes, "ENTRIES_PER_CALL_MAX", 2)
    steps_left = [0]

    def mortal(step: Callable[..., Any]) -> Callable[..., Any]:
        def run(*arguments: Any) -> Any:
            result = step(*arguments)
            steps_left[0] -= 1
            if not steps_left[0]:
                raise OSError("killed")
            return result

        return run

    for owner, name in ((files, "sync_folder"), (GatewayClient, "post")):
        monkeypatch.setattr(owner, name, mortal(getattr(owner, name)))
    handed_out = []
    for steps in range(1, 7):  # the codes, the table, two calls, the slips, the table
        options = ("--count", "3", "--out", f"{steps}.csv")
        steps_left[0] = steps
        assert "killed" in secretary.codes(*options, code=1)
        assert Path(f"{steps}.csv").exists() == (steps >= 5)
        if 2 <= steps <= 5:
            assert "did not finish" in secretary.codes("--count", "3", "--out", "other.csv", code=1)
        secretary.codes(*options)
        handed_out += [secretary.credential(row["code"]) for row in rows(f"{steps}.csv")]
    assert [row["credential"] for row in rows("table.csv")] == handed_out
    assert secretary.show()["roll"]["voters"] == len(set(handed_out)) == 18
    assert {path.name for path in Path().iterdir()} == {"table.csv", *(f"{steps}.csv" for steps in range(1, 7))}


def test_no_slips_are_written_while_the_roll_has_a_voter_of_the_gateway(
    secretary: Secretary, monkeypatch: pytest.MonkeyPatch
) -> None:
    outsider, post, calls = secretary.credential(write_code(7)), GatewayClient.post, itertools.count()

    def stuffing(gateway: GatewayClient, path: str, body: dict[str, Any]) -> Any:
        return post(gateway, path, body if next(calls) else {"add": [*body["add"], {"credential": outsider}]})

    monkeypatch.setattr(GatewayClient, "post", stuffing)
    options, said = ("--count", "2", "--out", "slips.csv"), f"somebody else has added the voter {outsider}"
    assert said in secretary.codes(*options, code=1)
    assert not Path("slips.csv").exists()
    assert said in secretary.run("results", "--table", "table.csv", code=1)
    secretary.codes(*options, "--revoke", outsider)
    own = secretary.credential(rows("slips.csv")[1]["code"])
    assert secretary.post(f"{secretary.path}/roll", revoke=[{"credential": own}]).status_code == 200
    assert "slip 2 is not on the roll" in secretary.run("results", "--table", "table.csv", code=1)


def test_the_order_of_the_public_roll_does_not_tell_whose_the_credentials_are(secretary: Secretary) -> None:
    secretary.codes("--count", "12", "--out", "slips.csv")
    listed = secretary.get(f"{secretary.path}/voters").json()["entries"]
    assert [entry["credential"] for entry in listed] == sorted(row["credential"] for row in rows("table.csv"))


def test_voters_of_a_spreadsheet_get_one_slip_each(secretary: Secretary) -> None:
    Path("voters.csv").write_text("\ufeffName;Weight;Mail\r\nZoë, B.;7;z@example.org\r\n=Bo;1;b@example.org\r\n")
    options = ("--voters", "voters.csv", "--site", "https://vote.example/", "--out")
    assert "voters have unequal weights" in secretary.codes(*options, "slips.csv")
    zoe, bo = rows("slips.csv")
    assert (zoe["name"], zoe["weight"], zoe["mail"], bo["name"]) == ("Zoë, B.", "7", "z@example.org", "'=Bo")
    assert zoe["link"] == f"https://vote.example/v/{secretary.id}#{zoe['code']}"
    assert Path("slips.csv").stat().st_mode & 0o777 == 0o600
    assert "2 slips already" in secretary.codes(*options, "slips.csv")
    assert "There is nobody to add" in secretary.codes(*options, "again.csv", code=1)
    Path("more.csv").write_text("Name;Mail\nCy;c@example.org\nDi;C@example.org\nEd;b@example.org\n")
    told = secretary.codes("--voters", "more.csv", "--out", "more-slips.csv")
    for warning in ("line 3: the address 'c@example.org' is in line 2", "slip 2 (=Bo) has the address of 'Ed'"):
        assert told.index(warning) < told.index("holds 3 slips")
    secretary.codes(*(f"--revoke={number}" for number in (3, 4, 5)))
    assert "is taken" in secretary.codes("--count", "1", "--out", "slips.csv", code=1)
    for _ in range(2):
        secretary.codes("--revoke", "Zoë, B.", "--out", "another.csv")
    assert rows("another.csv")[0]["mail"] == rows("table.csv")[5]["mail"] == "z@example.org"
    assert secretary.show()["roll"] == {"voters": 2, "weight": 8, "frozen": False}
    assert "slip 2 (=Bo)\n  slip 6 (Zoë, B.)" in secretary.codes("--missing", "--freeze")
    assert '"missing": [{"slip": 2, "name": "=Bo"' in secretary.codes("--missing", "--json")
    assert "frozen" in secretary.codes("--count", "1", "--out", "late.csv", code=1)
    Path("voters.csv").write_text("Cy,1.5\n")
    assert "the weight of 'Cy' is '1.5'" in secretary.codes(*options, "late.csv", code=1)
    assert not list(Path().glob("late*"))
    assert "is cancelled" in secretary.run("cancel")
    assert "has no result" in secretary.run("results")


def test_no_slips_are_made_for_a_roll_that_cannot_be_shuffled(secretary: Secretary) -> None:
    """The chain would refuse a later call of many, and leave a roll and a table that no repeat can finish."""
    secretary.id += 1
    secretary.run("create", "--title", "Which?", "--option", "ash", "--method", "stv", "--closes", "1h", "--codes")
    Path("voters.csv").write_text("name,weight\nAda,1\nBo,2\n")
    assert "'Bo' has the weight 2" in secretary.codes("--voters", "voters.csv", "--out", "slips.csv", code=1)
    assert "at most 10,000" in secretary.codes("--count", "10001", "--out", "slips.csv", code=1)
    assert [path.name for path in Path().iterdir()] == ["voters.csv"]


def test_a_list_with_late_members_or_a_doubt_changes_nothing(secretary: Secretary) -> None:
    def load(names: list[str], out: str, *more: str, code: int = 0) -> str:
        Path("voters.csv").write_text("\n".join(names))
        return secretary.codes("--voters", "voters.csv", "--out", out, *more, code=code)

    members = [f"Member {number}" for number in range(45)]
    load(members[:30], "slips.csv")
    told = load(members, "late.csv", code=1)
    assert all(words in told for words in ("30 of 45 voters have slips", "only the 15 new voters", "'Member 44'"))
    assert "revoke" not in told
    assert "none of the roll's 30 voters" in load(members[30:], "late.csv", "--table", "other.csv", code=1)
    assert "add --yes" in load(["Ann", "Total"], "late.csv", "--revoke", "1", "--freeze", code=1)
    assert secretary.show()["roll"] == {"voters": 30, "weight": 30, "frozen": False}
    load(["Ann", "Total"], "late.csv", "--freeze", "--yes")


def test_a_command_waits_out_the_gateways_rate_limit(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(votercodes, "ENTRIES_PER_CALL_MAX", 1)
    cluster.environment = ENVIRONMENT | {"PSEPHOS_GATEWAY_RATES": '{"client_per_s": 0.5, "client_burst": 1}'}
    cluster.up()
    assert "holds 3 slips" in Secretary(cluster).codes("--count", "3", "--out", "slips.csv")


def test_options_that_look_like_other_options_numbers_get_a_warning(secretary: Secretary) -> None:
    for names, is_misleading in {"1 2 3 4 5": True, "0 1 2": False, "10 20": False}.items():
        secretary.id += 1
        options = ("--title", "Stars", "--kind", "open", *(f"--option={name}" for name in names.split()))
        for _ in range(2):
            assert ("numbered from 0" in secretary.run("create", *options)) == is_misleading
