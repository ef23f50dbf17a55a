"""Real processes work together with their limits set as low as the settings allow."""

import base64
import uuid
from dataclasses import fields

import pytest

from node.rpc.limits import Limits
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

SEALED = base64.b64encode(bytes(range(250)) * 240).decode()  # 60 kB
LOWEST: dict[str, dict[str, float]] = {
    "rpc": {
        f"NODE_RPC__LIMITS__{field.name.upper()}": 0.001 if isinstance(field.default, float) else 1
        for field in fields(Limits)
    },
    "mempool and bootnode": {
        "NODE_MEMPOOL__TRANSACTIONS_MAX": 1,
        "NODE_MEMPOOL__BYTES_MAX": 1 << 20,
        "BOOTNODE_LIMITS__RECORD_LIFE_S_MAX": 60,
        "BOOTNODE_LIMITS__OPEN_SEATS": 0,
    },
    "gateway": {
        "GATEWAY_BATCH__BALLOTS_MAX": 1,
        "GATEWAY_BATCH__BYTES_MAX": 100_000,
        "GATEWAY_BATCH__IN_FLIGHT_MAX": 1,
        "GATEWAY_BATCH__IN_FLIGHT_BYTES_MAX": 1 << 20,
        "GATEWAY_LIMITS__BODY_BYTES_MAX": 1 << 17,
        "GATEWAY_LIMITS__CONNECTIONS_MAX": 8,
        "GATEWAY_RPC__POLL_MS": 50,
        "GATEWAY_RPC__RESEND_MS": 100,
    },
}


@pytest.mark.parametrize("part", LOWEST)
def test_a_backlog_is_delivered(cluster: Cluster, part: str) -> None:
    cluster.environment = ENVIRONMENT | {f"PSEPHOS_{name}": str(value) for name, value in LOWEST[part].items()}
    cluster.up()
    url = cluster.gateway_url
    anchors = 120 if part == "rpc" else 12  # the other limits allow only one in a block

    def post(path: str, wait_s: int = 0, **body: object) -> None:
        cluster.http.post(url + path, json=body, headers={"Prefer": f"wait={wait_s}"}).raise_for_status()

    def size(log: object) -> object:
        return cluster.http.get(f"{url}/log/{log}/head").json().get("log", {}).get("size")

    post("/api/elections", 20, election_id=7, title="Board", options=["Ada", "Bo"])
    for number in (1, 2, 3):
        in_process(cluster, "kill", f"validator-{number}")
    for number in range(1, anchors + 1):
        post("/v1/anchor", batch_id=str(uuid.UUID(int=number)), merkle_root="ab" * 32, product_count=1)
    for number in range(24):
        post("/api/votes/submit", election_id=7, voter_id=f"voter-{number}", encrypted_vote=SEALED)
    cluster.up()
    until(lambda: cluster.http.get(f"{url}/ready").json()["journal_depth"] == 0, 240, "the backlog is delivered")
    until(lambda: (size("anchors"), size(7)) == (anchors, 24), 60, "the logs have all records")
    warning = "rpc.limits.response_bytes_max = 1 is too low"
    assert (warning in (cluster.data_dir / "logs/validator-1.log").read_text()) == (part == "rpc")
