"""Sends marked ids through a real network, and then searches all files, logs and keyless responses for them."""

import base64
import hashlib
import re
from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from gateway.access import hash_api_key
from tests.support.cluster.processes import Cluster, until
from tests.support.gateway.meetings import MEETING
from tests.support.gateway.network import OPERATIONS

pytestmark = pytest.mark.e2e

VOTERS = [f"Qz7MarkedVoter{number}" for number in range(4)]
IDS = [f"Kx3MarkedId{number}" for number in range(4)]
ANSWER = "Wv9MarkedAnswer"
TITLE = "Jy5MarkedTitle"  # the control: a title is public
KINDS = {101: "open", 102: "secret"}
KEYS = ",".join(
    f'{{"name": "{name}", "sha256": "{hash_api_key(name)}", "scopes": ["vote", "organise"], "organisers": []}}'
    for name in ("club", "rival")
)


def forms_of(mark: str) -> Iterator[bytes]:
    """A mark and its plain hash: in binary, in hex, and in Base64 at each of its three alignments."""
    for data in (mark.encode(), mark.encode("utf-16-le"), hashlib.sha256(mark.encode()).digest()):
        yield from (data, data.hex().encode())
        yield from (base64.b64encode(data[skipped:])[:-4] for skipped in range(3))


def places_with(mark: str, contents: Mapping[str, bytes]) -> set[str]:
    return {place for form in forms_of(mark) for place, content in contents.items() if form in content}


def hold_election(cluster: Cluster, id_: int) -> dict[str, Any]:
    """Use the marked ids in each way, rightly and wrongly. Returns the response to a vote."""

    def send(path: str, body: object = None, name: str = "club") -> Any:
        headers = {"X-API-Key": name, "Prefer": "wait=25"}
        method = "GET" if body is None else "POST"
        return cluster.http.request(method, cluster.gateway_url + path, json=body, headers=headers).json()

    path = f"/api/elections/{id_}"
    fields = {"election_id": id_, "title": TITLE, "kinds": KINDS[id_], "roll": True}
    assert send("/api/elections", MEETING | fields)["status"] == "confirmed"
    until(lambda: send(path)["state"] == "open", 120, "the trustees have their key")
    send(f"{path}/roll", {"add": [{"voter_id": voter} for voter in VOTERS[:3]]})
    assert send(f"{path}/roll", {"revoke": [{"voter_id": VOTERS[3]}]})["code"] == "not-on-roll"
    votes = [
        {"election_id": id_, "voter_id": voter, "transaction_id": own, "answers": [["Ada"], []]}
        for voter, own in zip(VOTERS, IDS, strict=True)
    ]
    cast = send("/api/votes/submit", votes[0])
    assert cast["status"] == "confirmed"
    for name in ("club", "rival"):
        send(
            "/api/votes/batch", {"votes": [*votes, votes[0] | {"answers": [[ANSWER], []]}, {"voter_id": VOTERS}]}, name
        )
        send(f"{path}/credential", {"voter_id": VOTERS[0]}, name)
        send(f"/api/search?q={IDS[0]}", name=name)
        for lookup in ("transaction-status", "receipt"):
            send(f"/api/votes/{lookup}?election_id={id_}&transaction_id={IDS[1]}", name=name)
    overlong = send(f"/api/votes/receipt?transaction_id={IDS[0]}&answers={ANSWER * 1000}")
    assert (overlong["code"], ANSWER in str(overlong)) == ("not-http", False)
    send(f"{path}/close", {})
    return dict(cast)


def keyless_responses(cluster: Cluster, cast: Mapping[str, Any]) -> Iterator[tuple[str, bytes]]:
    known = dict.fromkeys(("election_id", "log"), cast["election_id"])
    known |= dict.fromkeys(("hash", "tx_id"), cast["transaction_hash"])
    known |= dict.fromkeys(("block", "height"), cast["block_number"])
    known |= dict.fromkeys(("q", "record_id"), cast["record_id"])
    for one in OPERATIONS:
        if one.method == "GET":
            given = {
                it.name: known.get(it.name, it.example) for it in one.parameters if it.required or it.name in known
            }
            path = one.path.format(**{name: given.pop(name) for name in re.findall(r"\{(\w+)\}", one.path)})
            response = cluster.http.get(cluster.gateway_url + path, params=given)
            yield str(response.url), response.content


def test_no_file_log_or_keyless_response_has_a_voters_ids(cluster: Cluster) -> None:
    levels = dict.fromkeys(("PSEPHOS_GATEWAY_LOG__LEVEL", "PSEPHOS_NODE_LOG__LEVEL"), "DEBUG")
    cluster.environment = {**cluster.environment, **levels, "PSEPHOS_GATEWAY_API_KEYS": f"[{KEYS}]"}
    cluster.up()
    contents: dict[str, bytes] = {}
    for id_ in KINDS:
        contents.update(keyless_responses(cluster, hold_election(cluster, id_)))
    for height in range(cluster.catch_up(30, 1) + 1):
        contents[f"block {height}"] = str(cluster.call(1, "eth_getBlockByNumber", hex(height), True)).encode()
    for path in cluster.data_dir.rglob("metrics.url"):
        contents[f"metrics of {path.parent.name}"] = cluster.http.get(path.read_text().strip()).content
    cluster.verb("down")
    contents |= {str(path): path.read_bytes() for path in cluster.data_dir.rglob("*") if path.is_file()}

    for control in ("/journal/", "/chain/", "/record", "block "):
        assert any(control in place for place in places_with(TITLE, contents)), control
    assert places_with("cannot be read", contents), "the gateway has logged the overlong request"
    for mark in (*VOTERS, *IDS, ANSWER):
        assert not places_with(mark, contents), mark
