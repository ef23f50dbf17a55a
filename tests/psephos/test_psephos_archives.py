"""`psephos election verify` on bare archives that belenios-tool made, and on forged ones. None is ever "valid"."""

import tarfile
from pathlib import Path
from typing import Any

import pytest

from chain.secret.archive import BLOCK_BYTES, Entry, Event, InvalidArchive, read_entry, write_archive
from chain.secret.ballot import ballot_text, derive_credential, read_ballot, read_election
from chain.secret.group import multiply_base
from chain.secret.packed import check_and_pack, shape_of, unpack_ballot
from tests.support.chain.belenios import events_of, sample_bytes, sample_document, sample_names
from tests.support.chain.meeting import verify

ERRORS = {
    "false-ranked-proof": "ranked or scored",
    "false-shuffle": "proof of the shuffle",
    "unshuffled": "before the end of their shuffles",
}


def rows_in(verdict: dict[str, Any], archive: bytes) -> list[list[int]] | None:
    """The verdict's counts as Belenios lists them: blank comes first."""
    if verdict["questions"][0]["blank_count"] is None:
        return None
    pairs = zip(read_election(events_of(archive)[0].texts[0]).questions, verdict["questions"], strict=True)
    return [[one["blank_count"]] * asked.blank + [option["count"] for option in one["results"]] for asked, one in pairs]


@pytest.mark.slow
@pytest.mark.parametrize("name", sample_names("cases", "bel"))
def test_each_small_case_gets_its_verdict(name: str, tmp_path: Path) -> None:
    case, archive = sample_document("cases/cases.json")["archives"][name], sample_bytes(f"cases/{name}.bel")
    verdict = verify(tmp_path, archive)
    assert verdict["exit"] == (3 if case["holds"] else 1), case["why"]
    if case["holds"]:
        assert rows_in(verdict, archive) == case["result"]


@pytest.mark.slow
@pytest.mark.parametrize("name", sample_names("questions", "bel"))
def test_several_questions_weights_and_second_ballots_get_their_verdicts(name: str, tmp_path: Path) -> None:
    case, archive = sample_document("questions/cases.json")[name], sample_bytes(f"questions/{name}.bel")
    verdict = verify(tmp_path, archive)
    assert verdict["valid"] is False
    assert verdict["exit"] == case["exit"]
    assert ERRORS.get(name, "") in (verdict["fault"] or "")
    if case["exit"] == 3:
        assert "decryption unproven" in verdict["not_shown"][0]
    if case["holds"] and "rows" in verdict:
        assert verdict["rows"] == list(map(sorted, case["result"]))
    elif case["holds"]:
        assert rows_in(verdict, archive) == [list(map(int, row)) for row in case["result"]]


@pytest.mark.slow
@pytest.mark.parametrize("name", sample_names("elections", "json"))
def test_whole_elections_give_their_results_and_their_ballots_survive_packing(name: str, tmp_path: Path) -> None:
    made = sample_document(f"elections/{name}.json")
    archive = sample_bytes(f"elections/{made['uuid']}.bel")
    verdict = verify(tmp_path, archive, "--tracker", made["ballots_in_order"][-1]["tracker"])
    assert (verdict["exit"], verdict["tracker"], rows_in(verdict, archive)) == (3, "counts", made["result"])
    events = events_of(archive)
    assert b"".join(write_archive(read_entry(archive[:BLOCK_BYTES]).timestamp, events)) == archive
    form = read_election(events[0].texts[0])
    for event, cast in zip(events[1:4], made["ballots_in_order"], strict=False):
        ballot = read_ballot(form, event.texts[0])
        assert multiply_base(derive_credential(form.uuid, cast["credential"])) == ballot.credential
        packed = check_and_pack(form, ballot)
        assert len(packed) == shape_of(form).bytes_count
        assert ballot_text(form, unpack_ballot(form, packed)) == event.texts[0]


def test_a_tracker_that_is_absent_or_replaced_is_a_fault(tmp_path: Path) -> None:
    made = sample_document("elections/votes-again.json")
    archive, cast = sample_bytes(f"elections/{made['uuid']}.bel"), made["ballots_in_order"]
    replaced = next(one for at, one in enumerate(cast) if one["voter"] in [later["voter"] for later in cast[at + 1 :]])
    for tracker, said in ((replaced["tracker"], "replaced"), ("A" * 43 + "=", "absent")):
        verdict = verify(tmp_path, archive, "--tracker", tracker)
        assert (verdict["exit"], verdict["tracker"]) == (1, said)


def test_an_event_cannot_show_one_text_to_us_and_another_to_belenios(tmp_path: Path) -> None:
    """Belenios reads an event's last text."""
    setup, first, second, *rest = events_of(sample_bytes("cases/as-cast.bel"))
    doubled = [setup, Event("Ballot", first.texts + second.texts), second, *rest]
    assert "has 2 texts" in verify(tmp_path, b"".join(write_archive(1, doubled)))["fault"]


@pytest.mark.parametrize("size", [-1, -512])
def test_an_entry_with_a_negative_size_is_refused(size: int) -> None:
    with pytest.raises(InvalidArchive):
        read_entry(Entry("x", size, 0).header)


@pytest.mark.parametrize("size", [0, 8**11 - 1, 8**11, 1 << 50])
def test_an_entry_can_be_larger_than_its_octal_field(size: int) -> None:
    header = Entry("x", size, 7).header
    assert read_entry(header) == ("x", size, 7)
    assert tarfile.TarInfo.frombuf(header, "utf-8", "strict").size == size


@pytest.mark.parametrize("content", [b"", b"{}", bytes(1024), Entry("BELENIOS", 1 << 40, 0).header])
def test_other_files_are_false(content: bytes, tmp_path: Path) -> None:
    assert verify(tmp_path, content)["exit"] == 1
