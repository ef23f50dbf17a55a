"""Reads proven state: every response of a validator is checked against the verified head before it is used.

- `reads`, `definitions` and `logs` prove tallies, elections, records and receipts. `rolls` keeps the proven entries of
  a roll, and `contents` finds ballots and anchors in a block.
- `finding` looks for what a caller names by its id, and `facts` keeps what is proven for the next caller.
- `recount` covers a whole election, `board` verifies the count of a shuffled one, and `record_writer` puts an election
  into one file.
- `state` saves the head and what was proven in a file, for the next start.

Begin with `reads`.
"""
