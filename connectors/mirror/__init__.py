"""`psephos mirror`: keeps a verified copy of the chain in SQL tables. docs/guides/sql.md lists them.

    await Mirror(source, SqliteStore(Path("votes.db")), until=HEAD).run()

The highest row of `blocks` is the mirror's only position, and blocks are written with their records in one database
transaction. So after any failure the mirror opens the database again, reads that row, and goes on from there.

Begin with `Mirror.run` in `mirror.py`. `rows.py` turns verified blocks into rows, and `counting.py` makes the
statements that write them and keep each election's result up to date. `store.py` says what a database must
offer; `postgres.py` and `sqlite.py` offer it, each with its tables in a `.sql` file. `publications.py` reads from a
gateway which blocks were published in a public chain.
"""
