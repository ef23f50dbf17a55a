"""Turns votes and changes of elections into records for the outbox, and reads elections and their results.

- `contents` finds a vote's voter and makes or checks its content: open, sealed, signed or secret.
- `nullifier` derives what stands on the chain in place of a voter id and a transaction id. `keys` stores its keys.
- `ballots` and `calls` are this package's two kinds of record. `secret_pace` sizes the batches of secret ballots.
- `voter_limits` bounds a voter who needs no API key.
- `registry` caches proven elections, and reads proven tallies. `views` formats an election for callers.
- `creations` has the definitions of this gateway's own elections, until it has read them.
- `boards` checks the count of a shuffled election once, and keeps the verdict.
- `counts` makes results. For questions that rank or score it reads the ballots.
- `endings` tells the chain when this gateway has delivered all its ballots of an election.
- `deadlines` warns operators while a gateway can still be brought back in time.
- `upkeep` periodically reads new tallies, erases old keys, and saves what has been verified.

`prerequisites` holds rewound records back until their election exists again, `overdue` names late trustees, and `demos`
has the elections of a development network.

Errors are the subclasses of `gateway.messages.problems.Problem`; nothing here knows HTTP. Begin with `ballots`.
"""
