"""`psephos chaos --attack`: hostile clients attack a network, while honest clients must still be served.

Begin with `catalogue.py`, which names every attack. `runner.py` runs them, `target.py` is the network that they aim at,
`attacker.py` holds what they share, and `verdict.py` decides whether the network withstood one. `admission.py` lets
an attacking observer in, and `hostile.py` makes bodies that are costly to read. The attacks are in `ballots.py`,
`bodies.py`, `connections.py`, `contracts.py`, `followers.py`, `peers.py`, `questions.py` and `transactions.py`.
`retries.py` stands apart: its clients are honest, and it has goals of its own.

To add an attack, write it in the file of its kind, and name it in the catalogue.
"""
