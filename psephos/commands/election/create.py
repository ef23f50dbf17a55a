"""`psephos election create`: creates an election through a gateway."""

import argparse
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from chain.election.definition import KINDS
from chain.election.question import UNRANKED
from chain.errors import CommandError, as_command_error
from chain.rules import NEWEST, rules
from gateway.messages.texts import NO_TRUSTEES
from light.checking.strictjson import loads
from psephos.commands.election.times import WHEN, date_text, parse_time
from psephos.helpers.gatewayclient import GatewayClient, GatewayError, add_gateway_options, find_gateway
from psephos.helpers.options import add_data_dir, same_network
from serving.text.encoding import as_utf8
from serving.text.plural import counted

_TYPES = {method: type_ for type_, methods in rules(NEWEST).methods.items() for method in methods if method}
FILE_BYTES_MAX = 1 << 20
FEW_BALLOTS = 5
"""A tally of fewer ballots than this reveals much about how individual voters chose."""


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = "Give --file, or ID, --title and --option. Each option replaces the file's value."
    parser.add_argument("election", nargs="?", metavar="ID", help="an unused number for the election")
    parser.add_argument(
        "--file",
        type=Path,
        metavar="F",
        help="the election in JSON, as for POST /api/elections (docs/guides/questions.md)",
    )
    parser.add_argument("--title", metavar="TEXT", help="the election's title, or its only question")
    parser.add_argument("--description", metavar="TEXT", help="a plain text for the voters")
    parser.add_argument("--kind", choices=KINDS, help="default: secret; with --file, as in the HTTP API")
    parser.add_argument("--opens", metavar="WHEN", help=f"{WHEN} (default: now)")
    parser.add_argument("--closes", metavar="WHEN", help=f"{WHEN}; required for secret elections")
    parser.add_argument(
        "--codes", action="store_true", help="only voters with a code can vote; `psephos election codes` makes codes"
    )
    parser.add_argument("--revote", action="store_true", help="a voter's last ballot counts, instead of the first")
    parser.add_argument("--quorum", metavar="1/3", help="the least fraction of the roll's weight that must vote")
    parser.add_argument("--ballots-min", type=int, metavar="N", help="the fewest voters needed to decrypt a tally")
    parser.add_argument(
        "--texts", type=Path, metavar="FILE.json", help="translated texts for the voting page (docs/guides/voters.md)"
    )
    one = parser.add_argument_group("a single question")
    one.add_argument("--option", action="append", metavar="TEXT", help="an answer; repeat for each")
    one.add_argument("--min", type=int, metavar="N", help="a voter must choose at least N options (default: 1)")
    one.add_argument("--max", type=int, metavar="N", help="a voter may choose at most N options (default: 1)")
    one.add_argument("--blank", action="store_true", help="allow blank ballots, which choose no option")
    one.add_argument("--seats", type=int, metavar="N", help="how many options win (default: 1)")
    one.add_argument(
        "--method",
        choices=list(_TYPES),
        help="voters rank the options (schulze, stv), or score them from 0 to --max (star; by default to 5)",
    )
    one.add_argument("--unranked", choices=UNRANKED, help="for schulze: options without a rank (default: last)")
    add_gateway_options(parser)
    add_data_dir(parser)


def run(options: argparse.Namespace) -> int:
    """Create the election, and print the next steps."""
    body = _body(options, time.time())
    with closing(find_gateway(options)) as gateway:
        if body.get("kinds") == "secret":
            _require_trustees(gateway)
        made = gateway.post("/api/elections", body)
    id_ = made["election_id"]
    print(f"✓ election {id_} is created: {made['title']}")
    if made.get("repeated"):
        print("  It existed already, so this command has changed nothing. A further election needs another ID.")
    if made.get("warning"):
        print(f"  Warning: {made['warning']}")
    if made["opens_at"]:
        print(f"  Its opening: {date_text(made['opens_at'])}")
    print(f"  Its end: {date_text(made['closes_at'])}")
    if made["credentials"] == "codes":
        words = f"{id_} --count 100 --out slips.csv --table table.csv{same_network(options)}"
        print(f"  Its voters need codes: psephos election codes {words}")
    if made["kinds"] in ("open", "both"):
        print("  Its ballots are open: everybody can read them.")
    if made["kinds"] == "secret":
        print("  Nobody outside this project has audited the cryptography of secret ballots.")
    if made["kinds"] == "secret" and any("method" in question for question in made["questions"]):
        print("  After the count, all ranks and scores are public, without their voters. Rare ones can identify them.")
    if made["kinds"] == "secret" and made["encryption"] is None:
        print("  It takes ballots once the trustees have made their key: `psephos trustees list` shows their progress.")
    if made["kinds"] == "secret" and made["ballots_min"] < FEW_BALLOTS:
        print(f"  The tally can be decrypted with as few as {counted(made['ballots_min'], 'ballot')}.")
        print("  Such a small tally may reveal individual votes: see --ballots-min")
    return 0


def _require_trustees(gateway: GatewayClient) -> None:
    """Raise CommandError if the network has no trustees. If the gateway cannot tell now, it warns at the creation."""
    with suppress(GatewayError):
        if not gateway.get("/api/trustees")["needed"]:
            raise CommandError(f"{NO_TRUSTEES}. Nothing was created. If everybody may read the votes, add --kind open")


def _body(options: argparse.Namespace, now: float) -> dict[str, Any]:
    """The body of POST /api/elections. The gateway checks it. Raises CommandError."""
    if options.file is None and not (options.election and options.title and options.option):
        raise CommandError("give --file, or else ID, --title and an --option for each answer")
    body = {"kinds": "secret"} if options.file is None else _read_json(options.file)
    if not isinstance(body, dict):
        raise CommandError(f"{options.file} is not an election: expected a JSON object, as for POST /api/elections")
    body |= _given_fields(options, now)
    rule = {name: value for name in ("seats", "method", "unranked") if (value := getattr(options, name)) is not None}
    if rule:  # the short form of a question has no such fields
        if "questions" in body:
            raise CommandError(
                f"--{next(iter(rule))} is for a single question: set it in the questions of {options.file}"
            )
        rule |= {name: body.pop(name) for name in ("options", "min", "max", "blank") if name in body}
        body["questions"] = [{"title": body.get("title"), "type": _TYPES.get(options.method, "choose"), **rule}]
    return body


def _given_fields(options: argparse.Namespace, now: float) -> dict[str, Any]:
    """The fields of the body that options set; they override those of --file. Raises CommandError."""
    given = {name: getattr(options, name) for name in ("title", "description", "quorum", "ballots_min", "min", "max")}
    given |= {"election_id": options.election, "options": options.option, "kinds": options.kind}
    given |= {"blank": options.blank or None, "revote": options.revote or None}
    given |= {"credentials": "codes" if options.codes else None, "texts": options.texts and _read_json(options.texts)}
    moments = {"opens": options.opens, "closes": options.closes}
    given |= {f"{name}_at": parse_time(f"--{name}", text, now) for name, text in moments.items() if text is not None}
    return {name: value for name, value in given.items() if value is not None}


def _read_json(path: Path) -> Any:
    """Read a JSON file. Raises CommandError."""
    with as_command_error(OSError, ValueError, prefix=f"{path} cannot be read as JSON: "):
        return loads(as_utf8(path.read_bytes()), bytes_max=FILE_BYTES_MAX)
