"""Parses and quotes text that somebody else has written, so that it can do no harm.

`bounded_json` limits the work of parsing JSON. `csv_escaping` keeps formulas out of CSV files. `shell` quotes the
values in a command that a message suggests. `encoding` converts the files of other tools to UTF-8. `terminal` keeps
control characters out of messages, and `urls` keeps passwords out.
"""
