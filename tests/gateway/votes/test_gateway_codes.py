"""Voters' codes, in open and secret elections: each casts its ballot without an API key, and permits nothing else."""

import asyncio
import base64
import time
from hashlib import sha256
from pathlib import Path
from typing import Any

import httpx
import pytest

from chain.election.definition import TIME_MAX
from chain.election.signed import sign_ballot
from chain.secret.codes import write_code
from chain.secret.group import point_text
from chain.secret.packed import packed_text
from gateway.config import RatesConfig
from gateway.messages.texts import ENGLISH, known_texts
from light.checking.receipt import Receipt, parse
from light.checking.receipt_check import verify_receipt
from psephos.cli import main
from tests.support.chain.meeting import NO, YES, Meeting
from tests.support.gateway.meetings import MEETING, change, create, results
from tests.support.gateway.network import Caller, Network, key_for

ELECTION = {"election_id": 1, "title": "Board", "options": ["Ada", "Grace"]}


def listed(meeting: Meeting, *voters: int) -> list[dict[str, str]]:
    return [{"credential": point_text(meeting.key_of(voter))} for voter in voters]


async def cast(api: Caller, **body: object) -> httpx.Response:
    return await change(api, "ballot", body)


def made(meeting: Meeting, content: bytes) -> dict[str, Any]:
    """The body for a ballot that the voter's device has made."""
    return {"encrypted_vote" if meeting.stored.is_secret else "signed_vote": base64.b64encode(content).decode()}


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_a_code_casts_one_ballot_without_an_api_key(network: Network, kinds: str) -> None:
    (key, entry), meeting = key_for("admin"), Meeting(network.node)
    admin, code = {"Authorization": f"Bearer {key}", "Prefer": "wait=20"}, write_code(0)
    meeting.make_key()
    async with network.gateway(api_keys=(entry,)) as (gateway, api):
        await api.post("/api/elections", MEETING | {"kinds": kinds, "credentials": "codes"}, **admin)
        assert (await change(api, "roll", {"add": listed(meeting, 0, 1)})).status_code == 401
        assert (await api.post("/api/elections/1/roll", {"add": listed(meeting, 0, 1)}, **admin)).status_code == 200
        first = await cast(api, code=code.lower().replace("-", " "), answers=YES, transaction_id="t", receipt=True)
        assert first.status_code == 200, first.text
        receipt = parse(first.json()["receipt"])
        assert isinstance(receipt, Receipt)
        verify_receipt(receipt, gateway.domain)
        assert first.json()["receipt"]["record"]["tracker"] == first.json()["tracker"]
        for wrong in (write_code(2), code[:-1], "é" * 22, ""):
            assert (await cast(api, code=wrong, answers=YES)).json()["code"] == "unknown-code"
        by_id = await api.post("/api/votes/submit", {"voter_id": "ann", "election_id": 1, "answers": YES}, **admin)
        assert (by_id.status_code, "by their codes" in by_id.text) == (422, True)
    async with network.gateway("two") as (_, api):
        again = (await cast(api, code=code, answers=YES, transaction_id="t")).json()
        assert (again["repeated"], again["tracker"]) == (True, first.json()["tracker"])
        other = await cast(api, code=code, answers=NO)
        assert (other.status_code, other.json()["code"]) == (409, "already-cast")
        assert other.json()["standing"]["ballot_index"] == 0
        assert (await api.get("/api/elections/1")).json()["codes_issued"] == 2
        assert (await change(api, "credential", {"voter_id": "ann"})).json()["code"] == "has-codes"


async def test_open_answers_by_code_are_known_again_without_a_transaction_id(network: Network) -> None:
    async with network.gateway() as (_, api):
        await create(api, credentials="codes")
        await change(api, "roll", {"add": listed(Meeting(network.node), 0)})
        cast_thrice = [await cast(api, code=write_code(0), answers=one) for one in (YES, YES, NO)]
        assert [one.status_code for one in cast_thrice] == [200, 200, 409]
        query = {"election_id": 1, "transaction_id": cast_thrice[0].json()["transaction_id"]}
        hidden, right, wrong = [await api.get("/api/votes/receipt", answers=one, **query) for one in (None, YES, NO)]
        assert (hidden.json()["record"], right.json()["record"]["tracker"]) == (None, cast_thrice[0].json()["tracker"])
        assert wrong.status_code == 409
    for name in ("gateway", "another"):
        async with network.gateway(name) as (_, api):
            changed = await cast(api, code=write_code(0), answers=NO, transaction_id=query["transaction_id"])
            assert (changed.status_code, changed.json()["code"]) == (409, "already-cast")


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_ballot_from_the_voters_device_can_be_replaced_but_not_replayed(network: Network, kinds: str) -> None:
    meeting = Meeting(network.node)
    meeting.make_key()
    async with network.gateway() as (_, api):
        await create(api, kinds=kinds, credentials="codes", revote=True)
        await change(api, "roll", {"add": listed(meeting, 0, 1)})
        await change(api, "roll", {"add": listed(meeting, 2), "revoke": listed(meeting, 1)})
        old, new, lost = (meeting.ballot(*one).content for one in ((0, YES), (0, NO), (1, YES)))
        form = meeting.paper.form
        digest = sha256(old if form is None else packed_text(form, old).encode()).digest()
        assert (await cast(api, **made(meeting, old))).json()["tracker"] + "=" == base64.b64encode(digest).decode()
        assert "repeated" not in (await cast(api, **made(meeting, new))).json()
        for name in (None, "an eavesdropper's id"):
            replay = (await cast(api, **made(meeting, old), transaction_id=name)).json()
            assert (replay["status"], replay["repeated"], replay["superseded"]) == ("confirmed", True, True)
        assert "superseded" not in (await cast(api, **made(meeting, new))).json()
        assert (await cast(api, **made(meeting, lost))).json()["code"] == "unlisted-code"
        shown = await results(api)
        assert (shown["total"], shown["results"][2]["count"]) == (1, 1 if form is None else None)


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_forged_ballots_are_refused_and_leave_the_voters_rate_limit_alone(network: Network, kinds: str) -> None:
    meeting = Meeting(network.node)
    meeting.make_key()
    async with network.gateway(rates=RatesConfig(voter_per_minute=0.001, voter_burst=1)) as (gateway, api):
        await create(api, kinds=kinds, credentials="codes")
        await change(api, "roll", {"add": listed(meeting, 0)})
        good = meeting.ballot(0).content
        forged = [good[:-32] + meeting.ballot(0).content[-32:], good[:-1], b"x"]
        for hash_, marks in ((bytes(32), b"\1\0\0\1\0\0"), (meeting.paper.hash, b"\1\1\1\1\0\0")):
            forged.append(sign_ballot(hash_, meeting.secret_of(0), marks, meeting.draw))
        for content in forged:
            assert (await cast(api, **made(meeting, content))).json()["code"] == "invalid-ballot"
        assert not gateway.ballots.entries
        assert [(await cast(api, **made(meeting, good))).status_code for _ in range(2)] == [200, 429]


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_copies_of_a_ballot_do_not_keep_its_voter_from_voting_again(network: Network, kinds: str) -> None:
    meeting = Meeting(network.node)
    meeting.make_key()
    async with network.gateway(rates=RatesConfig(voter_per_minute=0.001, voter_burst=2)) as (_, api):
        await create(api, kinds=kinds, credentials="codes", revote=True)
        await change(api, "roll", {"add": listed(meeting, 0)})
        first, second, third = (meeting.ballot(0).content for _ in range(3))
        form, copy = meeting.paper.form, made(meeting, first)
        bodies = [copy, copy if form is None else {"encrypted_vote": packed_text(form, first)}, copy]
        bodies += [made(meeting, second), made(meeting, third)]
        assert [(await cast(api, **body)).status_code for body in bodies] == [200, 200, 429, 200, 429]


@pytest.mark.slow
async def test_the_default_rate_counts_no_copies(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.elections.voter_limits.PER_MINUTE", 2)
    meeting = Meeting(network.node).create("open", (1,), revote=True)
    old = [meeting.ballot(0) for _ in range(3)]
    meeting.cast(*old)  # as if through another gateway
    async with network.gateway() as (gateway, api):
        for ballot in old:
            assert (await cast(api, **made(meeting, ballot.content))).status_code == 200
        own = [await cast(api, code=write_code(0), answers=NO, transaction_id=name) for name in "abca"]
        assert [one.status_code for one in own] == [200, 200, 429, 200]
        for entry in gateway.ballots.all_of(1, meeting.key_of(0)):
            assert (await cast(api, **made(meeting, entry.record.content))).status_code == 200
        for entry in gateway.ballots.all_of(1, meeting.key_of(0)):
            entry.received_at_ms -= 61_000
        body = {"code": write_code(0), "answers": NO, "transaction_id": "c"}
        assert (await change(api, "ballot", body, wait=0)).status_code == 202


@pytest.mark.slow
@pytest.mark.parametrize("network", [1], indirect=True)
async def test_the_last_times_that_the_chain_stores_crash_no_reader(
    network: Network, capsys: pytest.CaptureFixture[str]
) -> None:
    Meeting(network.node).create("open", (1,), opens_at=TIME_MAX - 1, closes_at=TIME_MAX, delivery_grace_s=2**32 - 1)
    async with network.gateway() as (_, api):
        assert "opens at +010680-07-14T" in (await cast(api, code=write_code(0), answers=NO)).json()["detail"]
        for words in (["list"], ["show", "1"], ["results", "1"]):
            assert await asyncio.to_thread(main, ["election", *words, "--gateway", api.url]) == 0
    assert "10680" in capsys.readouterr().out


async def test_copies_under_new_ids_take_no_room(network: Network) -> None:
    meeting = Meeting(network.node).create("open", (1,), revote=True)
    bodies = [made(meeting, meeting.ballot(0).content) for _ in range(2)] * 3
    async with network.gateway() as (gateway, api):
        sent = [await cast(api, **body, code=write_code(0), transaction_id=f"t{at}") for at, body in enumerate(bodies)]
        assert [one.status_code for one in sent] == [200] * 6
        assert [bool(one.json().get("superseded")) for one in sent[2:]] == [True, False] * 2
        assert len(gateway.ballots.all_of(1, meeting.key_of(0))) == 2


async def test_a_copied_ballot_takes_up_no_transaction_id(network: Network) -> None:
    meeting = Meeting(network.node)
    async with network.gateway() as (_, api):
        await create(api, credentials="codes", revote=True)
        await change(api, "roll", {"add": listed(meeting, 0, 1)})
        old, new = (made(meeting, meeting.ballot(0).content) for _ in range(2))
        for body in (old, new, new | {"transaction_id": "own"}, old | {"transaction_id": "another's"}):
            assert (await cast(api, **body)).status_code == 200
        for voter, name in enumerate(("own", "another's")):
            taken = await cast(api, code=write_code(voter), answers=NO, transaction_id=name)
            assert (taken.status_code, "repeated" in taken.json()) == (200, False)
        assert [one["count"] for one in (await results(api))["results"]] == [0, 0, 2]


async def test_an_invented_code_creates_no_election_and_opens_none_without_codes(network: Network) -> None:
    Meeting(network.node).make_key()
    async with network.gateway() as (_, api):
        refused = await cast(api, code=write_code(0), choice=0)
        assert (refused.status_code, refused.json()["code"]) == (404, "unknown-election")
        assert (await api.get("/api/elections")).json()["total"] == 0
        for id_, kinds in ((1, "open"), (2, "secret")):
            await create(api, election_id=id_, kinds=kinds)
            refused = await api.post(f"/api/elections/{id_}/ballot", {"code": write_code(0), "answers": YES})
            assert (refused.status_code, "no codes" in refused.text) == (422, True)


@pytest.mark.slow
async def test_credential_is_only_for_a_listed_voter_of_an_open_election(network: Network) -> None:
    Meeting(network.node).make_key()
    async with network.gateway() as (gateway, api):
        await create(api, kinds="secret", roll=True)
        await change(api, "roll", {"add": [{"voter_id": "ann"}]})
        ann, bob = [(await change(api, "credential", {"voter_id": voter})).json() for voter in ("ann", "bob")]
        assert (ann["credential"], bob["code"]) == (gateway.elections.key(1).voter_code("ann"), "not-on-roll")
    async with network.gateway("other", secret=bytes(32)) as (_, api):
        assert (await change(api, "credential", {"voter_id": "ann"})).json()["code"] == "key-mismatch"
        await change(api, "close")
    async with network.gateway() as (_, api):
        await results(api, state="closed")
        assert (await change(api, "credential", {"voter_id": "ann"})).json()["code"] == "election-not-open"


async def test_voters_texts_are_the_same_at_every_gateway(network: Network) -> None:
    texts = {"lang": "ar", "counted": "تم احتساب صوتك"}
    texts |= dict.fromkeys(("resend", "resend_not", "resend_other", "resend_unknown", "not_resent"), "of release 2.2")
    wanted = ELECTION | {"texts": texts}
    async with network.gateway("one") as (_, api):
        made = [await api.post("/api/elections", wanted, Prefer="wait=20") for _ in range(2)]
        assert [one.status_code for one in made] == [201, 200]
        assert (await api.post("/api/elections", ELECTION, Prefer="wait=20")).status_code == 409
        for wrong, words in (
            ({"conted": "x"}, "expected lang, "),
            ({"lang": "German"}, "BCP 47"),
            ({"cast": "x" * 301}, "1 to 300 characters"),
            (dict.fromkeys(ENGLISH, "語" * 150) | {"lang": "ja"}, "at most 12288 bytes"),
        ):
            refused = await api.post("/api/elections", wanted | {"election_id": 2, "texts": wrong})
            assert (refused.status_code, words in refused.json()["detail"]) == (422, True), refused.text
    for name in ("one", "two"):
        async with network.gateway(name) as (_, api):
            assert (await api.get("/api/elections/1")).json()["texts"] == texts


async def test_texts_file_is_accepted_whole_or_refused_with_the_reason(
    network: Network, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "texts.json"
    async with network.gateway() as (_, api):
        command = ["election", "create", "1", "--title", "t", "--option", "a", "--option", "b", "--kind", "open"]
        command += ["--texts", str(file), "--gateway", str(api.url)]
        for written, words in (
            (b'{"lang": "de", "lang": "fr"}', "the same name twice"),
            (rb'{"cast": "\ud800"}', "not JSON"),
            (b'\xef\xbb\xbf{"lang": "de"}', ""),  # with the byte order mark that Windows editors add
        ):
            file.write_bytes(written)
            code = await asyncio.to_thread(main, command)
            assert (code, words in capsys.readouterr().err) == (1 if words else 0, True), written
        assert (await api.get("/api/elections/1")).json()["texts"] == {"lang": "de"}


async def test_secret_election_with_different_rules_is_a_conflict(network: Network) -> None:
    wanted = ELECTION | {"kinds": "secret", "closes_at": int(time.time()) + 3_600, "ballots_min": 6}
    async with network.gateway() as (_, api):
        made = [await api.post("/api/elections", wanted, Prefer="wait=20") for _ in range(2)]
        assert [one.status_code for one in made] == [201, 200], made[0].text
        for other in ({"max": 2}, {"min": 0}, {"blank": True}, {"ballots_min": 7}, {"credentials": "codes"}):
            refused = await api.post("/api/elections", wanted | other)
            assert (refused.status_code, refused.json()["standing"]["max"]) == (409, 1), other


def test_malformed_texts_on_the_chain_are_ignored() -> None:
    assert known_texts([("later", "x"), ("counted", "Ja")]) == {"counted": "Ja"}
    for texts in ([], [("lang", "<b>")], [("cast", "x" * 301)]):
        assert known_texts(texts) == {}


@pytest.mark.slow
async def test_a_gateway_that_restarts_in_an_outage_still_tells_voters_from_others(network: Network) -> None:
    async with network.gateway() as (_, api), network.gateway("two") as (_, other):
        await create(api, credentials="codes")
        await change(api, "roll", {"add": listed(Meeting(network.node), 0)})
        await results(other, roll={"voters": 1, "weight": 1, "frozen": False})  # it has never read the roll's entries
    network.kill_all()
    for name, expected in (("gateway", [503, 202]), ("two", [503, 503])):
        async with network.gateway(name) as (gateway, api):
            responses = [await change(api, "ballot", {"code": write_code(n), "answers": YES}, wait=0) for n in (1, 0)]
            assert [one.status_code for one in responses] == expected
            assert gateway.elections.pending_ballots(1) == expected.count(202)
