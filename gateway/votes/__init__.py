"""Accepts a vote, and shows its status and the results of its election.

- `casting` decides whether a vote is accepted, and puts its ballot into the outbox.
- `views` finds a ballot's status, and formats it.
- `results` gives an election's results, and lets callers wait until they are final.

These modules use the whole `Gateway`, and know no HTTP. Begin with `casting.cast_vote`.
"""
