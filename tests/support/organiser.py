"""Creates a secret election on a running gateway, and casts ballots in it."""

import secrets
import time
from typing import Any

import httpx

from chain.secret.ballot import ballot_text, derive_credential, read_election
from chain.secret.group import ORDER
from tests.support.ballots import encrypt_ballot
from tests.support.processes import Cluster, until

COUNTED_S = 60


class Organiser:
    """The organiser of one election, as a caller of the gateway."""

    def __init__(self, cluster: Cluster, id_: int) -> None:
        self.cluster, self.id = cluster, id_

    def create(self, **changes: Any) -> "Organiser":
        """Create the election, and wait until it has its key."""
        body = {"title": "Which tree?", "options": ["ash", "birch", "elm"], "closes_at": int(time.time()) + 3600}
        until(lambda: self._create(body | changes), COUNTED_S, "the election is there and has a key")
        return self

    def _create(self, body: dict[str, Any]) -> bool:
        made = self.post("/api/elections", election_id=self.id, kinds="secret", **body)
        assert made.status_code in (200, 201, 202, 503), made.text
        return self.show().get("encryption") is not None

    def post(self, path: str, **body: Any) -> httpx.Response:
        return self.cluster.http.post(self.cluster.gateway_url + path, json=body)

    def get(self, path: str) -> httpx.Response:
        return self.cluster.http.get(self.cluster.gateway_url + path)

    def show(self) -> dict[str, Any]:
        shown: dict[str, Any] = self.get(f"/api/elections/{self.id}").json()
        return shown

    def vote(self, **ballot: Any) -> httpx.Response:
        return self.post("/api/votes/submit", election_id=self.id, **ballot)

    def encrypted(self, code: str, choice: int) -> str:
        """Encrypt a ballot as a voter's device does."""
        found = read_election(self.show()["encryption"])
        credential = derive_credential(found.uuid, code)
        return ballot_text(found, encrypt_ballot(found, credential, [choice], lambda: secrets.randbelow(ORDER)))

    def results(self) -> dict[str, Any]:
        found: dict[str, Any] = self.get(f"/api/votes/results?election_id={self.id}").json()
        return found

    def count(self) -> list[int]:
        """Close the election, wait until the trustees have counted it, and return the counts."""
        assert self.post(f"/api/elections/{self.id}/close").status_code in (200, 202)
        until(lambda: bool(self.results()["counted"]), COUNTED_S, "the trustees have counted")
        return [row["count"] for row in self.results()["results"]]
