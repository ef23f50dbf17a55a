"""The gateway validates records with the version of the rules that its network uses."""

from tests.support.gateway_network import Network


async def test_a_sealed_ballot_that_only_newer_rules_allow_is_refused_with_the_reason(network: Network) -> None:
    async with network.gateway("one") as (gateway, api):
        election = {"election_id": 1, "title": "t", "options": ["a", "b"]}
        assert (await api.post("/api/elections", election, Prefer="wait=20")).status_code == 201
        assert (await api.vote("ann", None, encrypted_vote="k" * 65_536, wait=20)).status_code == 200
        refused = await api.vote("bob", None, encrypted_vote="k" * 65_537)
        assert refused.status_code == 422
        assert "65,537 bytes" in refused.json()["detail"]
        assert "at most 65,536 are allowed until the network's rules change" in refused.json()["detail"]
        assert "The rules are at version 1" in refused.json()["detail"]
        assert gateway.book.pending_count == 0
