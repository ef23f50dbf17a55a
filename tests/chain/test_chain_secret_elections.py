"""Tests secret elections on the chain: the key ceremony, encrypted ballots, decryption of their sum, and refusals."""

from copy import deepcopy

import pytest

from chain.contracts import trustees
from chain.contracts.elections import roll, storage
from chain.contracts.elections.records import Outcome
from chain.contracts.proposals import NOBODY, ProposalKind
from chain.contracts.trustees import Phase
from chain.errors import InvalidBlock
from chain.secret import ceremony, group
from chain.secret.packed import check_and_pack
from chain.secret.trustees import read_trustees
from tests.support.chain.memory_chain import (
    ELECTIONS,
    GATEWAY,
    KEYS,
    NON_MEMBER,
    START,
    TRUSTEES,
    VALIDATORS_CONTRACT,
    pack,
    word,
)
from tests.support.chain.secret_chain import BALLOTS, HOUR, TRUSTED, SecretChain


@pytest.fixture
def chain() -> SecretChain:
    made = SecretChain()
    assert made.propose(TRUSTED[:2]).succeeded
    made.make_key()
    return made


def test_election_is_counted_without_decrypting_any_single_ballot(chain: SecretChain) -> None:
    assert chain.create().succeeded
    choices = [0, 2, 2, 1, 2]
    made = [chain.ballot(voter, [choice]) for voter, choice in enumerate(choices, 1)]
    assert chain.cast(*made[:3]) == chain.cast(*made[3:], made[0])[:1] * 3 == [Outcome.ACCEPTED] * 3
    assert chain.cast(made[0], chain.ballot(1, [1])) == [Outcome.REPEATED, Outcome.NULLIFIER_USED]
    assert chain.refusal(TRUSTED[0], ELECTIONS, "decrypt", 1, chain.part(0))[0] == "NotNow"
    chain.close()
    for place in (2, 0):
        assert chain.refusal(GATEWAY, ELECTIONS, "count", 1, [1, 1, 3])[0] == "NotNow"
        assert chain.send(TRUSTED[place], ELECTIONS, "decrypt", 1, chain.part(place)).succeeded
    assert chain.view(ELECTIONS, "questionTally", 1, 0) == ((0, 0, 0), 0, 5, 5, False)
    assert chain.view(ELECTIONS, "tally", 1) == ((0, 0, 0), 5, 5)
    for false in ([1, 2, 2], [1, 1], [], [1, 1, 3, 0], [1, 1, 3 + group.ORDER]):
        assert chain.refusal(GATEWAY, ELECTIONS, "count", 1, false)[0] == "InvalidDecryption"
    assert chain.send(GATEWAY, ELECTIONS, "count", 1, [1, 1, 3]).succeeded
    assert chain.view(ELECTIONS, "questionTally", 1, 0) == ((1, 1, 3), 0, 5, 5, True)
    assert chain.view(ELECTIONS, "tally", 1) == ((1, 1, 3), 0, 5)
    assert chain.view(ELECTIONS, "decryptions", 1)[0] == (1, 3)
    assert chain.refusal(GATEWAY, ELECTIONS, "count", 1, [1, 1, 3])[0] == "NotNow"
    text = chain.view(TRUSTEES, "document", 1)
    assert read_trustees(text)[0].key == chain.election().key


@pytest.mark.slow
def test_verdicts_and_sum_do_not_depend_on_how_ballots_are_batched(chain: SecretChain) -> None:
    """Four voters cast one ballot each. Voter 1 also casts a different ballot, and then resends the original."""
    chain.create()
    first, second, third, fourth = (chain.ballot(voter, [voter % 3]) for voter in (1, 2, 3, 4))
    made = [first, second, chain.ballot(1, [0]), third, first, fourth]
    seen = set()
    for sizes in ((6,), (1, 1, 1, 1, 1, 1), (2, 3, 1), (3, 3), (1, 5)):
        other, rest, verdicts = deepcopy(chain), list(made), []
        for size in sizes:
            batch, rest = rest[:size], rest[size:]
            verdicts += other.cast(*batch)
        seen.add((*verdicts, *storage.read_encrypted(other.state(), other.stored())))
    assert len(seen) == 1
    assert verdicts.count(Outcome.ACCEPTED) == 4


def test_decryption_by_a_non_trustee_or_with_a_bad_proof_is_refused(chain: SecretChain) -> None:
    chain.create()
    chain.cast(*(chain.ballot(voter, [0]) for voter in range(1, 6)))
    chain.close()
    part = chain.part(0)
    assert chain.refusal(NON_MEMBER, ELECTIONS, "decrypt", 1, part)[0] == "NotTrustee"
    assert chain.refusal(TRUSTED[1], ELECTIONS, "decrypt", 1, part)[0] == "InvalidDecryption"
    for spoiled in (part[:-64], part[:-64] + part[-32:] + part[-64:-32]):  # no second proof, and a false one
        assert chain.refusal(TRUSTED[0], ELECTIONS, "decrypt", 1, spoiled)[0] == "InvalidDecryption"
    assert chain.send(TRUSTED[0], ELECTIONS, "decrypt", 1, part).succeeded
    assert chain.refusal(TRUSTED[0], ELECTIONS, "decrypt", 1, part)[0] == "NotNow"


def test_election_is_not_decrypted_if_cancelled_or_it_has_too_few_ballots(chain: SecretChain) -> None:
    chain.create()
    chain.create(2)
    chain.cast(*(chain.ballot(voter, [0]) for voter in range(1, 5)))
    chain.cast(*(chain.ballot(voter, [0], 2) for voter in range(1, 6)), id_=2)
    chain.close()
    chain.send(GATEWAY, ELECTIONS, "cancel", 2)
    chain.now = START + 3 * HOUR
    assert "fewer than 5" in chain.refusal(TRUSTED[0], ELECTIONS, "decrypt", 1, chain.part(0))[1][1]
    assert chain.refusal(TRUSTED[0], ELECTIONS, "decrypt", 2, chain.part(0, 2))[0] == "NotNow"


def test_invalid_proof_invalidates_its_transaction_and_block(chain: SecretChain) -> None:
    chain.create()
    found = chain.election()
    packed = bytearray(check_and_pack(found, chain.ballot(1, [0])))
    packed[-1] ^= 1
    data = BALLOTS.encode_call("castBatch", 1, pack((bytes(packed[:32]), word(1), 2, bytes(packed))))
    transaction = chain.sign(GATEWAY, ELECTIONS, data, gas_limit=100_000_000)
    assert chain.take([transaction]) == ()
    assert chain.dropped[0][1].reason == "invalid secret ballot"
    transaction.checked_for = found.fingerprint  # as a dishonest validator would do
    block = chain.build([transaction]).block
    transaction.checked_for = ""
    with pytest.raises(InvalidBlock, match="invalid secret ballot"):
        chain.check(block)


def test_ballot_is_accepted_only_under_its_own_credential(chain: SecretChain) -> None:
    chain.create()
    packed = check_and_pack(chain.election(), chain.ballot(1, [0]))
    other = group.multiply_base(2)
    data = BALLOTS.encode_call("castBatch", 1, pack((other, word(1), 2, packed), (packed[:32], word(2), 1, packed)))
    (receipt,) = chain.take([chain.sign(GATEWAY, ELECTIONS, data, gas_limit=100_000_000)])
    event = BALLOTS.decode_event(receipt.event_logs[0])
    assert event is not None
    assert list(event[1][-1]) == [Outcome.NOT_ALLOWED] * 2


def test_only_listed_credentials_vote_in_an_election_with_codes(chain: SecretChain) -> None:
    chain.create(credentials="codes")
    assert chain.cast(chain.ballot(8, [0])) == [Outcome.NOT_ON_ROLL]
    listed = roll.pack_entries((group.multiply_base(voter), 1) for voter in range(1, 9))
    assert chain.send(GATEWAY, ELECTIONS, "changeRoll", 1, False, listed).succeeded
    assert chain.cast(chain.ballot(8, [0]), chain.ballot(9, [0])) == [Outcome.ACCEPTED, Outcome.NOT_ON_ROLL]


def test_a_secret_election_can_be_cancelled_only_until_trustees_may_decrypt(chain: SecretChain) -> None:
    chain.create()
    chain.create(2)
    chain.close()
    assert chain.refusal(GATEWAY, ELECTIONS, "cancel", 1) == ("ElectionNotOpen", (1, 4))
    chain.now = START + 2 * HOUR - 1  # the last second of delivery
    assert chain.send(GATEWAY, ELECTIONS, "cancel", 2).succeeded


def test_complaint_restarts_the_ceremony_and_a_majority_can_renew_the_key(chain: SecretChain) -> None:
    first = chain.view(TRUSTEES, "ceremony", 1)[-1]
    chain.propose(TRUSTED[:2])
    chain.begin_key()
    assert chain.view(TRUSTEES, "ceremony", 2)[2] == Phase.CONFIRM
    receipt = chain.send(TRUSTED[0], TRUSTEES, "complain", 2, 3)
    names = [event[0] for log in receipt.event_logs if (event := trustees.ABI.decode_event(log))]
    assert names == ["ShareRejected", "CeremonyBegun"]
    assert chain.view(TRUSTEES, "ceremony", 2)[2] == Phase.ABANDONED
    assert chain.view(TRUSTEES, "keyInForce") == 1
    chain.make_key()
    assert chain.view(TRUSTEES, "keyInForce") == 3
    assert chain.view(TRUSTEES, "ceremony", 3)[-1] != first


@pytest.mark.parametrize("rules", [1, 2])
def test_a_removed_validators_vote_for_trustees_does_not_count(rules: int) -> None:
    chain = SecretChain(rules)
    removed, first, second = KEYS[:3]
    assert chain.propose([removed]).succeeded
    for key in (first, second):
        chain.send(key, VALIDATORS_CONTRACT, "propose", ProposalKind.REMOVE_VALIDATOR, removed.address, NOBODY)
    assert set(chain.validators) == {first.address, second.address}

    # Two votes are needed. With that of the removed validator, this one would be the second.
    assert chain.propose([first]).succeeded
    assert chain.view(TRUSTEES, "ceremonyCount") == 0

    assert chain.propose([second]).succeeded
    assert chain.view(TRUSTEES, "ceremonyCount") == 1


def test_complaints_are_counted_and_limited_per_trustee() -> None:
    chain = SecretChain()
    chain.propose(TRUSTED[:2])
    for number in range(1, trustees.COMPLAINTS_MAX + 1):
        assert chain.send(TRUSTED[1], TRUSTEES, "complain", number, 3).succeeded
    last = chain.view(TRUSTEES, "ceremonyCount")
    assert chain.refusal(TRUSTED[1], TRUSTEES, "complain", last, 3)[0] == "TooManyComplaints"
    assert chain.send(TRUSTED[0], TRUSTEES, "complain", last, 3).succeeded
    assert chain.view(TRUSTEES, "complaints", last + 1) == ((1, 3, 0), (0, 0, 4))
    chain.propose(TRUSTED[:2])  # when validators vote for a new ceremony, the complaint counts start at 0
    assert chain.view(TRUSTEES, "complaints", last + 2) == ((0, 0, 0), (0, 0, 0))


def test_trustee_sends_one_message_per_round_and_only_in_that_round() -> None:
    chain = SecretChain()
    assert chain.refusal(NON_MEMBER, TRUSTEES, "propose", [KEYS[0].address], 1)[0] == "NotValidator"
    assert chain.refusal(TRUSTED[0], TRUSTEES, "propose", [key.address for key in TRUSTED], 1)[0] == "InvalidSet"
    chain.propose(TRUSTED[:2])
    secrets = ceremony.new_secrets(1, 3, 2, chain.draw)
    part = ceremony.certificate(secrets, chain.draw).encode(), ceremony.commitment(secrets)
    assert chain.refusal(TRUSTED[0], TRUSTEES, "deal", 1, b"{}", b"")[0] == "NotNow"
    assert chain.refusal(TRUSTED[1], TRUSTEES, "commit", 1, *part)[0] == "InvalidPart"
    assert chain.refusal(NON_MEMBER, TRUSTEES, "commit", 1, *part)[0] == "NotTrustee"
    assert chain.send(TRUSTED[0], TRUSTEES, "commit", 1, *part).succeeded
    assert chain.refusal(TRUSTED[0], TRUSTEES, "commit", 1, *part)[0] == "AlreadySaid"
    assert chain.view(TRUSTEES, "ceremony", 1)[3] == tuple(key.address for key in TRUSTED[1:])


def test_an_election_made_before_the_first_key_opens_once_there_is_one() -> None:
    chain = SecretChain()
    assert chain.create().succeeded
    assert chain.view(ELECTIONS, "text", 1) == ""
    assert chain.refusal(GATEWAY, ELECTIONS, "castBatch", 1, pack((word(1), word(1), 2, b"")))[0] == "ElectionNotOpen"
    chain.propose(TRUSTED[:2])
    chain.make_key()
    assert chain.cast(chain.ballot(1, [0])) == [Outcome.ACCEPTED]
