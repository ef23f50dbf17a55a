"""Turns a vote into the voter's key and the ballot's content: plain, sealed, signed or secret."""

import base64
import re
import uuid
from collections.abc import Callable, Mapping, Sequence

from chain.election.content import KIND_OPEN, KIND_SEALED, KIND_SECRET, KIND_SIGNED, Paper, kinds_taken, tracker
from chain.election.question import OPTIONS_MAX, Answer, InvalidAnswer, Question, marks_of
from chain.election.signed import check_signed, sign_ballot
from chain.rules import Rules
from chain.secret.ballot import InvalidBallot, check_signature, derive_credential, read_ballot_leniently
from chain.secret.codes import public_credential, read_code
from chain.secret.group import Proof, holds, multiply_base
from chain.secret.packed import check_and_pack, decode_packed, encrypt_and_pack, unpack_ballot
from gateway.elections.nullifier import ElectionKey
from gateway.messages.problems import Invalid, Problem, Unavailable, not_valid
from gateway.messages.requests import VoteRequest
from light.checking.records import Ballot
from light.reading.definitions import option_number
from serving.admission.overload import JOB_WEIGHT
from serving.disk.keyfiles import random_scalar
from serving.process.batcher import Batcher
from serving.process.workers import compute

# The number of an option, accepted without the election's definition. It is only in the journal: see `completed`.
# New ballots of this kind need `auto_create`. Releases before 2.0 made them in any outage.
KIND_CHOICE = 255
AT_ONCE = 200  # maximum number of packed ballots checked in one batch, which takes about 0.1 s
GATHER_S = 0.08  # after a check of several ballots, the next ones gather for this long
PACKED_BYTES = 2 << 10  # a packed ballot weighs one place in the threads, and one more for each so many bytes
SIGNED_SHARE = 4  # a signature weighs this many times less than a ballot's encryption
CODED_WEIGHT = 4  # a packed ballot weighs this many times more if its signature is checked on its own first
AGE_PATTERN = "^([0-9]{1,20}) ([0-9]{1,76}) ([0-9]{1,76})$"  # milliseconds, challenge and response

# Takes a voter's key, and a ballot's signature if the voter has made one. Raises Problem to refuse the voter.
Admit = Callable[[bytes, bytes], None]
Content = tuple[bytes, str, int, bytes]  # the voter's key, the transaction id, the kind, and the content


def voter_key(key: ElectionKey, paper: Paper, voter_id: str) -> bytes:
    """The key under which a voter whom a backend names is on the roll, and votes. Raises InvalidId."""
    if paper.definition.is_secret:
        return public_credential(paper.definition.uuid, key.voter_code(voter_id))
    return key.nullifier(voter_id)


def chosen_marks(questions: Sequence[Question], vote: VoteRequest) -> bytes:
    """The marks of a vote's `choice`, `choices` or `answers`. Raises Invalid, whose text never shows the choice."""
    name = "answers"
    answers = vote.answers
    if answers is None:
        name = "choices" if vote.choice is None else "choice"
        answers = (vote.choices or () if vote.choice is None else (vote.choice,),)
        if len(questions) > 1:
            detail = f"This election has {len(questions)} questions: send 'answers', with a list for each of them."
            raise Invalid("not-valid", detail)
    if len(answers) != len(questions):
        raise Invalid("not-valid", f"answers: {len(answers)} lists, expected {len(questions)}: one for each question.")
    marks = b""
    for place, (question, answer) in enumerate(zip(questions, answers, strict=True)):
        field = f"answers[{place}]" if name == "answers" else name
        try:
            marks += question.marks_of(_as_defined(question, answer, field))
        except InvalidAnswer as error:
            where = f"answers: question {place + 1}" if len(questions) > 1 else name
            raise Invalid("choice-outside", f"{where if question.is_summed else field}: {error}.") from None
    return marks


def _as_defined(question: Question, answer: Sequence[int | str] | Mapping[str, int], field: str) -> Answer:
    """An answer with the numbers of its chosen options, or with their names as the definition spells them."""
    names = question.names
    if not question.is_summed and not field.startswith("answers"):
        example = f"[{{NAME: {question.type.upper()}, ...}}]"
        raise Invalid("choice-outside", f"{field}: this question asks for {question.type}s: send 'answers': {example}.")
    found = [number for choice in answer if (number := option_number(names, choice)) is not None]
    if len(found) < len(answer):
        each = f"Each {'key' if isinstance(answer, Mapping) else 'choice'} in {field}"
        what = {"choice": "'choice'", "choices": "Each choice"}.get(field, each)
        raise Invalid("choice-outside", f"{what} must be an option's name or its number (0 to {len(names) - 1}).")
    if not isinstance(answer, Mapping):
        return found
    if len(set(found)) < len(found):
        raise InvalidAnswer("an option is named twice")
    return {names[number]: mark for number, mark in zip(found, answer.values(), strict=True)}


def _require_transaction_id(paper: Paper, vote: VoteRequest) -> None:
    if paper.definition.revote and vote.transaction_id is None:
        detail = (
            "transaction_id: missing. Voters may vote again in this election, and only a new transaction_id tells a "
            "change of mind from a retry."
        )
        raise Invalid("not-valid", detail)


# --- ballots that nobody signs -----------------------------------------------------------------------------------


class PlainContents:
    """Makes the open and sealed ballots of an election whose voters have no credentials.

    `paper` is None if the election is unknown. Only a sealed ballot or an option's number can be made then.
    """

    __slots__ = ("_by_choice", "_key", "_kinds", "_paper", "_rules")

    def __init__(self, key: ElectionKey, paper: Paper | None, rules: Rules) -> None:
        self._key = key
        self._paper = paper
        self._rules = rules
        self._kinds = (KIND_OPEN, KIND_SEALED) if paper is None else kinds_taken(paper.definition)
        self._by_choice: dict[int | str | None, bytes] = {}  # the marks of each `choice` so far

    def is_for(self, key: ElectionKey, paper: Paper | None, rules: Rules) -> bool:
        """Whether this was made from these very objects, and so can serve further requests."""
        return self._key is key and self._paper is paper and self._rules is rules

    def make(self, vote: VoteRequest, admit: Admit) -> Content:
        """Raises Problem if the election is certain to refuse the vote, or must be known to judge it."""
        paper = self._paper
        key = self._key
        if vote.voter_id is None or vote.signed_vote is not None:
            if paper is None:
                raise _not_readable("try again")
            raise Invalid("not-valid", "The voters of this election have no codes: send 'voter_id', and no signature.")
        nullifier = made_from = key.nullifier(vote.voter_id)
        admit(nullifier, b"")
        kind = KIND_OPEN if vote.encrypted_vote is None else KIND_SEALED
        if kind not in self._kinds:
            taken = "sealed ballots ('encrypted_vote')" if kind == KIND_OPEN else "open ballots ('choice')"
            raise Invalid("not-allowed", f"This election takes only {taken}.")
        if vote.encrypted_vote is not None:
            content = vote.encrypted_vote.encode()
            if len(content) > self._rules.sealed_bytes_max:
                raise _too_large(len(content), self._rules)
            if paper is not None and paper.definition.revote:
                made_from += content
        elif paper is None:
            kind = KIND_CHOICE
            content = _number(vote.choice)
        else:
            _require_transaction_id(paper, vote)
            content = self._by_choice.get(vote.choice) or chosen_marks(paper.definition.questions, vote)
            if vote.choice is not None and len(self._by_choice) < 2 * OPTIONS_MAX:
                self._by_choice[vote.choice] = content
        return nullifier, vote.transaction_id or key.made_transaction_id(made_from), kind, content


def _number(choice: int | str | None) -> bytes:
    if not isinstance(choice, int):  # even "2" may be the name of an option, not its number
        raise _not_readable("try again, or send 'choice' as a number")
    if not 0 <= choice < OPTIONS_MAX:
        raise Invalid("choice-outside", f"'choice' must be an option's name or its number (0 to {OPTIONS_MAX - 1}).")
    return bytes((choice,))


def completed(paper: Paper, ballot: Ballot) -> Ballot | None:
    """A ballot as the chain takes it, now that its election is known. None if its choice is not an answer there."""
    if ballot.kind != KIND_CHOICE:
        return ballot
    try:
        return ballot._replace(kind=KIND_OPEN, content=marks_of(paper.definition.questions, [ballot.content]))
    except InvalidAnswer:
        return None


def _not_readable(advice: str) -> Problem:
    return Unavailable("no-validator", f"No validator can provide the election's definition now: {advice}.")


def _too_large(size: int, rules: Rules) -> Problem:
    """Build the error for a ballot that is too large under the current rules, but would fit under newer rules."""
    detail = (
        f"'encrypted_vote' has {size:,} bytes in UTF-8, and at most {rules.sealed_bytes_max:,} are allowed until the "
        f"network's rules change. The rules are at version {rules.version}; validators can vote for a newer version."
    )
    return Invalid("not-valid", detail)


# --- ballots that the voter's credential signs ---------------------------------------------------------------------


class PackedChecks:
    """Checks packed ballots in batches: a large batch takes only slightly longer than a small one.

    A lone ballot is checked at once. Ballots that arrive during a check, or in the pause after it, form the next batch.
    """

    def __init__(self) -> None:
        self._checks = Batcher(_check_batch, size_max=AT_ONCE, pause_s=lambda count: GATHER_S * (1 < count < AT_ONCE))

    async def check(self, paper: Paper, packed: bytes) -> None:
        """Check a ballot. Raises InvalidBallot."""
        batch = self._checks.add((paper, packed), key=paper.fingerprint)
        position = len(batch.items) - 1
        if (error := (await batch.result()).get(position)) is not None:
            raise error


async def _check_batch(ballots: list[tuple[Paper, bytes]]) -> dict[int, Exception]:
    """Check ballots of one election. Returns the error of each invalid ballot, by its position."""
    try:
        return dict(await compute(list, ballots[0][0].faults([packed for _, packed in ballots])))
    except Exception as error:  # pass the error to every caller in this batch
        return dict.fromkeys(range(len(ballots)), error)


def weight_of(paper: Paper, vote: VoteRequest) -> int:
    """The slots in the worker threads that `signed_content` needs: see `serving.admission.overload`.

    Packed ballots are light, since many are checked together.
    """
    if paper.form is None:
        return 1 + JOB_WEIGHT // SIGNED_SHARE
    if vote.encrypted_vote is None or len(vote.encrypted_vote) > 2 * paper.signed_bytes:  # the latter is JSON
        return JOB_WEIGHT
    return (1 + paper.signed_bytes // PACKED_BYTES) * (CODED_WEIGHT if paper.definition.has_codes else 1)


async def signed_content(
    key: ElectionKey, paper: Paper, checks: PackedChecks, vote: VoteRequest, admit: Admit
) -> Content:
    """Make, or check, the ballot of a voter who has a credential. Worker threads do the arithmetic. Raises Problem.

    `admit` is called once the vote is known to come from the credential's owner, and before the slowest step.
    """
    is_secret = paper.definition.is_secret
    kind, name = (KIND_SECRET, "encrypted_vote") if is_secret else (KIND_SIGNED, "signed_vote")
    text, other = (vote.encrypted_vote, vote.signed_vote) if is_secret else (vote.signed_vote, vote.encrypted_vote)
    code = _code(key, paper, vote, name)
    if other is not None:
        raise Invalid("not-allowed", f"This election takes only {name!r}, or the answers themselves.")
    if text is not None:
        try:
            content = await _checked(paper, checks, code, text, admit)
        except InvalidBallot as error:
            raise Invalid("invalid-ballot", f"{name!r} is not valid: {error}.") from None
        return paper.signer(content), vote.transaction_id or key.made_transaction_id(content), kind, content
    _require_transaction_id(paper, vote)
    marks = chosen_marks(paper.definition.questions, vote)
    secret = derive_credential(paper.definition.uuid, code)
    admit(credential := multiply_base(secret), b"")
    if paper.form is None:
        content = await compute(sign_ballot, paper.hash, secret, marks, random_scalar)
        return credential, vote.transaction_id or key.made_transaction_id(credential + marks), kind, content
    content = await compute(encrypt_and_pack, paper.form, secret, marks, random_scalar)
    # An id that derives from the marks would show a secret choice to whoever gets the election's key.
    return credential, vote.transaction_id or str(uuid.uuid4()), kind, content


def checked_age_ms(paper: Paper, made: Content, header: str) -> int:
    """The age in a header Ballot-Age (docs/reference/protocol.md#the-age-of-a-retry). Raises Invalid.

    Only the voter may state it. Else anybody could copy a pending ballot, and have it superseded as an old one.
    """
    if (found := re.match(AGE_PATTERN, header)) is None:
        raise not_valid("Ballot-Age", header, "milliseconds, challenge and response, as decimal numbers between spaces")
    age_ms, challenge, response = map(int, found.groups())
    credential, _, kind, content = made
    prefix = f"age|{age_ms}|{tracker(paper.form, credential, b'', kind, content)}|"
    if not holds(prefix, Proof(challenge, response), [credential]):
        raise not_valid("Ballot-Age", header, "the voter's signature of this age and this ballot")
    return age_ms


def _code(key: ElectionKey, paper: Paper, vote: VoteRequest, name: str) -> str:
    """The code from which the voter's credential derives, or "" if the voter has kept it. Raises Invalid."""
    if not paper.definition.has_codes:
        if vote.voter_id is None:
            raise Invalid("not-valid", "voter_id: Field required. The voters of this election have no codes.")
        return key.voter_code(vote.voter_id)
    if vote.voter_id is not None:
        detail = f"This election knows voters by their codes: send {name!r} made with a code, and no 'voter_id'."
        raise Invalid("not-valid" if paper.definition.is_secret else "has-codes", detail)
    try:
        return "" if vote.code is None else read_code(vote.code)
    except ValueError as error:
        raise Invalid("unknown-code", f"This code is not valid: {error}.") from None


async def _checked(paper: Paper, checks: PackedChecks, code: str, text: str, admit: Admit) -> bytes:
    """The content of a ballot that was made elsewhere. Raises InvalidBallot or Problem.

    Credentials are public. So the signature comes before `admit`, or an untrusted client could use up a voter's rate
    limit.
    """

    def admit_owner(credential: bytes, response: bytes) -> None:
        if code and credential != public_credential(paper.definition.uuid, code):
            detail = "The ballot's credential is not this voter's credential."
            advice = " Get the correct one from POST /api/elections/{id}/credential."
            raise Invalid("wrong-credential", detail + advice * (not paper.definition.has_codes))
        admit(credential, response)

    form = paper.form
    if form is None:
        content = await compute(_read_signed, paper, text)
        admit_owner(paper.signer(content), content[-32:])
        return content
    if (packed := decode_packed(form, text)) is None:
        ballot = await compute(read_ballot_leniently, form, text)
        await compute(check_signature, form, ballot)
        admit_owner(ballot.credential, ballot.signature.response.to_bytes(32, "little"))
        return await compute(check_and_pack, form, ballot)
    if not code:
        await compute(lambda: check_signature(form, unpack_ballot(form, packed)))
    admit_owner(paper.signer(packed), packed[-32:])
    await checks.check(paper, packed)
    return packed


def _read_signed(paper: Paper, text: str) -> bytes:
    try:
        content = base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except ValueError:
        raise InvalidBallot("expected a signed ballot in Base64") from None
    if len(content) != paper.signed_bytes:
        raise InvalidBallot(f"the signed ballot has {len(content)} bytes, expected {paper.signed_bytes}")
    check_signed(paper.hash, content)
    if paper.marks(KIND_SIGNED, content) is None:
        raise InvalidBallot("its marks break a question's rule")
    return content
