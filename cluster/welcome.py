"""Prints the welcome of `psephos up`: addresses, funded accounts, and commands to try."""

import hashlib
from collections.abc import Mapping
from decimal import Decimal

from rich.console import Console
from rich.table import Table

from chain.address import with_checksum
from chain.domain import Domain
from chain.genesis import Genesis
from cluster.lan import address, qr_text
from cluster.network import NetworkLayout, Process
from node.rpc.dev_accounts import MNEMONIC, dev_accounts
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
            f"{process.host}:{process.p2p_port}" if process.p2p_port else "",
        )
    return table


def checker_hash(network: NetworkLayout) -> str:
    """The SHA-256 of this network's receipt checker page. Users can verify a saved copy against this hash."""
    page, _ = checker(Domain(network.chain_id, bytes.fromhex(network.genesis_hash[2:])))
    return hashlib.sha256(page).hexdigest()


def show_pages(console: Console, network: NetworkLayout, gateway: Process) -> None:
    """Print the address of the pages, and the hash of the receipt checker."""
    console.print(f"\n[bold]open in a browser[/bold]\n{gateway.url}/", soft_wrap=True)
    checker_line = f"the receipt checker {gateway.url}/check.html has the SHA-256 {checker_hash(network)}"
    console.print(checker_line, soft_wrap=True)


def show_accounts(console: Console, genesis: Genesis) -> None:
    """Print whether the EVM is on, and the first accounts that genesis funds. Only public test keys are shown."""
    if genesis.evm is None:
        console.print("\n[bold]EVM: off[/bold]. For Solidity contracts, make a new network with --evm", soft_wrap=True)
    else:
        console.print(f"\n[bold]EVM: on[/bold], with {genesis.evm.gas:,} gas for contracts in a block", soft_wrap=True)
    keys = dev_accounts(genesis)
    others = [account for account, wei in genesis.alloc.items() if wei and account not in keys]
    for accounts, heading in (
        (list(keys), f'funded accounts[/bold]: {len(keys)}, from the public mnemonic "{MNEMONIC}"'),
        (others, f"funded by --alloc[/bold]: {len(others)}"),
    ):
        if accounts:
            console.print(f"[bold]{heading}", soft_wrap=True)
        for account in accounts[:ACCOUNTS_SHOWN]:
            key = f"  private key 0x{keys[account].secret.hex()}" if account in keys else ""
            ether = f"{Decimal(genesis.alloc[account]).scaleb(-18).normalize():,f}"
            console.print(f"{with_checksum(account)}  {ether} ether{key}", soft_wrap=True)


def show_lan(console: Console, gateway: Process, key: str) -> None:
    """Print the address of the pages for phones on the same network, and the API key for creating elections."""
    url = address(gateway) + "/"
    console.print(f"\n[bold]open on a phone in the same LAN[/bold]\n{url}", soft_wrap=True)
    console.file.write(qr_text(url))
    print_copyable(console, "API key for creating elections and sending anchors", key)


def vote_line(gateway: Process, election_id: int) -> str:
    """A shell command that casts an open ballot, with new ids each time it runs."""
    # macOS's `date` may lack %N, and Debian's `sh` lacks $RANDOM.
    fresh = "'$(date +%s%N)$RANDOM'"
    return (
        f"curl -s {gateway.url}/api/votes/submit -H 'content-type: application/json' "
        f"""-d '{{"voter_id": "voter-{fresh}", "transaction_id": "vote-{fresh}", """
        f""""election_id": {election_id}, "choice": 0}}'"""
    )


def results_line(gateway: Process, election_id: int) -> str:
    """A shell command that reads the tally."""
    return f"curl -s '{gateway.url}/api/votes/results?election_id={election_id}'"


def print_copyable(console: Console, label: str, command: str) -> None:
    """Print a command on its own line, which is never wrapped, so that it can be copied."""
    console.print(f"\n[bold]{label}[/bold]")
    console.print(command, soft_wrap=True, markup=False, highlight=False)
