"""Elections and random numbers for tests of encrypted ballots."""

import random
from collections.abc import Sequence

from chain.election.question import Option, Question
from chain.secret import group
from chain.secret.ballot import BallotForm, EncryptedBallot, encrypt_with_commitments

SECRETS = (1234567, 7654321)  # coefficients of the secret polynomial; two of three trustees can decrypt


def draws(seed: int) -> group.Draw:
    """A source of random scalars, with a seed for repeatable tests."""
    source = random.Random(seed)
    return lambda: source.randrange(group.ORDER)


def election(*, low: int = 1, high: int = 1, blank: bool = False, options: int = 3) -> BallotForm:
    question = Question("Which?", tuple(Option(str(number)) for number in range(options)), low, high, blank)
    return BallotForm("P1ws6xpXWNbhWB", "fingerprint", group.multiply_base(SECRETS[0]), (question,))


def encrypt_ballot(form: BallotForm, credential: int, choices: Sequence[int], draw: group.Draw) -> EncryptedBallot:
    """Encrypt the chosen options of a ballot with one question."""
    return encrypt_with_commitments(form, credential, form.questions[0].marks_of(choices), draw)[0]
