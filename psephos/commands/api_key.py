"""`psephos api-key`: makes an API key for a caller of a gateway."""

import argparse
import sys

from gateway.access import new_api_key

SCOPES = ("vote", "organise", "anchor", "read", "admin")
EXAMPLES = ("psephos api-key shop --scope vote --scope read", "psephos api-key chess-club --scope organise")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Prints a new API key once. The gateway stores only its hash, in the lines that this command prints for "
        "gateway.toml."
    )
    parser.add_argument("name", metavar="NAME", help="the caller's name; public, as the organiser of its elections")
    parser.add_argument("--scope", action="append", choices=SCOPES, required=True, help="a permission; may be repeated")


def run(options: argparse.Namespace) -> int:
    """Print the key on standard output, and the lines for gateway.toml on standard error."""
    key, digest = new_api_key()
    scopes = ", ".join(f'"{scope}"' for scope in dict.fromkeys(options.scope))
    print(key)
    print(
        "# The key is shown only once. Add its hash to gateway.toml:\n"
        f'[[api_keys]]\nname = "{options.name}"\nsha256 = "{digest}"\nscopes = [{scopes}]',
        file=sys.stderr,
    )
    return 0
