"""The command line, `psephos`.

`cli` lists the commands, and turns their errors into a message and an exit code. Each command is a module of the same
name in `commands/`, with `add_options(parser)` and `run(options)`. A large one is a folder with a `command.py`.
Only the chosen command is imported. `helpers/` has the code that commands share: options, clients of nodes and
gateways, and the formats of files. `parser` adds examples and suggestions to argparse.

A command reads options and prints. The work is done by the other packages, which this one may all import.
`healthcheck` stands apart, so that a container's health check starts quickly.

Begin with `cli`, then read `commands/up.py`.
"""
