"""The routes from which the pages read an election's roll and trustees."""

import pytest

from chain.contracts.elections.roll import next_hash, pack_entries
from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text, read_point
from portal.explorer import elections, lookups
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
        packed = pack_entries(
            (read_point(one["credential"]), one["weight"]) for page in pages for one in page["entries"]
        )
        shown = (await api.get(API)).json()
        assert {page["hash"] for page in pages} == {shown["roll_hash"]} == {"0x" + next_hash(bytes(32), packed).hex()}
        assert (shown["roll_entries"], shown["opens_in_s"], pages[2]["revoked_after_opening"]) == (4, 0, 1)
        found = [tuple((await api.get(f"{API}/voters/{key}")).json().values()) for key in keys]
        assert found == [(1, False, cast["tracker"]), (2, False, None), (0, True, None), (0, False, None)]
        assert (await api.get(f"{API}/voters/{'z' * 64}")).status_code == 422
        assert (await api.get(f"{API}/board")).json() == {"uploads": []}
        for part in ("voters", "board"):
            assert (await api.get(f"/api/elections/8/{part}")).status_code == 404
        assert (await api.get("/api/trustees", election_id=8)).status_code == 404


@pytest.mark.parametrize("limit", ["lookups", "client_per_s"])
async def test_viewers_cannot_use_up_what_a_voter_at_their_address_needs(
    network: Network, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    if limit == "lookups":
        monkeypatch.setattr(lookups, "PRICE_BURST", 6)
        monkeypatch.setattr(lookups, "PRICE_PER_S", 0.001)
    rates = {"client_per_s": 0.001, "client_burst": 6} if limit == "client_per_s" else {}
    async with network.gateway(rates=rates) as (_, api):
        wanted = {"election_id": 7, "title": "T", "options": ["a", "b"], "kinds": "open", "credentials": "codes"}
        uuid = (await api.post("/api/elections", wanted, Prefer="wait=20")).json()["uuid"]
        key = point_text(public_credential(uuid, write_code(0)))
        await api.post(f"{API}/roll", {"add": [{"credential": key}]}, Prefer="wait=20")
        assert [(await api.get(f"{API}/voters")).status_code for _ in range(7)][-1] == 429

        for path in (API, "/api/trustees", f"{API}/voters/{key}"):
            assert (await api.get(path)).status_code == 200
        assert (await api.post(f"{API}/ballot", {"code": write_code(0), "choice": 1}, Prefer="wait=20")).is_success
        assert 429 in [(await api.get(f"{API}/voters/{key}")).status_code for _ in range(7)], "voters have a limit, too"
