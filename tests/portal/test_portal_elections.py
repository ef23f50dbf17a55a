"""The routes from which the pages read an election's roll and trustees."""

import pytest

from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text
from portal.explorer import elections
from tests.support.gateway.network import Network

API = "/api/elections/7"


async def test_pages_can_read_the_roll_and_look_up_a_code(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(elections, "ENTRIES_AT_ONCE", 3)
    async with network.gateway() as (_, api):
        wanted = {"election_id": 7, "title": "T", "options": ["a", "b"], "kinds": "open", "credentials": "codes"}
        uuid = (await api.post("/api/elections", wanted, Prefer="wait=20")).json()["uuid"]
        keys = [point_text(public_credential(uuid, write_code(number))) for number in range(4)]
        added = [{"credential": key, "weight": weight} for weight, key in enumerate(keys[:3], 1)]
        for change in ({"add": added}, {"revoke": [{"credential": keys[2]}]}):
            assert (await api.post(f"{API}/roll", change, Prefer="wait=20")).status_code == 200
        cast = (await api.post(f"{API}/ballot", {"code": write_code(0), "choice": 1}, Prefer="wait=20")).json()

        pages = [(await api.get(f"{API}/voters", **{"from": first})).json() for first in (0, 3, 9)]
        added.sort(key=lambda entry: str(entry["credential"]))
        assert [page["entries"] for page in pages] == [added, [{"credential": keys[2], "weight": 0}], []]
        assert {page["total"] for page in pages} == {4}
        found = [tuple((await api.get(f"{API}/voters/{key}")).json().values()) for key in keys]
        assert found == [(1, False, cast["tracker"]), (2, False, None), (0, True, None), (0, False, None)]
        assert (await api.get(f"{API}/voters/{'z' * 64}")).status_code == 422
        assert (await api.get(f"{API}/board")).json() == {"uploads": []}
        for part in ("voters", "board"):
            assert (await api.get(f"/api/elections/8/{part}")).status_code == 404
        assert (await api.get("/api/trustees", election_id=8)).status_code == 404
