"""The organiser's commands do not take a stale result for the newest one."""

from unittest.mock import Mock

import pytest

from chain.errors import CommandError
from psephos.commands.election import mail
from psephos.commands.election.manage import _sheet
from tests.support.gateway.network import Network
from tests.support.gateway.scenes import on_two_gateways
from tests.support.gateway.two_gateways import Site


@on_two_gateways
async def test_the_sheet_says_that_a_result_is_stale(network: Network, first: Site, second: Site) -> None:
    election = (await first.api.get("/api/elections/1")).json()
    for reached, is_stale in ((3, False), (1, True)):
        first.reach(reached)
        results = (await first.api.get("/api/votes/results", election_id=1)).json()
        assert any(line.startswith("STALE") for line in _sheet(election, results)) is is_stale


def test_nobody_is_reminded_by_the_word_of_a_stale_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mail, "PENDING_WAIT_S", 0)
    gateway = Mock(get=Mock(return_value={"pending": 0, "stale": True, "leaves": []}))
    with pytest.raises(CommandError, match="stale"):
        mail._not_voted(gateway, 1, [])
