"""A program that holds an election and anchors a batch with the `psephos_client` of either release.

Arguments: the release's source folder, a gateway's URL, an unused election id, and an API key. It leaves BALLOTS
ballots and one anchor on the chain, and exits with an error if any response is wrong.
"""

import inspect
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

from psephos_client import Client, Refused

BALLOTS = 3
ROOT = "ab" * 32


@contextmanager
def refused(code: str) -> Iterator[None]:
    """Like `pytest.raises`, which a release's own environment lacks."""
    try:
        yield
    except Refused as error:
        if error.code != code:
            raise
    else:
        raise AssertionError(f"expected the refusal {code}")


def hold_election(client: Client, id_: int) -> None:
    with refused("unknown-election"):
        client.get_election(id_)
    client.create_election({"election_id": id_, "title": "Which tree?", "options": ["ash", "elm"]}, wait=True)
    client.submit_choice("ada", id_, "elm", "t1")
    assert client.wait_for_confirmation("t1", id_)["status"] == "confirmed"
    with refused("already-cast"):
        client.submit_choice("ada", id_, "ash", "t2", wait=True)
    batch = client.submit_votes(
        [
            {"election_id": id_, "voter_id": voter, "transaction_id": f"batch-{number}", "choice": 0}
            for number, voter in enumerate(("bo", "ada", "cy"))
        ],
        wait=True,
    )
    assert [vote["status"] for vote in batch["results"]] == ["confirmed", "rejected", "confirmed"], batch
    assert client.get_vote_receipt("t1", id_, choice="elm")

    client.close_election(id_, wait=True)
    results = client.get_election_results(id_, final=True)
    assert (results["preliminary"], results["delivery"]) == (False, "complete"), results
    assert [row["count"] for row in results["results"]] == [2, 1], results
    assert client.verify_blockchain_integrity(id_)["valid"]


def anchor_batch(client: Client) -> None:
    batch = uuid4()
    client.anchor(batch, ROOT, 7)
    assert client.wait_for_anchor(batch, ROOT, 7)["status"] == "completed"
    with refused("anchor-exists"):
        client.anchor(batch, "cd" * 32, 7, wait=True)
    assert client.verify_anchor(batch, ROOT)["valid"]
    assert client.get_anchor_receipt(batch)


def main(source: Path, url: str, election: int, api_key: str) -> None:
    assert Path(inspect.getfile(Client)).is_relative_to(source / "client"), "this is another release's client"
    with Client(url, api_key=api_key) as client:
        hold_election(client, election)
        anchor_batch(client)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), sys.argv[4])
