"""The pages' own computations (ballots, codes, hashes, QR codes), run by Node.js and compared with other software."""

import base64
import json
from hashlib import sha256
from pathlib import Path

import pytest
import segno

from chain.secret.ballot import check_proofs, check_signature, read_ballot, read_election
from chain.secret.codes import read_code
from chain.secret.group import compact_json, point_text
from tests.support.chain.belenios import events_of, sample_bytes, sample_document, sample_names
from tests.support.pages.scripts import run

DATA = Path(__file__).parent.parent / "data"
VECTORS = json.loads((DATA / "ballot-vectors.json").read_text(encoding="utf-8"))


def test_the_test_vectors_give_the_same_ballots_and_codes() -> None:
    jobs = [{"job": "ballot", **case, "answers": [case["choices"]]} for case in VECTORS["ballots"]]
    for outcome, case in zip(run(*jobs), VECTORS["ballots"], strict=True):
        assert outcome["made"]["text"] == case["ballot"]
        assert base64.b64decode(outcome["made"]["packed"]).hex() == case["packed"]
    read = run(*({"job": "read", **case} for case in VECTORS["codes"]))
    assert [outcome["made"] for outcome in read] == [case["code"] for case in VECTORS["codes"]]


@pytest.mark.slow
@pytest.mark.parametrize("name", sample_names("elections", "json"))
def test_ballots_for_a_belenios_election_verify(name: str) -> None:
    """For an election that Belenios created, the scripts derive the same credentials and make a valid ballot."""
    made = sample_document(f"elections/{name}.json")
    events = events_of(sample_bytes(f"elections/{made['uuid']}.bel"))
    text, election = events[0].texts[0], read_election(events[0].texts[0])
    voters = made["ballots_in_order"][:5]
    codes, chosen = [voter["credential"] for voter in voters], [list(range(one.max)) for one in election.questions]
    credentials, outcome = run(
        {"job": "credentials", "uuid": election.uuid, "codes": codes},
        {"job": "ballot", "election": text, "code": codes[0], "answers": chosen},
    )
    assert credentials["made"] == [voter["public_credential"] for voter in voters]
    ballot = read_ballot(election, outcome["made"]["text"])
    check_signature(election, ballot)
    check_proofs(election, ballot)
    assert point_text(ballot.credential) == voters[0]["public_credential"]


def test_a_choice_that_the_question_forbids_is_not_encrypted() -> None:
    one_of_three = {"job": "ballot", "election": VECTORS["ballots"][0]["election"], "code": "A"}
    outcomes = run(*({**one_of_three, "answers": [choices]} for choices in ([], [0, 1], [3], [-1], [1, 1], [0.5])))
    assert all("expected 1 to 1" in one["refused"] or "different numbers" in one["refused"] for one in outcomes)


def test_a_key_outside_the_group_is_refused() -> None:
    election = json.loads(VECTORS["ballots"][0]["election"])
    # The invalid keys are: the identity; the point of order two; a y coordinate that is not on the curve; and the sum
    # of the generator and the point of order two, once with each sign of x.
    generator_plus = (2**255 - 19 - int("58".rjust(64, "6"), 16)) | 1 << 255
    keys = [f"{key:064x}" for key in (1, 2**255 - 20, 2, generator_plus, generator_plus - (1 << 255))]
    outcomes = run(
        *(
            {"job": "ballot", "election": compact_json({**election, "public_key": key}), "code": "A", "answers": [[0]]}
            for key in keys
        )
    )
    assert all("refused" in outcome for outcome in outcomes), outcomes


def test_generated_codes_are_unique_and_in_belenios_format() -> None:
    (outcome,) = run({"job": "codes", "count": 300})
    assert len(set(outcome["made"])) == 300
    assert all(read_code(code) == code for code in outcome["made"])
    assert set("".join(outcome["made"])) == set("123456789ABCDEFGHJKLMNPQRSTUVWXYZ-")


def test_sha256_matches_hashlib_at_every_block_boundary() -> None:
    sizes = [0, 1, 54, 55, 56, 57, 63, 64, 65, 119, 120, 1000]
    outcomes = run(*({"job": "digest", "size": size} for size in sizes))
    assert [outcome["made"] for outcome in outcomes] == [
        sha256(bytes([size % 256]) * size).hexdigest() for size in sizes
    ]


# The capacity in bytes of QR code versions 1 to 40, at error correction level M. The test uses one byte less, because
# the reference library (segno) pads full codes incorrectly.
FULL = [14, 26, 42, 62, 84, 106, 122, 152, 180, 213, 251, 287, 331, 362, 412, 450, 504, 560, 624, 666]
FULL += [
    711,
    779,
    857,
    911,
    997,
    1059,
    1125,
    1190,
    1264,
    1370,
    1452,
    1538,
    1628,
    1722,
    1809,
    1911,
    1989,
    2099,
    2213,
    2331,
]


@pytest.mark.slow
def test_qr_codes_match_segno() -> None:
    texts = [("é" + "x" * size)[: size - 1] for size in FULL]
    outcomes = run(*({"job": "qr", "text": text, "mask": at % 8} for at, text in enumerate(texts)))
    for at, (text, outcome) in enumerate(zip(texts, outcomes, strict=True)):
        expected = segno.make(text, "m", mode="byte", mask=at % 8, encoding="utf-8", boost_error=False, micro=False)
        assert expected.version == at + 1
        assert outcome["made"] == [list(row) for row in expected.matrix]
    assert "too long" in run({"job": "qr", "text": "A" * 2_332})[0]["refused"]
