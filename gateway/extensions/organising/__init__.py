"""Lets organisers create, list, close, cancel and extend elections, and change their rolls.

- `elections` has the routes.
- `changes` turns a request into a contract call for the outbox.
- `organisers` says which API keys may change an election.

Begin with `elections.create`.
"""
