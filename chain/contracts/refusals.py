"""Turns the errors of native contracts into readable messages."""

from collections.abc import Sequence

from chain.election.state import ElectionState

# Format strings by error name; {0} and {1} are the error's arguments.
_MESSAGES = {
    "AlreadyCast": "this voter has already cast a ballot, at index {1} of the log",
    "AlreadySaid": "the trustee {1} has already sent its message for this round of ceremony {0}",
    "AlreadyMember": "{0} is a member already",
    "AlreadyVoted": "{1} has already voted on proposal {0}",
    "AnchorExists": "the batch is already anchored, with the root {1}",
    "BallotRefused": "the ballot is refused with the outcome {0}: see docs/reference/protocol.md#casting",
    "ElectionExists": "election {0} already exists",
    "EndNotLater": "the end of election {0} can only be moved later; it is {1} (0 means that it has none)",
    "InvalidAccount": "{0}: {1}",
    "InvalidAnchor": "{0}",
    "InvalidCalldata": "{0}",
    "InvalidCredential": "the credential of entry {0} is not a point of the group",
    "InvalidDecryption": "{0}",
    "InvalidElection": "{0}",
    "InvalidPart": "{0}",
    "InvalidSet": "{0}",
    "InvalidUpload": "{0}",
    "KindNotAllowed": "the election does not take ballots of kind {0}",
    "LastValidator": "the last validator cannot be removed",
    "MalformedBallots": "the record at byte {0} of the batch is not a ballot",
    "NoRoll": "election {0} has no roll",
    "NotAllowedToCreate": "the account {0} may not create elections",
    "NotGateway": "the account {0} is not a gateway of this network",
    "NotMember": "{0} is not a member",
    "NotOnRoll": "the voter of entry {0} is not on the roll",
    "NotRegistrar": "the account {0} is not a registrar of this election",
    "NotSecret": "election {0} is not secret",
    "NotTrustee": "the account {0} is not a trustee",
    "NotValidator": "{0} is not a validator",
    "NoUpgrade": "there is nothing to withdraw: no upgrade of the rules is pending",
    "OldRules": "version {0} of the rules cannot be proposed: expected a later version than {1}, which is in force",
    "OtherEnd": "election {0} has another end: {1}",
    "ReadOnly": "the function {0} is a view; transactions cannot call views, and contracts can call only certain views",
    "RollFrozen": "the roll of election {0} is frozen",
    "RollFull": "a roll can have at most {0} voters, with a weight of {1} in all",
    "TooManyComplaints": "the trustee {0} has restarted the ceremony {1} times: validators must vote for new trustees",
    "TooManyMembers": "there can be at most {0} members",
    "TooManyVoters": "election {0} can have at most {1} voters, since its secret ballots rank or score",
    "UnknownElection": "there is no election {0}",
    "UnknownFunction": "the contract has no function {0}",
    "UnknownKind": "unknown proposal kind {0}",
    "UnknownProposal": "there is no proposal {0}",
    "UnknownQuestion": "there is no question {0}: the {1} questions are numbered from 0",
    "VoterHasVoted": "the voter of entry {0} has voted, and cannot be revoked",
    "VoterNamedTwice": "the voter of entry {0} is named twice",
    "VoterRevoked": "the voter of entry {0} was revoked, and can never return",
    "WeightFixed": "the voter of entry {0} has the weight {1}, and a weight never changes",
    "WeightNotAllowed": "entry {0} has the weight {1}, expected 1: secret ballots that rank or score have no weights",
}
_ELECTION_STATES: dict[object, str] = {
    ElectionState.SCHEDULED: "has not opened yet",
    ElectionState.OPEN: "is open",
    ElectionState.DELIVERING: "is closed",
    ElectionState.CLOSED: "is closed",
    ElectionState.CANCELLED: "is cancelled",
}


def describe_error(name: str, arguments: Sequence[object]) -> str:
    """Format a native contract's error as a sentence. `name` and `arguments` come from `Abi.decode_error`."""
    shown = [f"0x{one.hex()}" if isinstance(one, bytes) else str(one) for one in arguments]
    if name == "ElectionNotOpen":
        return f"election {shown[0]} {_ELECTION_STATES.get(arguments[1], 'is not open')}"
    # The second argument is a reason (for an election) or a phase (for a ceremony).
    if name == "NotNow":
        is_election = isinstance(arguments[1], str)
        return f"election {shown[0]}: {shown[1]}" if is_election else f"ceremony {shown[0]} is in phase {shown[1]}"
    if name == "ProposalClosed":
        return f"proposal {shown[0]} is already decided, or no longer valid"
    return _MESSAGES[name].format(*shown)
