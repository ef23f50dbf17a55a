"""Lets organisers create, list, close, cancel and extend elections, and change their rolls.

`changes` turns a request into a contract call for the outbox. `organisers` says whose an election is.
Begin with `changes.create`.
"""
