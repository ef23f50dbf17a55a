"""Reads from the Service `rpc` until the process is told to stop, and checks that the responses keep coming.

    python -m tests.kubernetes.reads URL CALLS

Each request is a batch of CALLS calls, on a new connection, so that the Service chooses a pod each time.
"""

import itertools
import select
import sys
import time

import httpx

PAUSE_S = 0.1
GAP_S_MAX = 30.0  # a deadline for the next response


def read_until_input_ends(url: str, calls: int) -> str:
    """Return a line with the number of responses, the pods that answered in turn, and why requests failed."""
    batch = [{"jsonrpc": "2.0", "id": number, "method": "poa_status"} for number in range(calls)]
    pods: list[str] = []
    failures: list[str] = []
    answered_s = time.monotonic()
    with httpx.Client(headers={"connection": "close"}, timeout=10, trust_env=False) as http:
        while not select.select([sys.stdin], [], [], PAUSE_S)[0]:
            try:
                responses = http.post(url, json=batch).raise_for_status().json()
            except httpx.HTTPError as error:
                failures.append(f"after {len(pods)} answers: {error!r}")
                assert time.monotonic() - answered_s < GAP_S_MAX, f"no observer answers: {failures[-1]}"
                continue
            pods.append(responses[0]["result"]["name"])
            answered_s = time.monotonic()
    turns = [name for name, _ in itertools.groupby(pods)]
    assert {name.partition("-")[0] for name in turns} == {"observer"}
    assert len(turns) <= 3, f"a client must stay with its pod while that runs: {turns[:10]}"
    return f"{len(pods)} reads answered by {', then '.join(turns)}; {len(failures)} failed {failures[:5]}"


if __name__ == "__main__":
    print(read_until_input_ends(sys.argv[1], int(sys.argv[2])))  # noqa: T201
