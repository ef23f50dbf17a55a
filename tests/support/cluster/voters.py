"""Voters who cast ballots while a network changes."""

import threading
import time

import httpx

from tests.support.cluster.processes import Cluster, until

ELECTION = 5


class Voters(threading.Thread):
    """Casts ballots, each for a new voter, until stopped. `acknowledged` lists the accepted voters by number."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self._url = f"{cluster.gateway_url}/api/votes/submit"
        self._stop_asked = threading.Event()
        self.acknowledged: list[int] = []
        self.refused: list[str] = []

    def run(self) -> None:
        number = 0
        with httpx.Client(timeout=30, trust_env=False, headers={"prefer": "wait=0"}) as client:
            while not self._stop_asked.is_set():
                ballot = {"election_id": ELECTION, "voter_id": f"voter-{number}", "choice": number % 2}
                try:
                    response = client.post(self._url, json=ballot | {"transaction_id": f"t-{number}"})
                except httpx.TransportError as error:
                    self.refused.append(repr(error))
                    return
                if response.status_code in (200, 202):
                    self.acknowledged.append(number)
                else:
                    self.refused.append(response.text)
                number += 1
                time.sleep(0.02)

    def stop(self) -> None:
        self._stop_asked.set()
        self.join(30)


def create_election(cluster: Cluster) -> None:
    document = {"election_id": ELECTION, "title": "Change", "options": ["a", "b"], "kinds": "open"}
    response = httpx.post(f"{cluster.gateway_url}/api/elections", json=document, timeout=30, trust_env=False)
    assert response.is_success, response.text
    url = f"{cluster.gateway_url}/api/elections/{ELECTION}"
    until(lambda: httpx.get(url, trust_env=False).is_success, 20, "the election is there")


def restart(cluster: Cluster, number: int) -> None:
    cluster.verb("kill", f"validator-{number}")
    cluster.verb("start", f"validator-{number}")
    until(lambda: httpx.get(f"{cluster.rpc_url(number)}/ready", trust_env=False).is_success, 30, f"{number} is ready")
