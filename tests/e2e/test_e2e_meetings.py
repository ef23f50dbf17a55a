"""Real elections on a real network, each open and secret. A validator is killed in the middle of each."""

import base64
import csv
import json
import os
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest

from chain.election.definition import read_definition
from chain.election.question import marks_of
from chain.election.signed import sign_ballot
from chain.secret.ballot import derive_credential, read_election
from chain.secret.codes import CODES, public_credential, write_code
from chain.secret.group import point_text
from chain.secret.packed import encrypt_and_pack
from serving.disk.keyfiles import random_scalar
from tests.support.cluster.organiser import COUNTED_S, Organiser, in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(420), pytest.mark.parametrize("kind", ["open", "secret"])]

Answers = list[list[int]]

CLUB = {
    "title": "General meeting",
    "credentials": "codes",
    "revote": True,
    "quorum": "1/3",
    "questions": [
        {"title": "Board", "options": ["Ada", "Bo", "Cy", "Di", "Ed"], "min": 0, "max": 3, "seats": 3},
        {"title": "Raise the fee?", "options": ["Yes", "No"], "blank": True, "majority": "simple"},
        {"title": "Change the statutes?", "options": ["Yes", "No"], "blank": True, "majority": "2/3"},
    ],
}
# Of 41 members, 15 vote. Member 0 first casts REGRETTED, which would break the tie and pass the second motion.
REGRETTED: Answers = [[0, 1, 2], [0], [0]]
BALLOTS: list[Answers] = [[[0, 1, 3], [1], [1]]] * 5 + [[[0, 1, 2], [0], [0]]] * 5 + [[[0, 4], [0], [0]]] * 4
BALLOTS += [[[], [], []]]
CLUB_RESULT = [
    ([14, 10, 5, 5, 4], 0, ["Ada", "Bo"], ["Cy", "Di"], None),
    ([9, 5], 1, [], [], True),
    ([9, 5], 1, [], [], False),
]


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    one = Cluster(tmp_path_factory.mktemp("meetings") / "data")
    one.up()
    until(lambda: "Key 1 is in force" in in_process(one, "trustees", "list"), COUNTED_S, "the trustees have a key")
    yield one
    one.destroy()


@pytest.fixture
def kill(network: Cluster) -> Iterator[Callable[[], object]]:
    """Kills a validator, which is also a trustee. It comes back after the test."""
    if network.height(2) < 0:
        network.verb("start", "validator-2")
    height = network.height(1)
    until(lambda: network.height(2) >= height, COUNTED_S, "validator-2 takes part")
    yield partial(in_process, network, "kill", "validator-2")
    assert network.height(2) < 0, "the scene has killed the validator"


def organiser(network: Cluster) -> Organiser:
    return Organiser(network, secrets.randbelow(1 << 48))


def in_an_hour() -> int:
    return int(time.time()) + 3600


def done(response: httpx.Response, status: int = 200) -> Any:
    assert response.status_code == status, response.text
    return response.json()


def cast(election: Organiser, ballots: Sequence[dict[str, str]]) -> list[Any]:
    """Send the bodies of ballots at once, as voters do."""
    with ThreadPoolExecutor(len(ballots)) as voters:
        return list(voters.map(lambda body: done(election.post(f"{election.path}/ballot", **body)), ballots))


def on_device(shown: dict[str, Any], code: str, answers: Answers) -> dict[str, str]:
    """Make a ballot as a voter's device does. `shown` is the election as the gateway shows it."""
    marks = marks_of(read_definition(shown["definition"].encode()).questions, answers)
    credential = derive_credential(shown["uuid"], code)
    if shown["kinds"] == "secret":
        packed = encrypt_and_pack(read_election(shown["encryption"]), credential, marks, random_scalar)
        return {"encrypted_vote": base64.b64encode(packed).decode()}
    signed = sign_ballot(bytes.fromhex(shown["definition_hash"][2:]), credential, marks, random_scalar)
    return {"signed_vote": base64.b64encode(signed).decode()}


def verdicts(result: dict[str, Any]) -> list[tuple[Any, ...]]:
    return [
        ([option["count"] for option in one["results"]], one["blank_count"], one["winners"], one["tied"], one["passed"])
        for one in result["questions"]
    ]


def test_club_meets_by_http(network: Cluster, kill: Callable[[], object], kind: str) -> None:
    club = organiser(network)
    done(club.post("/api/elections", election_id=club.id, kinds=kind, closes_at=in_an_hour(), **CLUB), 201)
    shown, roll = club.show(), partial(club.post, f"{club.path}/roll")
    *codes, another, late = (write_code(secrets.randbelow(CODES)) for _ in range(42))

    def entry(code: str) -> dict[str, str]:
        return {"credential": point_text(public_credential(shown["uuid"], code))}

    done(roll(add=[entry(code) for code in codes]))
    regretted = on_device(shown, codes[0], REGRETTED)
    cast(club, [regretted])
    kill()
    lost = codes.pop()
    done(roll(revoke=[entry(lost)], add=[entry(another)]))
    assert done(roll(add=[entry(late)], freeze=True))["roll"] == {"voters": 41, "weight": 41, "frozen": True}
    done(club.post(f"{club.path}/ballot", **on_device(shown, lost, REGRETTED)), 422)
    cast(club, [on_device(shown, *one) for one in zip([*codes[:13], another, late], BALLOTS, strict=True)])
    (retry,) = cast(club, [regretted])
    assert (retry["repeated"], retry["superseded"]) == (True, True)
    result = club.final()
    assert verdicts(result) == CLUB_RESULT
    assert (result["total"], result["quorum_met"], result["roll_changes"], result["verified"]) == (15, True, 43, True)
    done(club.post(f"{club.path}/cancel"), 409)


def test_club_meets_by_the_command_line(
    network: Cluster, kill: Callable[[], object], kind: str, tmp_path: Path
) -> None:
    club = organiser(network)
    id_, table, run = str(club.id), str(tmp_path / "table.csv"), partial(in_process, network, "election")

    def slips(name: str, *options: str) -> list[str]:
        run("codes", id_, "--table", table, "--out", str(tmp_path / name), *options)
        return [row["code"] for row in csv.DictReader((tmp_path / name).read_text("utf-8-sig").splitlines())]

    (tmp_path / "club.json").write_text(json.dumps(CLUB | {"election_id": club.id, "kinds": kind}))
    (tmp_path / "members.csv").write_text("".join(f"Member {number}\n" for number in range(1, 41)))
    (tmp_path / "new.csv").write_text("Newcomer\n")
    run("create", "--file", str(tmp_path / "club.json"), "--closes", "1h")
    assert "General meeting" in next(line for line in run("list").splitlines() if line.startswith(id_))
    assert "3. Change the statutes? (choose 1 or leave blank; the first option needs a 2/3" in run("show", id_)
    codes, shown = slips("slips.csv", "--voters", str(tmp_path / "members.csv")), club.show()
    (first,) = cast(club, [on_device(shown, codes[0], REGRETTED)])
    kill()
    assert "voted" in run("codes", id_, "--table", table, "--revoke", "1", code=1)
    voters = codes[:13] + slips("another.csv", "--revoke", "Member 40")
    voters += slips("late.csv", "--voters", str(tmp_path / "new.csv"), "--freeze", "--yes")
    run("extend", id_, "--closes", "2h")
    assert club.show()["closes_at"] >= shown["closes_at"] + 3600
    last, *_ = cast(club, [on_device(shown, *one) for one in zip(voters, BALLOTS, strict=True)])
    missing = run("codes", id_, "--table", table, "--missing").splitlines()
    assert missing[:-1] == ["26 of 41 have not voted", *(f"  slip {n} (Member {n})" for n in range(14, 40))]
    assert not any(code in Path(table).read_text() for code in codes + voters)
    run("close", id_)
    until(lambda: not club.results()["preliminary"], COUNTED_S, "the result is final")
    assert verdicts(json.loads(run("results", id_, "--json"))) == CLUB_RESULT
    sheet = run("results", id_, "--table", table)
    for line in ("remaining seats: Cy, Di", "is passed", "is NOT passed", "weight: met", "✓ the roll equals"):
        assert line in sheet
    assert "refuses" in run("cancel", id_, code=1)
    record = tmp_path / "record"
    record.write_bytes(club.get(f"{club.path}/record").content)
    verify = ("verify", str(record), "--genesis", str(network.data_dir / "genesis.json"), "--json", "--tracker")
    assert verdicts(json.loads(in_process(None, "election", *verify, last["tracker"]))) == CLUB_RESULT
    assert "replaced" in in_process(None, "election", *verify, first["tracker"], code=1)


def test_company_meets(network: Cluster, kill: Callable[[], object], kind: str) -> None:
    """Secret ballots of this size are costly. So only twelve holders cast one, unless PSEPHOS_LONG is set."""
    company = organiser(network)
    weights = [3_000_000 + 100_000 * number for number in range(10)] + [30_000 + number for number in range(289)]
    weights.append(46_000_000 - sum(weights))
    resolution = {"description": "Resolved, that … " * 300, "options": ["For", "Against"], "blank": True}
    questions = [resolution | {"title": f"Resolution {number}", "majority": "3/4"} for number in range(14)]
    rules = {"title": "Annual meeting", "kinds": kind, "roll": True, "quorum": "1/2", "closes_at": in_an_hour()}
    done(company.post("/api/elections", election_id=company.id, questions=questions, **rules), 201)
    holders = [{"voter_id": f"holder-{number}", "weight": weight} for number, weight in enumerate(weights)]
    listed = done(company.post(f"{company.path}/roll", add=holders, freeze=True))
    assert listed["roll"] == {"voters": 300, "weight": 46_000_000, "frozen": True}
    # Ever more of the large holders are against, and one abstains.
    choices = [
        [[] if holder == 9 else [int(holder < number // 2)] for number in range(14)]
        for holder in range(300 if kind == "open" or os.environ.get("PSEPHOS_LONG") else 12)
    ]
    votes = [
        {"election_id": company.id, "voter_id": f"holder-{holder}", "answers": answers}
        for holder, answers in enumerate(choices)
    ]
    done(company.post("/api/votes/submit", **votes[0]))
    assert company.results()["quorum_met"] is False
    kill()
    for at in range(1, len(votes), 25):
        batch = votes[at : at + 25]
        assert done(company.post("/api/votes/batch", votes=batch))["summary"]["confirmed"] == len(batch)
    done(company.post("/api/votes/submit", **votes[0] | {"voter_id": "an outsider"}), 422)
    result, expected = company.final(), list[tuple[Any, ...]]()
    for number in range(14):
        pro, contra = (sum(weights[at] for at, one in enumerate(choices) if one[number] == [side]) for side in (0, 1))
        expected.append(([pro, contra], weights[9], [], [], 4 * pro >= 3 * (pro + contra)))
    assert verdicts(result) == expected
    assert {passed for *_, passed in expected} == {True, False}
    assert (result["total"], result["total_weight"]) == (len(votes), sum(weights[: len(votes)]))
    assert (result["quorum_met"], result["verified"]) == (True, True)


def test_voting_service_notices_no_change(network: Cluster, kill: Callable[[], object], kind: str) -> None:
    """It knows only `options`, `choice` and `encrypted_vote`: opaque bytes, or Belenios' JSON in a secret election."""
    service = organiser(network)
    rules = {"kinds": "secret", "closes_at": in_an_hour()} if kind == "secret" else {}
    done(service.post("/api/elections", election_id=service.id, title="Tree", options=["ash", "elm"], **rules), 201)
    first = done(service.vote(voter_id="ada", choice="elm", transaction_id="one"))
    kill()
    again = done(service.vote(voter_id="ada", choice="elm", transaction_id="one"))
    assert (first["status"], again["status"], again["record_id"]) == ("confirmed", "confirmed", first["record_id"])
    assert done(service.vote(voter_id="ada", choice="ash"), 409)["standing"]["record_id"] == first["record_id"]
    done(service.vote(voter_id="bob", choice=1))
    ballot = "b3BhcXVl"
    if kind == "secret":
        ballot = service.encrypted(done(service.post(f"{service.path}/credential", voter_id="cy"))["credential"], 0)
    done(service.vote(voter_id="cy", encrypted_vote=ballot, transaction_id="three"))
    status = done(service.get(f"/api/votes/transaction-status?election_id={service.id}&transaction_id=three"))
    assert (status["status"], status["ballot_index"]) == ("confirmed", 2)
    result = service.final()
    rows = [(row["option"], row["name"], row["count"], row["percentage"]) for row in result["results"]]
    open_rows, secret_rows = [(0, "ash", 0, 0), (1, "elm", 2, 100)], [(0, "ash", 1, 33.33), (1, "elm", 2, 66.67)]
    assert (rows, result["sealed_count"]) == ((open_rows, 1) if kind == "open" else (secret_rows, 3))
    assert (result["total"], result["verified"]) == (3, True)
