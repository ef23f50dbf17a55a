"""Real elections through HTTP: several questions, rolls with weights, results, and whom an election belongs to."""

import asyncio
import base64
from hashlib import sha256
from typing import Any

import pytest

from chain.contracts.elections import storage
from chain.election.definition import DEFINITION_BYTES_MAX, DESCRIPTION_BYTES_MAX
from chain.election.question import marks_of
from chain.secret.ballot import derive_credential
from chain.secret.packed import encrypt_and_pack, packed_text
from gateway.config import ElectionsConfig
from gateway.messages.requests import ElectionBody
from gateway.votes import casting
from light.checking.records import create_call
from tests.support.chain.meeting import Meeting
from tests.support.gateway.meetings import MEETING, answer, change, create, final_results, results, roll
from tests.support.gateway.network import Network, key_for, until
from tests.support.node.lone_node import BOB, GATEWAY_KEY, VALIDATOR_KEYS

SHORT = {"election_id": 1, "title": "Lunch", "options": ["soup", "bread"]}


def counts(shown: dict[str, Any]) -> list[list[int]]:
    return [[one["count"] for one in question["results"]] for question in shown["questions"]]


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_weighted_meeting_has_winners_a_tie_a_motion_and_a_quorum(network: Network, kinds: str) -> None:
    trustees = Meeting(network.node)
    trustees.make_key()
    async with network.gateway() as (_, api):
        made = await create(api, kinds=kinds, roll=True, quorum="1/2")
        assert (made["delivery_grace_s"], made["roll"]) == (3600, {"voters": 0, "weight": 0, "frozen": False})
        assert made["questions"][0]["options"][1] == {"name": "Bo", "description": "Treasurer"}
        listed = await roll(api, add={"a": 4, "b": 2, "c": 2, "d": 1, "e": 1, "absent": 10})
        assert "voters have unequal weights" in listed.json()["warning"]
        for voter, *answers in (("a", ["Ada"], ["Yes"]), ("b", [0, "Bo"], [1]), ("c", ["Cy"], []), ("d", [], [])):
            assert (await answer(api, voter, answers)).status_code == 200
        early = await results(api)
        assert (early["quorum_met"], early["questions"][1]["passed"]) == (False, None if kinds == "secret" else False)
        assert (await answer(api, "e", [[], []])).status_code == 200
        assert (await answer(api, "stranger", [[], []])).json()["code"] == "not-on-roll"
        shown = await final_results(api, trustees)
        audit = (await api.post("/api/votes/verify-blockchain?election_id=1", Prefer="wait=20")).json()
    board, motion = shown["questions"]
    assert (shown["total"], shown["total_weight"], shown["quorum_met"], shown["roll_changes"]) == (5, 10, True, 6)
    assert counts(shown) == [[6, 2, 2], [4, 2]]
    assert (board["winners"], board["tied"], board["passed"]) == (["Ada"], ["Bo", "Cy"], None)
    assert (motion["passed"], motion["blank_count"], motion["results"][0]["percentage"]) == (True, 4, 66.67)
    assert (shown["results"], shown["verified"], audit["valid"]) == (board["results"], True, True)


@pytest.mark.parametrize("heavy", [1, 35])
async def test_organiser_is_warned_of_any_unequal_weights(network: Network, heavy: int) -> None:
    """If one of five voters with 35 votes takes part, the result 2 : 38 shows that voter's choice."""
    async with network.gateway() as (_, api):
        await create(api, roll=True)
        assert "warning" not in (await roll(api, add={f"light-{at}": 1 for at in range(10)})).json()
        listed = await roll(api, add={f"heavy-{at}": heavy for at in range(5)})
    assert ("the result alone can reveal" in listed.json().get("warning", "")) == (heavy > 1)


async def test_short_form_keeps_the_meaning_of_the_first_fields(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await api.post("/api/elections", SHORT | {"blank": True, "max": 2}, Prefer="wait=20")
        both = await api.vote("ann", None, choices=["soup", 1], wait=20)
        await api.vote("bob", None, choices=[], wait=20)
        await api.vote("cy", None, encrypted_vote="sealed", wait=20)
        shown = await results(api)
        named = gateway.elections.key(1).nullifier("ann") + bytes.fromhex(both.json()["record_id"][2:])
    assert both.json()["tracker"] + "=" == base64.b64encode(sha256(named + b"\0\1\1").digest()).decode()
    assert (shown["total"], shown["open_count"], shown["sealed_count"], shown["blank_count"]) == (3, 2, 1, 1)
    assert (shown["results"][0]["percentage"], shown["questions"][0]["results"][0]["percentage"]) == (50, 100)


async def test_bad_definitions_and_answers_are_refused_with_their_place(network: Network) -> None:
    many = {"title": "q", "options": list(map(str, range(128))), "blank": True}
    async with network.gateway() as (gateway, api):
        for fields, words in (
            ({"quorum": "1/3"}, "quorum: '1/3', expected none"),
            ({"roll": True, "quorum": "4/3"}, "at most 1"),
            ({"options": ["a"]}, "either 'options' or 'questions'"),
            ({"max": 2}, "in each question"),
            ({"credentials": "codes", "roll": False}, "roll: false"),
            ({"questions": [many, many]}, "258 marks"),
            ({"questions": [many | {"max": 2}, {"title": "q", "options": ["a"], "seats": 2}]}, "questions[1].seats"),
            ({"questions": [{"title": "q", "options": ["a", {"name": "a "}]}]}, "duplicate"),
            ({"questions": [{"title": "q", "options": [{"nme": "a"}]}]}, "questions.0.options.0.name"),
        ):
            refused = await api.post("/api/elections", MEETING | fields)
            assert (refused.status_code, words in refused.json()["detail"]) == (422, True), refused.text
        await create(api)
        for given, words in (
            ({"choice": 0}, "2 questions"),
            ({"choices": [0]}, "2 questions"),
            ({"answers": [[0]]}, "1 lists, expected 2"),
            ({"answers": [[0, 1, 2], []]}, "question 1: 3 options"),
            ({"answers": [[0, "Ada"], []]}, "different"),
            ({"answers": [[], ["Maybe"]]}, "answers[1]"),
            ({"signed_vote": "AA=="}, "no codes"),
        ):
            refused = await api.post("/api/votes/submit", {"election_id": 1, "voter_id": "ann"} | given)
            assert (refused.status_code, words in refused.json()["detail"]) == (422, True), refused.text
            assert "Maybe" not in refused.text
        assert not gateway.ballots.entries
        assert (await roll(api, add={"ann": 1})).json()["code"] == "no-roll"


async def test_rules_of_the_roll(network: Network) -> None:
    async with network.gateway() as (_, api):
        await create(api, roll=True)
        first = await roll(api, add={"ann": 1, "bob": 1, "cy": 1})
        assert "warning" not in first.json()
        assert (await answer(api, "ann", [[0], []])).status_code == 200
        assert (await roll(api, revoke=["bob"])).json()["roll"] == {"voters": 2, "weight": 2, "frozen": False}
        assert "revoked" in (await answer(api, "bob", [[0], []])).json()["detail"]
        for entries, status, field in (
            ({"add": {"new": 1}, "revoke": ["cy", "ann"]}, 409, "revoke.1"),
            ({"add": {"new": 1, "bob": 1}}, 409, "add.1"),
            ({"add": {"cy": 2}}, 409, "add.0"),
            ({"revoke": ["nobody"]}, 422, "revoke.0"),
            ({"add": {"new": 10**10}}, 422, None),
        ):
            refused = await roll(api, **entries)
            assert (refused.status_code, refused.json().get("field")) == (status, field), refused.text
        by_code = await change(api, "roll", {"add": [{"credential": "00" * 32}]})
        assert (by_code.status_code, "expected 'voter_id'" in by_code.text) == (422, True)
        assert (await roll(api, add={str(n): 1 for n in range(1000)}, revoke=["cy"])).status_code == 422
        frozen = await roll(api, add={str(n): 1 for n in range(1000)}, freeze=True)
        assert frozen.json()["roll"] == {"voters": 1002, "weight": 1002, "frozen": True}
        assert (await roll(api, add={"late": 1})).status_code == 409
        await final_results(api)
        repeat = await roll(api, add={"ann": 1, "bob": 1, "cy": 1})
        assert (repeat.status_code, repeat.json()["roll"]) == (200, frozen.json()["roll"])


async def test_the_scope_vote_changes_no_roll(network: Network) -> None:
    key, entry = key_for("vote", "read")
    async with network.gateway(api_keys=(entry,)) as (_, api):
        refused = await api.post("/api/elections/1/roll", {"freeze": True}, Authorization=f"Bearer {key}")
        assert (refused.status_code, refused.json()["code"]) == (403, "scope-missing")


async def test_voter_added_at_one_gateway_votes_at_another_at_once(network: Network) -> None:
    async with network.gateway("one") as (_, api), network.gateway("two", key=BOB) as (other, other_api):
        await create(api, roll=True, registrars=["0x" + one.hex() for one in (_.address, other.address)])
        for voter in ("ann", "bob"):
            assert (await answer(other_api, voter, [[0], []])).status_code == 422
            await roll(api, add={voter: 1})
            assert (await answer(other_api, voter, [[0], []])).status_code == 200


async def test_pending_ballot_of_a_revoked_voter_is_rejected(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await create(api, roll=True)
        await roll(api, add={"ann": 1, "bob": 1})
        network.mining = False
        assert (await change(api, "roll", {"revoke": [{"voter_id": "ann"}]}, wait=0)).status_code == 202
        await until(lambda: len(network.node.mempool), "the revocation is on its way")
        assert [(await answer(api, one, [[0], []], one, wait=0)).status_code for one in ("ann", "bob")] == [202, 202]
        network.mining = True
        await until(lambda: not gateway.outbox.pending_count, "all is decided")
        status = (await api.get("/api/votes/transaction-status", election_id=1, transaction_id="ann")).json()
        assert (status["status"], "revoked" in status["reason"]) == ("rejected", True)
        assert (await results(api))["total"] == 1


async def test_votes_do_not_queue_for_a_roll_that_no_validator_serves(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(casting, "ROLL_S", 0.05)
    async with network.gateway() as (_, api):
        await create(api, roll=True)
        await roll(api, add={"ann": 1, "bob": 1})
    async with network.gateway() as (gateway, api):
        reads, released, read = [], asyncio.Event(), gateway.chain.voters

        async def hanging(*arguments: Any) -> Any:
            reads.append(arguments)
            await released.wait()
            return await read(*arguments)

        monkeypatch.setattr(gateway.chain, "voters", hanging)
        cast = [(await answer(api, voter, [[0], []])).status_code for voter in ("ann", "stranger", "bob")]
        assert (cast, len(reads)) == ([200, 422, 200], 1)
        released.set()
        await until(lambda: gateway.chain.known_voters(1), "the roll is read after all")


@pytest.mark.parametrize("network", [1], indirect=True)
async def test_election_that_a_validator_made_first_is_no_repeat(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        same = create_call(1, gateway.elections.definition_of(ElectionBody.read(SHORT)))
        assert network.node.include(network.node.sign(VALIDATOR_KEYS[0], same.to, same.data)).receipts[0].succeeded
        refused = await api.post("/api/elections", SHORT, Prefer="wait=20")
        assert (refused.status_code, refused.json()["code"]) == (409, "election-exists")


async def test_only_registrars_change_an_election(network: Network) -> None:
    async with network.gateway() as (_, api):
        await create(api, roll=True, registrars=["0x" + BOB.address.hex()])
        calls = {"close": None, "cancel": None, "roll": {"freeze": True}, "extend": {"closes_at": MEETING["closes_at"]}}
        for name, body in calls.items():
            assert (await change(api, name, body)).json()["code"] == "not-registrar"


@pytest.mark.usefixtures("blind_acceptance")
async def test_choice_taken_for_an_unknown_election_gets_its_marks_later(network: Network) -> None:
    async with network.gateway("first") as (_, api):
        await api.post("/api/elections", SHORT | {"blank": True}, Prefer="wait=20")
    network.kill_all()
    async with network.gateway(elections=ElectionsConfig()) as (_, api):
        taken = [(await api.vote(voter, choice, wait=0)).json() for voter, choice in (("ann", 1), ("bob", 2))]
        assert [(one["status"], one["tracker"]) for one in taken] == [("pending", None)] * 2
        assert (await answer(api, "cy", [[0]])).status_code == 503
    network.revive_all()
    async with network.gateway(elections=ElectionsConfig()) as (gateway, api):
        await until(lambda: not gateway.outbox.pending_count, "both are decided")
        again = (await api.vote("ann", "bread")).json()
        assert (again["status"], again["record_id"], len(again["tracker"])) == ("confirmed", taken[0]["record_id"], 43)
        assert counts(await results(api)) == [[0, 1]]


async def test_a_gateway_clears_the_mark_that_calls_its_account_a_client(network: Network) -> None:
    def is_marked() -> bool:
        return storage.is_client(network.node.chain.state(), GATEWAY_KEY.address)

    network.node.include(network.node.call_contract(GATEWAY_KEY, "Elections", "markClient", True))
    assert is_marked()
    async with network.gateway():
        await until(lambda: not is_marked(), "the mark is gone")


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["open", "secret"])
async def test_election_at_every_limit_at_once_is_counted(network: Network, kinds: str) -> None:
    sizes = [128, *[4] * 29, 6, 6]
    questions: list[dict[str, Any]] = [
        {"title": "q", "options": list(map("o{}".format, range(size))), "min": 0, "max": size} for size in sizes
    ]
    for question in questions[:12]:
        question["description"] = "é" * (DESCRIPTION_BYTES_MAX // 2)
    fields = {"questions": questions, "kinds": kinds, "roll": True, "revote": True, "description": "d" * 8192}
    trustees, everything = Meeting(network.node), [list(range(size)) for size in sizes]
    trustees.make_key()
    async with network.gateway() as (gateway, api):
        await create(api, election_id=2, **fields)
        spare = DEFINITION_BYTES_MAX - len((await api.get("/api/elections/2")).json()["definition"].encode())
        questions[12]["description"], questions[13]["description"] = "x" * (spare // 2), "x" * (spare - spare // 2)
        await create(api, **fields)
        assert trustees.stored.definition_bytes == DEFINITION_BYTES_MAX
        await roll(api, add={"whale": 10**10 - 4, "a": 1, "b": 1, "c": 1, "d": 1})
        votes = [{"voter_id": voter, "answers": everything} for voter in "abcd"]
        votes += [{"voter_id": "whale", "answers": everything}, {"voter_id": "whale", "answers": [[0]] * 32}]
        if (form := trustees.paper.form) is not None:  # the largest body: a ballot in Belenios' JSON
            secret = derive_credential(form.uuid, gateway.elections.key(1).voter_code("a"))
            marks = marks_of(form.questions, everything)
            packed = await asyncio.to_thread(encrypt_and_pack, form, secret, marks, trustees.draw)
            votes[0] = {"voter_id": "a", "encrypted_vote": packed_text(form, packed)}
        batch = [vote | {"election_id": 1, "transaction_id": n} for n, vote in enumerate(votes)]
        cast = (await api.post("/api/votes/batch", {"votes": batch}, Prefer="wait=0")).json()
        assert cast["summary"]["pending"] + cast["summary"]["confirmed"] == 6, cast
        expected = [[10**10] + [4] * (size - 1) for size in sizes]
        await until(lambda: not gateway.outbox.pending_count, "the ballots are final", 120)
        shown = await final_results(api, trustees, [count for row in expected for count in row])
    assert (counts(shown), shown["total"], shown["total_weight"], shown["verified"]) == (expected, 5, 10**10, True)


async def test_cancelled_election_keeps_its_counts_and_names_no_winner(network: Network) -> None:
    async with network.gateway() as (_, api):
        assert (await api.post("/api/elections", MEETING, Prefer="wait=20")).json()["status"] == "confirmed"
        assert (await answer(api, "ann", [["Ada", 2], ["Yes"]])).json()["status"] == "confirmed"
        verdicts = [(one["winners"], one["passed"]) for one in (await results(api))["questions"]]
        assert verdicts == [(["Ada", "Cy"], None), ([], True)]
        assert (await api.post("/api/elections/1/cancel", Prefer="wait=20")).status_code == 200
        tally = await results(api)
        assert counts(tally) == [[1, 0, 1], [1, 0]]
        assert [(one["winners"], one["tied"], one["passed"]) for one in tally["questions"]] == [([], [], None)] * 2


async def test_same_election_of_another_kind_is_no_repeat(network: Network) -> None:
    async with network.gateway() as (_, api):
        assert (await api.post("/api/elections", MEETING, Prefer="wait=20")).status_code == 201
        assert (await api.post("/api/elections", MEETING | {"kinds": "secret"})).status_code == 409
