"""Prints the welcome of `psephos up`: addresses, funded accounts, and commands to try."""

import hashlib
from collections.abc import Mapping
from decimal import Decimal

from rich.console import Console
from rich.table import Table
from rich.text import Text

from chain.address import with_checksum
from chain.domain import Domain
from chain.genesis import Genesis
from cluster.lan import address, qr_text
from cluster.network import NetworkLayout, Process
from node.rpc.methods.common.dev_accounts import MNEMONIC, dev_accounts
from portal.sources import checker

ACCOUNTS_SHOWN = 3
PURPOSE = {"bootnode": "peer records", "validator": "JSON-RPC", "observer": "JSON-RPC", "gateway": "HTTP API"}


def endpoints_table(network: NetworkLayout, pids: Mapping[str, int]) -> Table:
    """The table of processes and their addresses."""
    table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 0), header_style="bold")
    for heading in ("process", "pid", "address for", "URL", "p2p"):
        table.add_column(heading, no_wrap=True)
    for process in network:
        table.add_row(
            process.name,
            str(pids.get(process.name, "–")),
            PURPOSE[process.kind],
            process.url,
            process.p2p_endpoint if process.p2p_port else "",
        )
    return table


def checker_hash(domain: Domain) -> str:
    """The SHA-256 of this network's receipt checker page. Users can verify a saved copy against this hash."""
    page, _ = checker(domain)
    return hashlib.sha256(page).hexdigest()


def show_pages(console: Console, domain: Domain, gateway: Process) -> None:
    """Print the address of the pages, and the hash of the receipt checker."""
    print_copyable(console, "open in a browser", f"{gateway.url}/")
    checker_line = f"the receipt checker {gateway.url}/check.html has the SHA-256 {checker_hash(domain)}"
    console.print(checker_line, soft_wrap=True)


def show_accounts(console: Console, genesis: Genesis) -> None:
    """Print whether the EVM is on, and the first accounts that genesis funds. Only public test keys are shown."""
    if genesis.evm is None:
        _print_fact(console, "\nEVM: off", ". For Solidity contracts, make a new network with --evm")
    else:
        _print_fact(console, "\nEVM: on", f", with {genesis.evm.gas:,} gas for contracts in a block")
    keys = dev_accounts(genesis)
    others = [account for account, wei in genesis.alloc.items() if wei and account not in keys]
    for accounts, heading, rest in (
        (list(keys), "funded accounts", f': {len(keys)}, from the public mnemonic "{MNEMONIC}"'),
        (others, "funded by --alloc", f": {len(others)}"),
    ):
        if accounts:
            _print_fact(console, heading, rest)
        for account in accounts[:ACCOUNTS_SHOWN]:
            key = f"  private key 0x{keys[account].secret.hex()}" if account in keys else ""
            ether = f"{Decimal(genesis.alloc[account]).scaleb(-18).normalize():,f}"
            console.print(f"{with_checksum(account)}  {ether} ether{key}", soft_wrap=True)


def _print_fact(console: Console, heading: str, rest: str) -> None:
    console.print(Text.assemble((heading, "bold"), rest), soft_wrap=True)


def show_lan(console: Console, gateway: Process, key: str) -> None:
    """Print the address of the pages for phones on the same network, and the API key for creating elections."""
    url = address(gateway) + "/"
    print_copyable(console, "open on a phone in the same LAN", url)
    console.file.write(qr_text(url))
    print_copyable(console, "API key for creating elections and sending anchors", key)


def vote_line(gateway: Process, election_id: int) -> str:
    """A shell command that casts an open ballot, with new ids each time it runs."""
    # macOS's `date` may lack %N, and Debian's `sh` lacks $RANDOM.
    fresh = "'$(date +%s%N)$RANDOM'"
    random = "'$(od -An -N8 -tx8 /dev/urandom | xargs)'"
    return (
        f"curl -s {gateway.url}/api/votes/submit -H 'content-type: application/json' "
        f"""-d '{{"voter_id": "voter-{fresh}", "transaction_id": "{random}", """
        f""""election_id": {election_id}, "choice": 0}}'"""
    )


def results_line(gateway: Process, election_id: int) -> str:
    """A shell command that reads the tally."""
    return f"curl -s '{gateway.url}/api/votes/results?election_id={election_id}'"


def print_copyable(console: Console, label: str, command: str) -> None:
    """Print a command on its own line, which is never wrapped, so that it can be copied."""
    console.print(f"\n{label}", style="bold")
    console.print(command, soft_wrap=True)
