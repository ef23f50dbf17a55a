"""Runs elections on a real network: by HTTP, and by the command line."""

import io
import secrets
import time
from contextlib import redirect_stderr, redirect_stdout
from typing import Any

import httpx

from chain.secret.ballot import ballot_text, derive_credential, read_election
from chain.secret.group import ORDER
from psephos.cli import main
from tests.support.chain.ballots import encrypt_ballot
from tests.support.cluster.processes import Cluster, until

COUNTED_S = 60


def in_process(cluster: Cluster | None, *arguments: str, code: int = 0) -> str:
    """Run `psephos` in this process, which saves its start. Checks the exit code, and returns all that it printed."""
    output, where = io.StringIO(), () if cluster is None else ("--data-dir", str(cluster.data_dir))
    with redirect_stdout(output), redirect_stderr(output):
        ended = main([*arguments, *where])
    assert ended == code, output.getvalue()
    return output.getvalue()


class Organiser:
    """The organiser of one election, as a caller of the gateway."""

    def __init__(self, cluster: Cluster, id_: int) -> None:
        self.cluster, self.id, self.path = cluster, id_, f"/api/elections/{id_}"

    def create(self, **changes: Any) -> "Organiser":
        """Create a secret election, and wait until it has its key."""
        body = {"title": "Which tree?", "options": ["ash", "birch", "elm"], "closes_at": int(time.time()) + 3600}
        until(lambda: self._create(body | changes), COUNTED_S, "the election is there and has a key")
        return self

    def _create(self, body: dict[str, Any]) -> bool:
        made = self.post("/api/elections", election_id=self.id, kinds="secret", **body)
        assert made.status_code in (200, 201, 202, 503), made.text
        return self.show().get("encryption") is not None

    def post(self, path: str, **body: Any) -> httpx.Response:
        return self.cluster.http.post(self.cluster.gateway_url + path, json=body, headers={"prefer": "wait=25"})

    def get(self, path: str) -> httpx.Response:
        return self.cluster.http.get(self.cluster.gateway_url + path)

    def show(self) -> dict[str, Any]:
        shown: dict[str, Any] = self.get(self.path).json()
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

    def final(self) -> dict[str, Any]:
        """Close the election, and wait for its final result."""
        assert self.post(f"{self.path}/close").status_code in (200, 202)
        until(lambda: not self.results()["preliminary"], COUNTED_S, "the result is final")
        return self.results()

    def count(self) -> list[int]:
        """Close the election, wait until the trustees have counted it, and return the counts."""
        result = self.final()
        assert result["counted"], result
        return [row["count"] for row in result["results"]]
