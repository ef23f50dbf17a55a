"""Open elections that rank or score, through HTTP: results, downloads, errors, and the work that they cause."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from chain.secret.codes import write_code
from chain.secret.group import point_text
from gateway.elections import counts
from light.checking.receipt import Receipt, parse
from light.reading.logs import Logs
from psephos.cli import main
from psephos_client import AsyncClient
from tests.support.chain.meeting import Meeting, verify
from tests.support.chain.ranked import kubernetes, needs_real_ballots
from tests.support.gateway.meetings import MEETING, answer, change, create, final_results, results, roll
from tests.support.gateway.network import Caller, Network
from tests.support.readers.outside_checkers import ask_javascript, ask_pages, ask_python

OPTIONS = ["Ada", 'Bo "B", Jr', "=Cy"]
ADA, BO, CY = OPTIONS
QUESTIONS: list[dict[str, Any]] = [
    {"title": "Chair", "options": OPTIONS, "type": "rank", "method": "schulze"},
    {"title": "Statutes?", "options": ["Yes", "No"], "blank": True, "majority": "simple"},
    {"title": "Council", "options": OPTIONS, "type": "rank", "method": "stv", "seats": 2},
    {"title": "Venue", "options": OPTIONS, "type": "score", "method": "star"},
]
FIRST: list[Any] = [{ADA: 1, BO: 7, CY: 7}, ["Yes"], {ADA: 1, CY: 2}, {ADA: 5, BO: 0, CY: 1}]
SECOND = [{BO: 1}, ["No"], {"1": 1}, {BO: 5, CY: 4}]
BLANK = [{}, [], dict.fromkeys(OPTIONS, 0), {ADA: 0}]


async def download(api: Caller, question: int, format_: str) -> list[str]:
    found = await api.get("/api/elections/1/ballots", question=question, format=format_)
    assert found.status_code == 200, found.text
    return found.text.splitlines()


@pytest.mark.parametrize("network", [1, 2], indirect=True)
async def test_what_statutes_ask_needs_version_2(network: Network) -> None:
    debian = {"options": [{"name": "Amend", "ratio": "3/1"}, "No"], "type": "rank", "method": "schulze"}
    asked: dict[str, dict[str, Any]] = {
        "majority_to_win": {"majority_to_win": "simple"},
        "none_of_the_above": {"none_of_the_above": 0},
        "options[0].ratio": debian | {"none_of_the_above": 1},
    }
    async with network.gateway() as (_, api):
        for id_, (field, rule) in enumerate(asked.items(), 1):
            body = MEETING | {"election_id": id_, "questions": [{"title": "Chair", "options": OPTIONS} | rule]}
            made = await api.post("/api/elections", body, Prefer="wait=20")
            if network.node.chain.genesis.rules == 1:
                assert made.status_code == 422
                assert f"questions[0].{field}: " in made.text
                assert "can vote for version 3" in made.text
            else:
                assert f'"{field.rpartition(".")[2]}":' in json.dumps(made.json()["questions"])


@pytest.mark.slow
async def test_weighted_ballots_that_were_replaced_or_sealed_do_not_count(network: Network, tmp_path: Path) -> None:
    async with network.gateway() as (_, api):
        made = await create(api, questions=QUESTIONS, roll=True, revote=True)
        assert (made["questions"][0]["unranked"], made["questions"][3]["max"]) == ("last", 5)
        await roll(api, add={"a": 6, "b": 3, "c": 2, "d": 50})
        for voter, answers in (("a", SECOND), ("b", SECOND), ("c", BLANK)):
            assert (await answer(api, voter, answers, voter)).status_code == 200
        assert (await answer(api, "a", FIRST, "again")).status_code == 200
        decided = await results(api, total=3)
        assert (await answer(api, "d", SECOND, "d")).status_code == 200
        assert (await results(api, total=4))["questions"][0]["winners"] == [BO]
        assert (await api.vote("d", None, encrypted_vote="sealed", wait=20)).status_code == 200
        shown = await final_results(api)
        audit = (await api.post("/api/votes/verify-blockchain?election_id=1", Prefer="wait=20")).json()
        record = (await api.get("/api/elections/1/record")).content
        heading = 'Ada,"Bo ""B"", Jr",\'=Cy,weight'
        assert await download(api, 0, "csv") == [heading, "0,0,0,2", "0,1,0,3", "1,7,7,6"]
        names = ['"Ada"', "\"Bo 'B', Jr\"", '"=Cy"']
        assert await download(api, 0, "blt") == [
            "3 1",
            "3 2 0",
            "6 1 2=3 0",
            "0",
            *names,
            '"Chair (without 1 sealed ballot)"',
        ]
        assert "-without-1-sealed.csv" in (await api.get("/api/elections/1/ballots")).headers["Content-Disposition"]
        assert (await download(api, 2, "blt"))[:3] == ["3 2", "3 2 0", "6 1 3 0"]
        assert (await download(api, 3, "blt"))[1:3] == ["3 2 3 0", "6 1 3 0"]
    for before, sealed in zip(decided["questions"], shown["questions"], strict=True):
        assert (sealed["results"], sealed["winners"], sealed["passed"]) == (before["results"], [], None)
        assert "sealed ballots with a weight of 50" in sealed["note"]
    chair, motion, council, venue = decided["questions"]
    assert (chair["order"], chair["pairs"][ADA][BO], chair["pairs"][BO][ADA]) == ([[ADA], [BO], [CY]], 6, 3)
    assert (chair["blank_count"], chair["invalid_count"], chair["seats"], motion["passed"]) == (2, 0, 1, True)
    assert (council["quota"], council["winners"]) == (4, [ADA, BO])
    assert council["rounds"][1]["transfers"] == {ADA: -2, CY: 1.99998}
    assert (venue["scores"], venue["runoffs"][0]["preferred"]) == ({ADA: 30, BO: 15, CY: 18}, {ADA: 6, CY: 3})
    assert (shown["results"], shown["blank_count"]) == (chair["results"], 2)
    assert (audit["valid"], audit["questions"]) == (True, shown["questions"])
    checked = verify(tmp_path, record)
    assert (checked["exit"], checked["questions"]) == (0, shown["questions"])


async def test_a_code_signs_a_ranking_and_its_receipt_shows_it(network: Network) -> None:
    meeting = Meeting(network.node)
    async with network.gateway() as (_, api):
        await create(api, questions=QUESTIONS, credentials="codes")
        await change(api, "roll", {"add": [{"credential": point_text(meeting.key_of(voter))} for voter in (0, 1)]})
        cast = await change(api, "ballot", {"code": write_code(0), "answers": FIRST, "receipt": True})
        assert cast.json()["receipt"]["record"]["answers"] == [FIRST[0], [0], FIRST[2], {ADA: 5, CY: 1}]
        signed = meeting.ballot(1, [FIRST[0], [0], {}, {}]).content
        assert (await change(api, "ballot", {"signed_vote": base64.b64encode(signed).decode()})).status_code == 200
        assert (await download(api, 0, "csv"))[1:] == ["1,7,7"] * 2


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_outside_checkers_read_the_receipt_of_a_ranking(network: Network, kinds: str, tmp_path: Path) -> None:
    Meeting(network.node).make_key()
    async with network.gateway() as (gateway, api):
        await create(api, questions=QUESTIONS, kinds=kinds)
        tracker = (await answer(api, "ann", FIRST, "t")).json()["tracker"]
        found = await api.get("/api/votes/receipt", election_id=1, transaction_id="t", answers=json.dumps(FIRST))
    sound = json.dumps(found.json(), sort_keys=True)  # the order of names means nothing
    forged = [{**FIRST[0], ADA: 2}, [0], FIRST[2], {ADA: 5, CY: 1}]
    false = json.dumps(found.json() | {"record": found.json()["record"] | {"answers": forged}})
    cases = [(str(tmp_path / name), "0x" + gateway.domain.genesis_hash.hex()) for name in ("sound", "false")]
    (tmp_path / "sound").write_text(sound)
    (tmp_path / "false").write_text(false)
    receipt = parse(sound.encode())
    assert isinstance(receipt, Receipt)
    assert receipt.tracker == tracker
    with pytest.raises(ValueError, match="does not match the ballot"):
        parse(false.encode())
    for verdicts in ({case: ask_python(case) for case in cases}, ask_pages(cases), ask_javascript(cases)):
        assert [(holds, tracker in said) for holds, said in verdicts.values()] == [(True, True), (False, False)], (
            verdicts
        )


async def test_a_secret_ranking_refuses_weights(network: Network) -> None:
    async with network.gateway() as (_, api):
        await create(api, questions=QUESTIONS, kinds="secret", roll=True)
        refused = await roll(api, add={"ann": 1, "bob": 2})
    assert (refused.status_code, "weight" in refused.json()["detail"]) == (422, True), refused.text


async def test_bad_questions_answers_and_downloads_are_refused_with_their_place(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        for fields, words in (
            ({"options": list(map(str, range(31)))}, "questions[0].options: 31 options, expected 1 to 30"),
            ({"method": None}, "questions[0].method: none, expected schulze or stv"),
            ({"method": "meek"}, "questions.0.method"),
            ({"method": "stv", "unranked": "last"}, "questions[0].unranked"),
            ({"majority": "2/3"}, "questions[0].majority"),
        ):
            refused = await api.post("/api/elections", MEETING | {"questions": [QUESTIONS[0] | fields]})
            assert (refused.status_code, words in refused.json()["detail"]) == (422, True), refused.text
        await create(api, questions=QUESTIONS)
        for place, given, words in (
            (0, {ADA: 0, BO: 1}, "answers[0]: each rank must be a whole number from 1 to 255"),
            (0, {ADA: 256}, "answers[0]: each rank"),
            (0, {ADA: 1.5}, "answers.0"),
            (0, {ADA: True}, "answers.0"),
            (0, {ADA: "1"}, "answers.0"),
            (0, {"Zed": 1}, "Each key in answers[0]"),
            (0, {ADA: 1, "0": 2}, "named twice"),
            (0, [ADA], "answers[0]: expected an object"),
            (1, {"Yes": 1}, "question 2: expected a list"),
            (2, {ADA: 1, BO: 1}, "answers[2]: a rank is given twice"),
            (2, {ADA: 1, BO: 3}, "answers[2]: a rank is skipped"),
            (3, {ADA: 6}, "answers[3]: each score must be a whole number from 0 to 5"),
            (3, {ADA: -1}, "answers[3]: each score"),
        ):
            refused = await answer(api, "ann", [*BLANK[:place], given, *BLANK[place + 1 :]])
            assert (refused.status_code, words in refused.json()["detail"]) == (422, True), refused.text
            assert ADA not in refused.text
        assert not gateway.ballots.entries
        await create(api, election_id=2, questions=QUESTIONS[:1])
        assert "send 'answers'" in (await api.vote("ann", 0, election_id=2)).json()["detail"]
        await create(api, election_id=3)
        await create(api, election_id=4, questions=QUESTIONS, kinds="secret")
        for id_, query, status in (
            (1, {"question": 1}, 422),
            (1, {"question": 4}, 422),
            (1, {"format": "xml"}, 422),
            (3, {}, 409),
            (4, {}, 409),
            (5, {}, 404),
        ):
            assert (await api.get(f"/api/elections/{id_}/ballots", **query)).status_code == status


@needs_real_ballots
async def test_a_real_election_in_one_batch_gives_the_official_order(network: Network) -> None:
    real = kubernetes(2022)
    asked = QUESTIONS[0] | {"options": real.names, "seats": real.seats, "unranked": "ignored"}
    votes = [{"election_id": 1, "voter_id": voter, "answers": [one]} for voter, one in enumerate(real.answers)]
    async with network.gateway() as (_, api):
        await create(api, questions=[asked])
        cast = await api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=20")
        assert cast.json()["summary"]["confirmed"] == len(votes)
        (shown,) = (await final_results(api))["questions"]
        heading, *lines = await download(api, 0, "csv")
    assert (shown["order"], shown["winners"]) == ([[name] for name in real.order], real.order[:3])
    assert heading.split(",") == real.names
    assert sorted(lines) == sorted(",".join(str(one.get(name, 0)) for name in real.names) for one in real.answers)


@pytest.mark.slow
async def test_ballots_are_read_and_counted_once_however_many_ask(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    read: list[bytes] = []
    counted: list[object] = []
    records, count, may_read = Logs.records, counts._result, asyncio.Event()

    async def noting_records(*given: Any) -> AsyncIterator[list[bytes]]:
        await may_read.wait()
        async for page in records(*given):
            read.extend(page)
            yield page

    def noting_count(*given: Any) -> object:
        counted.append(given)
        return count(*given)

    monkeypatch.setattr(Logs, "records", noting_records)
    monkeypatch.setattr(counts, "_result", noting_count)
    async with network.gateway() as (_, api):
        await create(api, questions=QUESTIONS)
        await answer(api, "ann", FIRST)
        with monkeypatch.context() as hurry:
            hurry.setattr(counts, "WAIT_S", 0.01)
            assert (await api.get("/api/votes/results", election_id=1)).json()["code"] == "counting"
            may_read.set()
            await results(api, total=1)
            may_read.clear()
            await answer(api, "bob", SECOND)
            assert (await results(api, stale=True))["total"] == 1
            assert (await api.get("/api/elections/1/ballots")).status_code == 503
        may_read.set()
        await asyncio.gather(*(results(api, total=2, stale=False) for _ in range(10)))
        shown = await final_results(api)
        network.kill_all()
        assert (await results(api, stale=True))["questions"] == shown["questions"]
    assert (len(read), len(counted)) == (2, 2)
    async with network.gateway() as (_, api):  # the same gateway, restarted in the outage
        unknown = await results(api, stale=True, preliminary=True)
    assert [one["blank_count"] for one in unknown["questions"]] == [None, 0, None, None]


@pytest.mark.slow
async def test_a_full_cache_forgets_the_oldest_count(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(counts, "KEPT_BYTES_MAX", 120_000)
    async with network.gateway() as (gateway, api):
        for id_ in (1, 2, 3, 4):
            await create(api, election_id=id_, questions=QUESTIONS)
            await api.vote("ann", None, answers=FIRST, election_id=id_, wait=20)
        for id_ in (1, 2, 3, 4, 1):
            shown = await api.get("/api/votes/results", election_id=id_)
            assert shown.json()["questions"][0]["winners"] == [ADA]
        assert list(gateway.counts._kept) == [3, 4, 1]


async def test_a_cancelled_election_has_no_winner(network: Network) -> None:
    async with network.gateway() as (_, api), AsyncClient(api.url) as client:
        await create(api, questions=QUESTIONS[2:])
        await client.submit_answers("ann", 1, [{BO: 1, CY: 2}, {CY: 3}], "ann's", wait=True)
        await client.submit_answers("bob", 1, [{CY: 1}, {}], "bob's", wait=True)
        assert [one["winners"] for one in (await client.get_election_results(1))["questions"]] == [[BO, CY], [CY]]
        await client.cancel_election(1, wait=True)
        shown = await client.get_election_results(1)
    assert [(one["winners"], "rounds" in one) for one in shown["questions"]] == [([], False)] * 2


@pytest.mark.slow
async def test_commands_create_an_election_and_show_its_rounds(
    network: Network, capsys: pytest.CaptureFixture[str]
) -> None:
    async with network.gateway() as (_, api):

        async def election(*words: str) -> str:
            assert await asyncio.to_thread(main, ["election", *words, "--gateway", str(api.url)]) == 0
            return capsys.readouterr().out

        options = "--option=Ada", "--option=Bo", "--option=Cy"
        await election("create", "1", "--title=Council", *options, "--kind=open", "--method=stv", "--seats=2")
        await election("create", "2", "--title=Venue", *options, "--kind=open", "--method=star", "--max=9")
        assert "1. Council (rank, STV; seats: 2)" in await election("show", "1")
        assert "1. Venue (score 0 to 9, STAR; seats: 1)" in await election("show", "2")
        for voter in "abc":
            await answer(api, voter, [{"Ada": 1, "Cy": 2, "Bo": 3}])
        sheet = await election("results", "1")
    assert "Round 2: the surplus of Ada is transferred\n   Round 3: Bo is excluded. Elected: Cy\n" in sheet
    assert "Cy           0.00000  0.99999  0.99999" in sheet
