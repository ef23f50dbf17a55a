"""A caller's value of the wrong type never becomes a valid ballot, and numpy's values mean what they show."""

import json
from collections import UserString
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from psephos_client import AsyncClient, calls
from tests.support.gateway.scripted_gateways import World, ok
from tests.support.gateway.two_gateways import two_sites
from tests.support.harness.fake_time import on_fake_time

Name = Enum("Name", {"ADA": "Ada"}, type=str)


class Series(np.ndarray[Any, Any]):
    """Like a series of pandas: an array whose items have labels."""

    def keys(self) -> list[str]:
        return ["Ada", "Bo"]


WRONG: list[Any] = [
    *({"Ada": False, "Bo": True}, {"Ada": 0, "Bo": 1}.values(), np.array([0, 1]).view(Series)),
    *(b"1", b"", bytearray(b"\1"), memoryview(b"\1"), np.bytes_(b"1"), UserString("10")),
    *(True, np.True_, 1.0, np.float32(1), Decimal(1), None),
    *([False, True], np.array([False, True]), [(), 0], [b"1"], iter(())),
]


@pytest.mark.parametrize("choice", WRONG, ids=lambda choice: type(choice).__name__)
def test_a_choice_of_the_wrong_type_is_not_sent(choice: Any) -> None:
    world = World(a=[ok()])
    with pytest.raises(TypeError, match=r"^choice(\[0\])?: \w+, expected an option's name"):
        world.run(calls.submit_choice, "v", 1, choice, "t")
    assert world.sent == []


@pytest.mark.parametrize(
    ("choice", "sent"),
    [
        (np.int64(1), '"choice":1'),
        (np.array(1), '"choice":1'),
        *((name, '"choice":"Ada"') for name in (np.str_("Ada"), Name.ADA)),
        *((many, '"choices":[0,1]') for many in (np.arange(2), (np.uint8(0), 1), range(2), {0, 1})),
        ([], '"choices":[]'),
    ],
)
def test_a_choice_is_sent_as_what_it_shows(choice: Any, sent: str) -> None:
    world = World(a=[ok()])
    world.run(calls.submit_choice, np.int32(7), np.int64(1), choice, np.int64(0))
    body = world.sent[0].step.request.body
    assert json.loads(body) == json.loads(f'{{"voter_id":7,"election_id":1,"transaction_id":0,{sent}}}')


@pytest.mark.parametrize(("id_", "text"), [(17.0, "17"), (np.int64(17), "17"), (Name.ADA, "Ada")])
def test_a_lookup_spells_an_id_as_the_vote_did(id_: Any, text: str) -> None:
    world = World(a=[ok()])
    world.run(calls.get_vote_confirmation_status, id_, 42.0)
    assert world.sent[0].step.request.path.endswith(f"?election_id=42&transaction_id={text}")


@pytest.mark.parametrize("id_", [b"17", None, True, float("nan")])
@pytest.mark.parametrize("call", [calls.get_election, calls.get_election_results, calls.get_anchor])
def test_a_lookup_refuses_an_id_of_the_wrong_type(call: Any, id_: Any) -> None:
    with pytest.raises(TypeError, match=r"^(election|batch)_id: "):
        World(a=[ok()]).run(call, id_)


def test_one_vote_is_no_list_of_votes() -> None:
    with pytest.raises(TypeError, match="votes: dict, expected a list"):
        World(a=[ok()]).run(calls.submit_votes, {"transaction_id": "t"})


@pytest.mark.slow
@on_fake_time
async def test_a_row_with_a_wrong_value_is_rejected_alone(tmp_path: Path) -> None:
    right: list[Any] = [{"choice": np.int64(1)}, {"choice": np.float64(1)}, {"answers": np.array([[1]])}]
    wrong: list[Any] = [{"choice": np.nan}, {"voter_id": np.nan, "choice": 1}, {"transaction_id": np.nan, "choice": 1}]
    for value in WRONG:
        if not isinstance(value, float | np.floating):  # a gateway reads 1.0 as 1
            wrong += [{"choice": value}, {"choices": value}, {"answers": value}, {"answers": [value]}]
    rows: list[Any] = [
        {"election_id": 1, "voter_id": number, "transaction_id": number, **fields}
        for number, fields in enumerate(right + wrong)
    ]
    election: Any = {"election_id": 1, "title": "t", "options": ["Ada", "Bo"], "max": 2, "blank": True}
    async with two_sites(tmp_path) as (_, site, _):
        await site.start()
        async with AsyncClient(site.api.url) as client:
            await client.create_election(election, wait=True)
            batch = await client.submit_votes([*rows, None], wait=True)  # type: ignore[list-item]
            assert [one["status"] for one in batch["results"]] == ["confirmed"] * 3 + ["rejected"] * (len(wrong) + 1)
            assert batch["summary"]["rejected"] == len(wrong) + 1
            assert batch["results"][3]["reason"].startswith("votes[3].choice: NaN")
            assert [option["count"] for option in (await client.get_election_results(1))["results"]] == [0, 3]
            assert (await client.submit_votes(rows[3:4]))["results"][0]["code"] == "not-valid"
