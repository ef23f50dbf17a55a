"""`psephos election`: creates and runs elections, makes voters' codes and ballots, and checks elections' records."""

import argparse

from psephos.commands.election import codes, create, encrypt, mail, manage, verify

EXAMPLES = (
    'psephos election create 7 --title "Lunch?" --option pizza --option salad --closes 2h --codes',
    "psephos election create 8 --title Chair --option Ada --option Bo --option Cy --method stv --closes 7d --codes",
    "psephos election create --file meeting.json",
    "psephos election codes 7 --count 100 --out slips.csv --table table.csv",
    "psephos election mail 7 slips.csv --smtp smtps://mail.example --from ann@club.example",
    "psephos election encrypt record.json --choice pizza --genesis data/genesis.json",
    "psephos election verify record.json --genesis data/genesis.json",
    "psephos election list",
    "psephos election show 7",
    "psephos election results 7",
    "psephos election close 7",
    "psephos election cancel 7",
    "psephos election extend 7 --closes 3d",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    for name, module, summary in (
        ("create", create, "create an election"),
        ("codes", codes, "make the voters' codes, revoke a lost one, or list who has not voted"),
        ("mail", mail, "send each voter their link by mail, or a reminder"),
        ("encrypt", encrypt, "make a ballot on the voter's own computer"),
        ("verify", verify, "check an election's record: its network, every ballot, the sums and the decryption"),
    ):
        action = actions.add_parser(name, help=summary)
        module.add_options(action)
        action.set_defaults(act=module.run)
    for name, summary in manage.SUMMARIES.items():
        action = actions.add_parser(name, help=summary)
        manage.add_options(action, name)
        action.set_defaults(act=manage.run)


def run(options: argparse.Namespace) -> int:
    code: int = options.act(options)
    return code
