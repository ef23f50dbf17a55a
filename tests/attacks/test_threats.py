"""Plays each attack that the table of threats in docs/concepts/secrecy.md says cannot succeed.

Attacks that end in a forged file are test vectors, which every checker runs: see tests/vectors.
"""

import io
import itertools
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote
from uuid import UUID

import pytest

from chain.contracts.elections import roll, storage
from chain.contracts.elections.records import Outcome, Record
from chain.contracts.trustees import RECENT_CEREMONIES, is_trustee
from chain.election.content import KIND_OPEN, paper_of
from chain.election.definition import TIME_MAX, write_definition
from chain.election.signed import sign_ballot
from chain.errors import CommandError, InvalidTransaction
from chain.secret import ballot as encrypting
from chain.secret import factors, group, points, trustees
from chain.secret.ballot import Ciphertext, check_signature
from chain.secret.codes import write_code
from chain.secret.packed import encrypt_and_pack, shape_of, unpack_ballot
from chain.signing import SigningKey
from gateway.config import LimitsConfig
from light.checking.identifiers import election_id_of_text
from psephos.commands.election import encrypt as encryption
from tests.support.chain.boards import ORDER, Ranking
from tests.support.chain.meeting import (
    BLANK,
    BOARD,
    MOTION,
    NO,
    YES,
    Meeting,
    entries_of,
    forged_decryption,
    run_helper,
    verify,
    with_entry,
)
from tests.support.chain.memory_chain import GATEWAY, KEYS, TRUSTEES, create_election
from tests.support.chain.ranked import SCHULZE
from tests.support.chain.secret_chain import TRUSTED, SecretChain
from tests.support.gateway.fixtures import *  # noqa: F403  # pytest finds fixtures by their names in this module
from tests.support.gateway.meetings import MEETING, answer, change, create, send_ballot, signed_age
from tests.support.gateway.network import Network, key_for, until
from tests.support.node.lone_node import ALICE, VALIDATOR_KEYS, LoneNode
from tests.vectors.archive import NOT_VALID, read_archive

DOCUMENT = Path(__file__).parents[2] / "docs/concepts/secrecy.md"
PLAYED = {  # this one needs a browser: `test_a_link_tells_in_our_words_what_became_of_its_code` in tests/pages
    ("an organiser", "replace what the page says on secrecy or a ballot's fate"),
}
VECTORS = {  # the beginnings of the vectors' names
    ("any gateway", "leave out, add or reorder ballots in a record"): ("records/ballot", "secret-records/ballots"),
    ("any gateway", "swap the definition, the key, the roll, a weight, a decryption or the archive in a record"): (
        "records/renamed-option",
        "records/swapped-weights",
        "secret-records/another-",
        "secret-records/archive-with",
    ),
    ("any gateway", "pass off another ballot as the signed or secret one of a voter who knows its tracker"): (
        "ballots/another-voters",
        "trackers/signed-as",
        "trackers/secret-as",
        "open-records/dropped-ballot",
        "open-records/signed-as-sealed-tracker-named",
        "secret-records/dropped-ballot",
    ),
    ("a quorum of validators", "make a valid record with a forged, repeated or unlisted ballot"): (
        "open-records/forged-ballot",
        "open-records/repeated-ballot",
        "open-records/unlisted-voter",
        "secret-records/forged-ballot",
    ),
    ("a quorum of validators", "make a valid record with false sums"): (
        "records/false-sums",
        "secret-records/false-encrypted-sums",
    ),
    ("a quorum of validators", "make a valid record with a false decryption, even with all trustees"): (
        "secret-records/forged-decryption",
        "secret-records/false-counts",
    ),
    ("enough trustees to decrypt, on the board", "make that count verify"): (
        "shuffled-records/ballot-replaced",
        "shuffled-records/another-attested-count",
    ),
}
FIVE = (1,) * 5
both_kinds = pytest.mark.parametrize("kinds", ["secret", "open"])
Test = TypeVar("Test")


def cannot(who: str, what: str) -> Callable[[Test], Test]:
    """Mark a test as the one for a "cannot" of the table."""
    PLAYED.add((who, what))
    return lambda test: test


def test_each_cannot_of_the_table_is_played_here() -> None:
    table = DOCUMENT.read_text(encoding="utf-8").partition("| who | can | cannot | who notices |\n")[2]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in table.partition("\n\n")[0].splitlines()[1:]]
    assert {(who, what) for who, _, cannots, _ in rows for what in cannots.split("; ") if what} == PLAYED | {*VECTORS}


def test_the_attacks_with_forged_files_are_vectors_that_are_not_valid() -> None:
    vectors = read_archive()
    for beginning in itertools.chain(*VECTORS.values()):
        assert {vector.verdict for vector in vectors if vector.name.startswith(beginning)} == {NOT_VALID}, beginning


def assert_no_block_takes(meeting: Meeting, ballot: Record, why: str = "invalid (secret|signed) ballot") -> None:
    with pytest.raises(InvalidTransaction, match=why):
        meeting.cast(ballot)


def error_in(folder: Path, meeting: Meeting, record: bytes, *options: str) -> str:
    verdict = verify(folder, record, *meeting.genesis_option(folder), *options)
    assert verdict["exit"] == 1
    return str(verdict["fault"])


def counts(meeting: Meeting) -> list[int]:
    if meeting.stored.is_secret:
        return meeting.true_counts()
    return list(storage.read_sums(meeting.node.chain.state(), meeting.stored).marks or ())


def forged_content(meeting: Meeting, voter: int, marks: list[int]) -> Record:
    """A ballot with marks that break the rules, made and signed as well as its voter can."""
    paper, secret = meeting.paper, meeting.secret_of(voter)
    if paper.form is None:
        content = sign_ballot(paper.hash, secret, bytes(marks), meeting.draw)
    else:  # the proofs are those of a paper that allows three choices where two are the most
        lax = paper.form._replace(questions=(BOARD._replace(min=1, max=3), MOTION))
        content = encrypt_and_pack(lax, secret, bytes(marks), meeting.draw)
    return meeting.ballot(voter)._replace(content=content)


# --- a voter -----------------------------------------------------------------------------------------------------


@cannot("a voter", "make two ballots count")
@both_kinds
@pytest.mark.parametrize("revote", [False, True])
def test_one_ballot_of_a_voter_counts(kinds: str, revote: bool) -> None:
    meeting = Meeting().create(kinds, (3,), revote=revote)
    meeting.cast(meeting.ballot(0, YES), meeting.ballot(0, BLANK))
    meeting.cast(last := meeting.ballot(0, NO), meeting.anew(last)._replace(nullifier=meeting.key_of(1)))
    assert counts(meeting) == ([0, 0, 3, 0, 0, 3] if revote else [3, 3, 0, 0, 3, 0])


@cannot("a voter", "cast more marks than a question allows")
def test_a_ballot_with_too_many_marks_is_refused() -> None:
    meeting = Meeting().create("secret", FIVE)
    assert_no_block_takes(meeting, forged_content(meeting, 0, [1, 1, 1, 0, 1, 0]))
    meeting = Meeting().create("open", FIVE)
    forged = [forged_content(meeting, 0, marks) for marks in ([1, 1, 1, 0, 1, 0], [2, 0, 0, 0, 1, 0])]
    assert meeting.cast(*forged) == [Outcome.CHOICE_OUTSIDE] * 2


@cannot("a voter", "cast a copy of another's secret ballot")
def test_a_copied_ballot_is_refused_although_its_new_signature_holds() -> None:
    meeting = Meeting().create("secret", FIVE)
    (theirs,), form, nonce = meeting.vote(YES), meeting.paper.form, 77
    assert form is not None
    end = 32 * shape_of(form).points
    copy = meeting.key_of(1) + theirs.content[32 : end - 32] + group.multiply_base(nonce) + theirs.content[end:]
    challenge = unpack_ballot(form, copy).signature.challenge
    copy = copy[:-32] + ((nonce - meeting.secret_of(1) * challenge) % group.ORDER).to_bytes(32, "little")
    check_signature(form, unpack_ballot(form, copy))
    assert_no_block_takes(meeting, meeting.ballot(1)._replace(content=copy), "proof 0 is invalid")


@cannot("a voter", "vote with a revoked code")
@both_kinds
def test_a_revoked_code_neither_votes_nor_returns(kinds: str) -> None:
    meeting = Meeting().create(kinds, FIVE)
    assert meeting.change_roll([(0, 0)]).succeeded
    assert not meeting.change_roll([(0, 1)]).succeeded
    assert meeting.cast(meeting.ballot(0)) == [Outcome.NOT_ON_ROLL]


# --- whoever has a ballot, or a code -----------------------------------------------------------------------------


@cannot("whoever has seen a ballot", "bring it back once the chain has seen it")
@both_kinds
def test_a_replaced_or_superseded_ballot_never_returns(kinds: str) -> None:
    meeting = Meeting().create(kinds, FIVE, revote=True)
    first, late, last = meeting.ballot(0, YES), meeting.ballot(0, BLANK), meeting.ballot(0, NO)
    assert meeting.cast(first, last, late) == [Outcome.ACCEPTED, Outcome.ACCEPTED, Outcome.SUPERSEDED]
    assert meeting.cast(first, meeting.anew(first), meeting.anew(late)) == [Outcome.SUPERSEDED] * 3
    response = int.from_bytes(first.content[-32:], "little") + group.ORDER  # the same signature in other bytes
    assert_no_block_takes(
        meeting, meeting.anew(first._replace(content=first.content[:-32] + response.to_bytes(32, "little")))
    )
    assert counts(meeting) == [0, 0, 1, 0, 0, 1]


@pytest.mark.slow
@cannot("whoever has seen a ballot", "have it dated earlier, so that it loses")
@both_kinds
async def test_a_thief_cannot_give_a_pending_revote_an_age(kinds: str, network: Network) -> None:
    meeting = Meeting(network.node).create(kinds, FIVE, revote=True)
    old, new = meeting.ballot(0, YES), meeting.ballot(0, NO)  # the thief has both from a validator's JSON-RPC
    day_ms = 86_400_000
    overheard = signed_age(meeting, new, 2000).partition(" ")[2]
    forged = [f"{day_ms}", f"{day_ms} {overheard}", signed_age(meeting, old, day_ms)]
    forged.append(signed_age(meeting, new, day_ms, signer=1))  # the thief is a voter, too
    halves = (int.from_bytes(half, "little") for half in (new.content[-64:-32], new.content[-32:]))
    forged.append(" ".join(map(str, (day_ms, *halves))))  # the ballot's own signature
    async with network.gateway() as (_, api):
        assert (await send_ballot(api, meeting, old)).status_code == 200
        assert [(await send_ballot(api, meeting, new, age)).status_code for age in forged] == [422] * 5
        shown = (await send_ballot(api, meeting, new)).json()
    assert (shown["status"], shown["ballot_index"], "superseded" in shown) == ("confirmed", 1, False)


@cannot("whoever has seen a ballot", "cast it in another election")
@both_kinds
def test_a_ballot_is_bound_to_its_election(kinds: str) -> None:
    meeting = Meeting().create(kinds, FIVE)
    ballot, meeting.id = meeting.ballot(0), 2
    meeting.create(kinds, FIVE).do("changeRoll", False, roll.pack_entries([(ballot.nullifier, 1)]))
    assert_no_block_takes(meeting, ballot)


@cannot("whoever makes, prints or finds a code", "change a ballot that was cast, unless voters may vote again")
def test_a_code_cannot_change_a_ballot_where_the_first_counts() -> None:
    meeting = Meeting().create("secret", FIVE)
    meeting.vote(YES)
    assert meeting.cast(meeting.ballot(0, NO)) == [Outcome.NULLIFIER_USED]
    assert counts(meeting) == [1, 1, 0, 0, 1, 0]


@pytest.mark.slow
@cannot("whoever makes, prints or finds a code", "hide such a ballot from the code's voter")
@both_kinds
async def test_a_code_shows_what_was_cast_with_it(kinds: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    meeting = Meeting().create(kinds, (1,) * 6, revote=True)
    meeting.vote(*[YES] * 5)
    meeting.cast(stolen := meeting.ballot(0, NO))
    meeting.finish()
    record, tracker = await meeting.record(), meeting.tracker(stolen)
    monkeypatch.setattr("sys.stdin", io.StringIO("\n".join(map(write_code, (0, 5, 1, 6)))))
    for expected in (tracker, None):
        verdict = verify(tmp_path, record, "--code")
        assert (verdict["exit"], verdict["code_tracker"]) == (0, expected)
    assert "not count for this code" in error_in(tmp_path, meeting, record, "--code", "--tracker", tracker)
    with pytest.raises(CommandError, match="not on the record's roll"):
        verify(tmp_path, record, "--code")


@pytest.mark.slow
@cannot("an organiser", "hide from a voter that the weights so far are unequal")
@pytest.mark.parametrize("weights", [(2, 1, 3), (2, 2, 2)])
async def test_a_voter_is_warned_of_unequal_weights(
    weights: tuple[int, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "record").write_bytes(await Meeting().create("secret", weights).record())
    monkeypatch.setattr("sys.stdin", io.StringIO(write_code(0)))
    run_helper(encryption, tmp_path / "record", "--choice", "1:0", "--choice", "2:0")
    assert ("unequal weights" in capsys.readouterr().err) == (1 in weights)


# --- a gateway ---------------------------------------------------------------------------------------------------


@cannot("a gateway, without codes", "change a confirmed ballot, unless voters may vote again")
@both_kinds
def test_a_gateway_that_knows_the_credential_cannot_change_the_first_ballot(kinds: str) -> None:
    meeting = Meeting().create(kinds)
    (first,) = meeting.vote(YES)
    other = meeting.ballot(0, NO)
    assert meeting.cast(other, other._replace(record_id=first.record_id)) == [Outcome.NULLIFIER_USED] * 2
    assert counts(meeting) == [1, 1, 0, 0, 1, 0]


@cannot("a gateway, with codes", "vote for a listed voter, or alter that voter's ballot")
@both_kinds
def test_a_gateway_cannot_forge_a_listed_voters_ballot(kinds: str) -> None:
    meeting = Meeting().create(kinds, FIVE, revote=True)
    own, theirs, at = meeting.ballot(99), meeting.ballot(0, NO), 0 if kinds == "secret" else 32
    plain = theirs._replace(kind=KIND_OPEN, content=bytes([1, 0, 0, 0, 1, 0]))
    outcomes = meeting.cast(own, own._replace(nullifier=theirs.nullifier), plain)
    assert outcomes == [Outcome.NOT_ON_ROLL, Outcome.NOT_ALLOWED, Outcome.NOT_ALLOWED]
    renamed = own.content[:at] + theirs.nullifier + own.content[at + 32 :]
    assert_no_block_takes(meeting, theirs._replace(content=renamed))
    altered = theirs.content[:64] + own.content[64:70] + theirs.content[70:]
    assert_no_block_takes(meeting, theirs._replace(content=altered))


@cannot("a gateway, with a roll", "revoke a voter who has voted")
@cannot("a gateway, with a roll", "change a weight")
@cannot("a gateway, with a roll", "change the roll after `freeze` or the end")
@pytest.mark.parametrize("ends", [False, True])
def test_the_roll_changes_only_as_the_rules_allow(ends: bool) -> None:
    meeting = Meeting().create("open", FIVE)
    meeting.vote(YES)
    for entries in ([(0, 0)], [(0, 2)], [(1, 2)], [(1, 0), (1, 2)]):
        assert not meeting.change_roll(entries).succeeded
    assert meeting.change_roll([(7, 1), (2, 0)], freeze=not ends).succeeded
    if ends:
        meeting.do("close")
    for entries in ([(8, 1)], [(3, 0)]):
        assert not meeting.change_roll(entries).succeeded


@cannot("a gateway, with a roll", "hide a change of the roll")
async def test_the_record_shows_every_change_of_the_roll(tmp_path: Path) -> None:
    meeting = Meeting().create("open", FIVE, opens_at=1_710_000_000)
    meeting.node.mine(1_710_000_000)
    assert meeting.change_roll([(4, 0), (99, 1)]).succeeded
    meeting.finish()
    record = await meeting.record()
    assert verify(tmp_path, record)["roll_changes"] == 2
    assert "the roll is not" in error_in(
        tmp_path, meeting, with_entry(record, "roll", entries_of(record)["roll"][:-80])
    )


@cannot("any gateway", "cancel or reopen an election that is closed")
@both_kinds
def test_an_election_that_is_over_stays_so(kinds: str) -> None:
    meeting = Meeting().create(kinds)
    meeting.vote(*[NO] * 5)
    meeting.close() if kinds == "secret" else meeting.do("close")
    assert not meeting.send("cancel", 1).succeeded
    assert not meeting.send("extend", 1, meeting.node.distant_end_s() + 1).succeeded


@cannot("any gateway", "date a ballot far ahead, so that no later one replaces it")
def test_a_ballot_from_the_future_does_not_block_its_voter() -> None:
    meeting = Meeting().create("open", FIVE, revote=True)
    ahead = meeting.ballot(0, YES)._replace(cast_at=1000 * meeting.node.chain.head.timestamp + 15_001)
    assert meeting.cast(ahead, meeting.ballot(0, NO)) == [Outcome.DEFERRED, Outcome.ACCEPTED]


@cannot("any gateway", "pass off an old state as final")
async def test_an_old_record_is_never_valid(tmp_path: Path) -> None:
    meeting = Meeting().create("open", closes_at=1_700_000_100, delivery_grace_s=0)
    meeting.vote(YES)
    old = await meeting.record()  # its end is long past by now, but its block does not know that it was extended
    meeting.do("extend", 1_700_000_200)
    assert meeting.cast(meeting.ballot(1, NO), meeting.ballot(2, NO)) == [Outcome.ACCEPTED] * 2
    meeting.node.mine(1_700_000_200)
    new = await meeting.record()
    assert [verify(tmp_path, record)["exit"] for record in (old, new)] == [3, 0]
    assert error_in(tmp_path, meeting, with_entry(old, "head.json", entries_of(new)["head.json"]))


@cannot("any gateway", "make `election encrypt --genesis` use a key of its own")
async def test_encrypt_takes_only_the_networks_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    meeting, name = Meeting().create(weights=FIVE), "storage.rlp"
    theirs, made_up = await Meeting(seed=6).create(weights=FIVE).record(), Meeting(LoneNode(9)).create(weights=FIVE)
    record, archive = await meeting.record(), entries_of(theirs)[f"{meeting.paper.definition.uuid}.bel"]
    monkeypatch.setattr("sys.stdin", io.StringIO(write_code(0)))
    for forged, words in (
        (archive, "is a bare archive"),
        (with_entry(record, ".bel", archive), "is not the chain's"),
        (with_entry(record, name, entries_of(theirs)[name]), "not proven"),
        (await made_up.record(), "the network"),
    ):
        (tmp_path / "record").write_bytes(forged)
        with pytest.raises(CommandError, match=words):
            run_helper(encryption, tmp_path / "record", *meeting.genesis_option(tmp_path))


@pytest.mark.slow
@cannot("a gateway, with codes", "pass off a twin election to a command that is given the slip's link and `--genesis`")
@both_kinds
@pytest.mark.parametrize("shown", ["8", "12345678-9abc-4def-8123-456789abcdef"])
async def test_a_record_must_be_of_the_links_election(
    kinds: str, shown: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    meeting = Meeting()
    meeting.id = election_id_of_text(shown)
    (tmp_path / "open").write_bytes(await meeting.create(kinds, FIVE).record())
    ballots = meeting.vote(*[YES] * 5)
    meeting.finish()
    record = await meeting.record()

    def encrypt(typed: str) -> str:
        monkeypatch.setattr("sys.stdin", io.StringIO(typed))
        assert run_helper(encryption, tmp_path / "open", "--choice", "1:0", "--choice", "2:0")[0] == 0
        return capsys.readouterr().err

    def check(typed: str) -> str:
        monkeypatch.setattr("sys.stdin", io.StringIO(typed))
        verdict = verify(tmp_path, record, "--code", *meeting.genesis_option(tmp_path))
        assert verdict["exit"] == 0
        return str(verdict["notes"])

    def links(*ids: object) -> Iterator[str]:
        for id_ in ids:
            link = f"https://vote.example/v/{id_}#{write_code(0)}"
            yield f"<{link}>."
            yield link.replace("#", "/?from=mail#").upper()
            yield f"https://filter.example/?url={quote(quote(link, safe=''))}&more=1"
            yield "".join(f"%{byte:02x}" for byte in link.encode())

    for command in (encrypt, check):
        for link in links(shown, f"00{meeting.id}", hex(meeting.id), UUID(int=meeting.id)):
            assert "Compare the election's id" not in command(link)
        for link in links(7, f"{meeting.id}0", "00000008-0000-4000-8000-000000000000", f"{shown}/../../v/7"):
            with pytest.raises(CommandError, match=f"the record of election {shown}") as refusal:
                command(link)
            assert write_code(0) not in str(refusal.value)
        advice = command(write_code(0))
        assert f"/v/{shown}" in advice
        assert f"/v/{meeting.id}" in advice
    assert f"/v/{shown}" in verify(tmp_path, record, "--tracker", meeting.tracker(ballots[0]))["notes"][-1]


@pytest.mark.slow
async def test_a_twin_election_without_a_roll_does_not_pass_for_the_codes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    meeting = Meeting().create("secret", FIVE)
    meeting.id = 2
    (tmp_path / "record").write_bytes(await meeting.create("secret").record())
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{write_code(0)}\n" * 2))
    run_helper(encryption, tmp_path / "record", "--choice", "1:0", "--choice", "2:0")
    assert "not your election" in capsys.readouterr().err
    meeting.vote(YES, *[NO] * 4)  # the gateway has made up four voters, so the result shows it the choice of the fifth
    meeting.finish()
    verdict = verify(tmp_path, await meeting.record(), "--code", *meeting.genesis_option(tmp_path))
    assert (verdict["exit"], "not your election" in verdict["not_shown"][0]) == (3, True)


# --- trustees ----------------------------------------------------------------------------------------------------


@cannot("fewer trustees than are needed", "open a ballot, unless the chain forks")
def test_one_share_opens_nothing_where_two_do() -> None:
    meeting = Meeting().create()
    (ballot,) = meeting.vote(YES)
    first = Ciphertext(ballot.content[32:64], ballot.content[64:96])

    def opened(threshold: int, *places: int) -> bytes:
        parts = {at + 1: trustees.Decryption((group.multiply(meeting.shares[at], first.alpha),), ()) for at in places}
        return trustees.decrypt_sums([trustees.TrusteeGroup(threshold, b"", (b"",) * 3)], parts, [first])[0]

    assert opened(2, 0, 2) == group.GENERATOR
    assert not {opened(1, place) for place in range(3)} & {group.IDENTITY, group.GENERATOR}


@cannot("fewer trustees than are needed", "start the count before the end, or with too few voters")
def test_the_chain_takes_no_early_decryption() -> None:
    meeting = Meeting().create(revote=True)
    meeting.vote(*[YES] * 5)
    assert not meeting.decrypt(0)
    meeting.do("close")
    assert not meeting.decrypt(0)
    meeting.id = 2
    meeting.create(revote=True).vote(*[YES] * 4)
    assert meeting.cast(meeting.ballot(0)) == [Outcome.ACCEPTED]  # five ballots, but four voters
    meeting.close()
    assert not meeting.decrypt(0)


@cannot("fewer trustees than are needed", "change or block the result")
@cannot("enough trustees to decrypt", "change the result")
def test_trustees_can_publish_only_the_true_counts() -> None:
    meeting = Meeting().create()
    meeting.vote(YES, YES, YES, NO, NO)
    meeting.close()
    assert not any(meeting.decrypt(place, forged_decryption(meeting, place)) for place in range(3))
    assert meeting.decrypt(1)
    assert meeting.decrypt(2)
    assert not meeting.send("count", 1, [2, 2, 3, 0, 2, 3], key=VALIDATOR_KEYS[1]).succeeded
    meeting.do("count", [3, 3, 2, 0, 3, 2])


# --- validators --------------------------------------------------------------------------------------------------


@cannot("one validator", "cast in, change or end an election of which it is no registrar")
@pytest.mark.parametrize("key", [VALIDATOR_KEYS[0], ALICE], ids=["validator", "stranger"])
def test_an_election_belongs_to_its_registrars(key: SigningKey) -> None:
    meeting = Meeting().create("open", FIVE)
    assert meeting.cast(meeting.ballot(0), key=key) == []
    assert not meeting.change_roll([(9, 1)], key=key).succeeded
    for name, *arguments in (("close",), ("cancel",), ("extend", meeting.node.distant_end_s() + 1), ("create", b"{}")):
        assert not meeting.send(str(name), 1, *arguments, key=key).succeeded
    meeting.do("close")
    assert not meeting.send("delivered", 1, meeting.stored.closes_at, key=key).succeeded


# --- time, room and organisers -----------------------------------------------------------------------------------


@pytest.mark.slow
@cannot("one validator", "drop ballots that came before a gateway was asked to close, within the limits on backdating")
@pytest.mark.parametrize("network", [1, 2], indirect=True)
async def test_a_backdated_close_drops_no_ballot(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    async with network.gateway() as (gateway, api):
        await create(api, revote=True)
        for voter in "ab":
            assert (await answer(api, voter, YES, voter)).status_code == 200
        await until(lambda: time.time() >= network.node.chain.head.timestamp + 1, "the last block's second is over")
        network.backdating = itertools.cycle([True, False])
        with monkeypatch.context() as patch:
            patch.setattr(gateway.ballots, "due", lambda _: 0.05)  # the ballots gather, and the close overtakes them
            for voter in "cde":
                assert (await answer(api, voter, NO, voter, wait=0)).status_code == 202
            assert (await change(api, "close")).status_code == 200
        await until(lambda: not gateway.elections.pending_ballots(1), "the ballots are final")
        assert counts(Meeting(network.node))[-2:] == [2, 3]


@pytest.mark.slow
@cannot("a voter", "fill a gateway's journal with one code")
async def test_one_code_leaves_room_for_the_others(network: Network) -> None:
    meeting = Meeting(network.node)

    async def vote(voter: int, name: int) -> int:
        body = {"code": write_code(voter), "answers": YES, "transaction_id": f"{voter} {name}"}
        return (await change(api, "ballot", body, wait=0)).status_code

    async with network.gateway(limits=LimitsConfig(pending_max=10)) as (_, api):
        await create(api, credentials="codes", revote=True)
        await change(api, "roll", {"add": [{"credential": group.point_text(meeting.key_of(one))} for one in (0, 1)]})
        network.mining = False
        assert [await vote(0, name) for name in range(12)] == [202] * 4 + [429] * 8
        assert [await vote(0, 1), await vote(1, 0)] == [202, 202]
    async with network.gateway() as (gateway, api):
        assert await vote(0, 12) == 429, "a restart makes no room"
        network.mining = True
        await until(lambda: not gateway.elections.pending_ballots(1), "the ballots are final")
        assert await vote(0, 12) in (200, 202)


@pytest.mark.slow
@cannot("another organiser, or a backend", "close, cancel or extend an organiser's election, or change its roll")
async def test_an_election_belongs_to_the_name_of_its_key(network: Network) -> None:
    keys = [key_for(*one.split()) for one in ("organise", "organise", "organise read", "vote", "admin")]
    owner, namesake, other, backend, admin = ({"X-API-Key": key, "Prefer": "wait=20"} for key, _ in keys)
    body, later = MEETING | {"roll": True}, {"closes_at": MEETING["closes_at"] + 1}
    calls = {"roll": {"add": [{"voter_id": "ann"}]}, "extend": later, "close": None, "cancel": None}
    async with network.gateway(api_keys=[entry for _, entry in keys]) as (_, api):
        assert (await api.post("/api/elections", body, **owner)).json()["organiser"] == "organise"
        repeats = [await api.post("/api/elections", body, **who) for who in (namesake, admin, other)]
        assert [one.status_code for one in repeats] == [200, 200, 409]
        for name, given in calls.items():
            for who in (other, backend):
                assert (await api.post(f"/api/elections/1/{name}", given, **who)).status_code == 403
        assert (await api.post("/api/elections/1/roll", calls["roll"], **namesake)).status_code == 200
        vote = {"election_id": 1, "voter_id": "ann", "answers": YES}
        assert [(await api.post("/api/votes/submit", vote, **who)).status_code for who in (owner, backend)] == [
            403,
            200,
        ]
        for name, who in (("extend", admin), ("close", owner)):
            assert (await api.post(f"/api/elections/1/{name}", calls[name], **who)).status_code == 200


@cannot("any gateway, since version 2", "cast a ballot that is dated after the planned end")
@cannot("any gateway, since version 2", "hide that a ballot came after the end")
def test_a_late_ballot_is_refused_or_shown() -> None:
    meeting = Meeting().create("open", FIVE, delivery_grace_s=3600)
    end_ms = meeting.stored.end_ms
    meeting.node.mine(end_ms // 1000 + 58 * 60)
    ballots = [meeting.ballot(voter)._replace(cast_at=end_ms - voter) for voter in (0, 1)]
    assert meeting.cast(*ballots) == [Outcome.TOO_LATE, Outcome.ACCEPTED]
    assert meeting.stored.late == 1


@cannot("any gateway, since version 2", "set an end or a grace of more than eleven years")
@cannot("one validator, since version 2", "create an election, unless genesis lets anyone")
def test_nobody_gives_the_trustees_work_without_an_end() -> None:
    chain = SecretChain()
    assert not create_election(chain, closes_at=TIME_MAX).succeeded
    assert not create_election(chain, grace=12 * 365 * 86_400).succeeded
    assert not create_election(chain, key=KEYS[0]).succeeded
    assert create_election(chain).succeeded


@cannot("any gateway, since version 2", "make a secret ballot count for another text of its motion")
def test_a_secret_ballot_is_bound_to_the_text_that_its_voter_saw() -> None:
    meeting = Meeting().create("secret", FIVE)
    shown = replace(meeting.paper.definition, questions=(BOARD, MOTION._replace(description="Yes means no.")))
    key = storage.trustees_key(meeting.node.chain.state(), meeting.stored)
    form = paper_of(shown, sha256(write_definition(shown)).digest(), key).form
    assert form is not None
    content = encrypt_and_pack(form, meeting.secret_of(0), bytes([1, 1, 0, 0, 1, 0]), meeting.draw)
    assert_no_block_takes(meeting, meeting.ballot(0)._replace(content=content))


@cannot(
    "validators who choose new trustees, since version 2",
    "take the membership from the trustees of an unfinished election",
)
def test_new_ceremonies_leave_an_election_its_trustees() -> None:
    chain = SecretChain()
    chain.propose(KEYS[:2])
    chain.make_key()
    chain.create(1)
    for key in KEYS[:2] * RECENT_CEREMONIES:
        assert chain.send(key, TRUSTEES, "propose", [GATEWAY.address], 1).succeeded
    assert is_trustee(chain.state(), TRUSTED[0].address)


# --- ballots that rank or score ----------------------------------------------------------------------------------


@cannot("a voter who ranks or scores", "cast an answer that no trustee can shuffle")
def test_a_ranking_outside_the_group_gets_into_no_block(monkeypatch: pytest.MonkeyPatch) -> None:
    meeting = Meeting().create(questions=(SCHULZE,))
    monkeypatch.setattr(encrypting, "marks_point", lambda _: group._TORSION)
    assert_no_block_takes(meeting, meeting.ballot(0, [{"Ada": 1}]))


@pytest.mark.slow
@cannot("a voter who ranks or scores", "make nonsense count, or stop the count with it")
async def test_nonsense_in_a_ranking_is_counted_as_invalid(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encrypting, "marks_point", lambda row: points.marks_point(b"hidden" * (row == b"\0\1\1") + row))
    ranking = Ranking().shuffle_and_decrypt()
    ranking.attest()
    verdict = verify(tmp_path, await ranking.record())
    assert (verdict["exit"], verdict["questions"][0]["invalid_count"]) == (0, 1)
    assert verdict["questions"][0]["pairs"]["Cy"] == {"Ada": 0, "Bo": 1, "Cy": 0}


@pytest.mark.slow
@cannot("fewer trustees than are needed, on the board", "replace a ballot in a shuffle")
@cannot("fewer trustees than are needed, on the board", "spoil a ballot in a decryption")
@cannot("fewer trustees than are needed, on the board", "stop the count")
async def test_a_trustee_who_lies_in_every_step_changes_nothing(tmp_path: Path) -> None:
    ranking = Ranking()
    for honest in (1, 2, 1):
        count = ranking.count
        lie = count._replace(tally=(count.tally[1], *count.tally[1:]))
        if count.is_shuffled:
            ranking.upload(3, factors.decrypt_list(count.form, ranking.shares[2], lie.tally, ranking.draw))
        else:
            ranking.upload(3, lie.make_upload(ranking.shares[2]))
        ranking.upload(honest)
    ranking.upload(2)
    ranking.attest()
    verdict = verify(tmp_path, await ranking.record())
    assert (verdict["exit"], verdict["questions"][0]["order"], len(ranking.count.refused)) == (0, ORDER, 3)
