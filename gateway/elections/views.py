"""Formats a proven election for callers."""

import math
from typing import cast

from chain.contracts.elections.storage import Flag, Roll
from chain.election.definition import question_document, write_definition
from chain.election.question import Question
from gateway.elections.registry import Elections, state_name
from gateway.messages import responses
from gateway.messages.texts import known_texts
from light.checking.identifiers import show_election_id
from light.reading.definitions import ProvenElection


def election_view(elections: Elections, election: ProvenElection, now_s: float) -> responses.ElectionResponse:
    """An election as callers see it at the Unix time `now_s`."""
    definition = election.definition
    stored = election.stored
    first = election.definition.questions[0]
    return {
        "election_id": show_election_id(election.id),
        "title": definition.title,
        "description": definition.description,
        "options": list(first.names),
        "min": first.min,
        "max": first.max,
        "blank": first.blank,
        "questions": list(map(_question_view, definition.questions)),
        "uuid": definition.uuid,
        "definition_hash": "0x" + election.paper.hash.hex(),
        "fingerprint": None if election.awaits_key else election.paper.fingerprint,
        "kinds": cast("responses.ElectionKinds", definition.kinds),
        "credentials": "codes" if definition.has_codes else "derived",
        "roll": roll_view(election, election.roll),
        "roll_changes": election.roll.changes,
        "revote": definition.revote,
        "quorum": definition.quorum,
        "opens_at": stored.opens_at or None,
        "closes_at": stored.closes_at or None,
        "planned_closes_at": definition.closes_at or None,
        "closed_by_hand": Flag.CLOSED_EARLY in stored.flags,
        "delivered_after_end": stored.late if stored.rules.watches_late_ballots else None,
        "rules_version": stored.version,
        "organiser": definition.organiser,
        "extensions": stored.extensions,
        "delivery_grace_s": stored.delivery_grace_s,
        "state": state_name(election, now_s),
        "creator": "0x" + stored.creator.hex(),
        "registrars": ["0x" + registrar.hex() for registrar in definition.registrars],
        "voter_key": elections.voter_key(election),
        "codes_issued": election.roll.voters if definition.has_codes else 0,
        **_secret_view(election),
    }


def shown_election(elections: Elections, election: ProvenElection, now_s: float) -> responses.ShownElection:
    """An election with its canonical document, and the texts that voters read."""
    return {
        **election_view(elections, election, now_s),
        "definition": write_definition(election.definition).decode(),
        "texts": known_texts(election.definition.texts),
        "opens_in_s": max(0, math.ceil(election.stored.opens_at - now_s)),
        "roll_entries": election.roll.entries,
        "roll_hash": "0x" + election.roll.hash.hex(),
    }


def _question_view(question: Question) -> responses.QuestionResponse:
    return cast("responses.QuestionResponse", question_document(question))


def roll_view(election: ProvenElection, roll: Roll) -> responses.RollResponse | None:
    if not election.definition.roll:
        return None
    return {"voters": roll.voters, "weight": roll.weight, "frozen": election.is_frozen}


def _secret_view(election: ProvenElection) -> responses.SecretFields:
    """The additional fields of a secret election. `encryption` is null until the trustees have made their key."""
    definition = election.definition
    if not definition.is_secret:
        return {}
    return {
        "ballots_min": definition.ballots_min,
        "credential_count": election.roll.voters if definition.has_codes else None,
        "credentials_final": election.is_frozen if definition.has_codes else None,
        "takes_ballots": not election.awaits_key,
        "counted": election.is_counted,
        "trustees": election.trustees.members,
        "trustees_needed": election.trustees.needed,
        "trustees_done": election.trustees.done,
        "encryption": election.paper.text or None,
    }
