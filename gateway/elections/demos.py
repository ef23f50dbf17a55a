"""The two elections with which a development network begins, under `psephos up` and under compose."""

DEMO_ELECTION = 1
# A vote with an unknown election id creates an open election with that id, and users tend to try small ids.
# The secret demo election has a large id, so that it does not clash with such an election.
SECRET_ELECTION = 1_000
SECRET_OPEN_S = 365 * 86_400


def demo_elections(now_s: float) -> dict[int, dict[str, object]]:
    """The bodies for POST /api/elections at the Unix time `now_s`, by the election's id."""
    fields: dict[int, dict[str, object]] = {
        DEMO_ELECTION: {"title": "Demo", "kinds": "both"},
        SECRET_ELECTION: {"title": "Secret demo", "kinds": "secret", "closes_at": int(now_s) + SECRET_OPEN_S},
    }
    return {id_: {"election_id": id_, "options": ["yes", "no", "abstain"], **more} for id_, more in fields.items()}
