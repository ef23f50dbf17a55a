"""A test backend that sends ballots and an anchor to the Compose network.

Usage: `compose_client.py URL ELECTION BALLOTS`
"""

import sys
import time
import uuid

import httpx

DEADLINE_S = 120


def await_quorum(client: httpx.Client) -> None:
    """Wait until the gateway can reach a quorum of validators. Raises TimeoutError."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        try:
            if client.get("/ready", params={"max_level": 2}).is_success:
                return
        except httpx.HTTPError:
            pass
        time.sleep(0.5)
    raise TimeoutError(f"the gateway was not ready within {DEADLINE_S} s")


def main(url: str, election: int, ballots: int) -> int:
    """Send ballots and an anchor, and return 0 once all are confirmed.

    The election need not exist: a development network creates it on demand.
    """
    with httpx.Client(base_url=url, timeout=15, headers={"prefer": "wait=10"}, trust_env=False) as client:
        await_quorum(client)
        for number in range(ballots):
            ballot = {"voter_id": f"{election}-{number}", "election_id": election, "choice": number % 2}
            response = client.post("/api/votes/submit", json=ballot)
            assert response.status_code == 200, response.text
            assert response.json()["status"] == "confirmed", response.text
        second = {"voter_id": f"{election}-0", "election_id": election, "choice": 1}
        response = client.post("/api/votes/submit", json=second)
        assert response.status_code == 409, f"a voter's second vote was not refused with 409: {response.text}"
        results = client.get("/api/votes/results", params={"election_id": election}).json()
        assert (results["total"], results["verified"]) == (ballots, True), results
        anchor = {
            "batch_id": str(uuid.uuid4()),
            "merkle_root": "ab" * 32,
            "product_count": 7,
            "algorithm": "rfc6962-sha256",
        }
        response = client.post("/v1/anchor", json=anchor)
        assert response.is_success, response.text
        deadline = time.monotonic() + DEADLINE_S
        while (found := client.get(f"/v1/anchor/{anchor['batch_id']}").json())["status"] != "completed":
            assert time.monotonic() < deadline, found
            time.sleep(0.1)
        assert found["merkle_root"] == anchor["merkle_root"], found
    print(f"{url}: {ballots} ballots and an anchor confirmed, a second vote refused")  # noqa: T201
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])))
