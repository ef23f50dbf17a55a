"""`psephos trustee`: commands for a trustee, who helps to decrypt the tallies of secret elections."""

import argparse
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from chain.contracts.trustees import CONTRACT, RECENT_CEREMONIES, Phase
from chain.errors import CommandError, as_command_error
from chain.secret.group import multiply_base
from chain.secret.trustees import InvalidTrustees, read_trustees
from cluster.configs import render
from cluster.creation import KEY_FILES, join, new_keys
from cluster.network import CONFIG_FILES, LOCAL, NetworkLayout, Ports, Process
from node.config import NodeConfig, load_config
from node.trustee.concerns import describe_missing
from node.trustee.duties import TrusteeSecrets, lacks_share
from node.trustee.secretsfile import read_trustee_secrets, write_trustee_secrets
from psephos.commands.trustees import ROUNDS, CeremonyStatus, ceremonies_document, newest_ceremonies, read_ceremony
from psephos.helpers.nodeclient import NodeClient
from psephos.helpers.output import Document, add_json, result
from serving.disk.files import make_folder, write_atomically
from serving.disk.keyfiles import describe_key
from serving.monitoring.conditions import Code, has_code
from serving.text.shell import shell_word

FOLDER = Path("trustee")
COPIED = ("genesis.json", CONFIG_FILES["observer"], KEY_FILES["observer"])
EXAMPLES = (
    "psephos trustee init --genesis genesis.json --bootnode http://host-1:30300",
    "psephos trustee status",
    "psephos trustee backup --out /media/stick/trustee",
    "psephos trustee rehearse --folder /media/stick/trustee --rpc http://host-1:8001",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    begin = actions.add_parser("init", help="make this trustee's folder, and show its address")
    begin.add_argument("--genesis", type=Path, required=True, metavar="F", help="the network's genesis.json")
    begin.add_argument(
        "--bootnode",
        action="append",
        required=True,
        metavar="URL",
        help="a bootnode of the network: http://host:30300",
    )
    begin.add_argument("--rpc-port", type=int, default=Ports().rpc, metavar="PORT", help="the node's port for `status`")
    begin.add_argument("--p2p-port", type=int, default=Ports().p2p, metavar="PORT", help="the node's port for peers")
    status = actions.add_parser("status", help="show what this trustee has done, and the next steps")
    backup = actions.add_parser("backup", help="copy the files needed to restore this trustee on another computer")
    backup.add_argument("--out", type=Path, required=True, metavar="FOLDER", help="a new folder on a memory stick")
    rehearse = actions.add_parser("rehearse", help="check the key shares in a trustee's folder or in a backup")
    rehearse.add_argument("--rpc", metavar="URL", help="any node of the network (default: this trustee's own)")
    for action in (begin, status, backup, rehearse):
        action.add_argument("--folder", type=Path, default=FOLDER, metavar="D", help="the trustee's folder (./trustee)")
    add_json(status)
    add_json(rehearse)


def run(options: argparse.Namespace) -> int:
    if options.action in ("init", "backup"):
        return _init(options) if options.action == "init" else _backup(options)
    with result(options) as document:
        return (_status if options.action == "status" else _rehearse)(options, document)


def _init(options: argparse.Namespace) -> int:
    folder: Path = options.folder
    bootnodes = tuple(map(_bootnode, options.bootnode))
    address = new_keys(folder, "observer")
    join(folder, "observer", address, options.genesis)
    me = Process("trustee", "observer", LOCAL, LOCAL, options.rpc_port, options.p2p_port, address)
    network = NetworkLayout(0, False, 100, (*bootnodes, me))
    write_atomically(folder / CONFIG_FILES["observer"], render(network, me, is_trustee=True))
    print(f"{folder} is ready. Give the validators' operators this address, over a channel that you trust:")
    print(f"\n  {address}\n")
    print(
        "Then start the node, and leave it running: "
        f"psephos node --config {shell_word(folder / CONFIG_FILES['observer'])}"
    )
    print(f"To see its state: psephos trustee status --folder {shell_word(folder)}")
    return 0


def _bootnode(url: str) -> Process:
    parts = urlsplit(url)
    with as_command_error(ValueError, prefix=f"--bootnode {url}: "):
        if parts.scheme != "http" or not parts.hostname:
            raise ValueError("expected one like http://host:30300")
        return Process("bootnode", "bootnode", parts.hostname, parts.hostname, parts.port or Ports().bootnode)


# --- status ------------------------------------------------------------------------------------------------------


def _status(options: argparse.Namespace, document: Document) -> int:
    config, address, kept = _open(options.folder)
    print(f"This trustee is {address}.")
    document |= {"address": address, "shares": list(kept.shares), "answers": False}
    with closing(NodeClient(f"http://{config.rpc.bind}")) as node:
        try:
            height = int(node.ask("eth_blockNumber"), 16)
        except CommandError:
            print("✗ The trustee's node does not answer. If it was just started, wait a moment; otherwise start it:")
            print(f"  psephos node --config {shell_word(options.folder / CONFIG_FILES['observer'])}")
            return 1
        if behind := node.ask("eth_syncing"):
            print(f"  The node is catching up: {height} of {int(behind['highestBlock'], 16)} blocks.")
        in_force, newest = newest_ceremonies(node)
        codes = (Code.SHARE_MISSING, Code.DECRYPTION_REFUSED, Code.FORK)
        reported = node.conditions()
        conditions = {condition for condition in reported if condition.code in codes}
        is_cut_off = not int(node.ask("net_peerCount"), 16) and not has_code(reported, Code.NOT_ADMITTED)
        account = bytes.fromhex(address[2:])
        usable = [key for key, share in kept.shares.items() if not lacks_share(node, key, account, share)]
    if in_force is not None and address in in_force.members and in_force.number not in kept.shares and not behind:
        conditions.add(describe_missing(in_force.number))  # the node may still have it in memory, until it stops
    document |= {"answers": True, "height": height, "syncing": bool(behind), **ceremonies_document(in_force, newest)}
    if is_cut_off:
        print(f"✗ Height {height}. This trustee reaches no validator, so it cannot tell what they have decided.")
        print("  If that lasts, ask the operators to open their firewalls to this computer. It must reach a bootnode")
        print(f"  ({', '.join(config.p2p.bootnodes)}), and the validators' p2p ports (usually {Ports().p2p}).")
    elif newest is None or address not in newest.members:
        print(f"  Height {height}. The validators have not voted for this trustee, or have replaced it.")
        print("  A new trustee gets no blocks until they vote for it. A replaced trustee stays admitted")
        print(f"  for {RECENT_CEREMONIES} more ceremonies: keep it running until its elections are counted.")
    elif newest.phase is not Phase.CONFIRMED:
        _print_ceremony(newest, address)
    _print_shares(usable, in_force, options.folder)
    document["concerns"] = sorted(condition.message for condition in conditions)
    for message in document["concerns"]:
        print(f"✗ {message}")
    return 1 if has_code(conditions, Code.SHARE_MISSING) or has_code(conditions, Code.FORK) else 0


def _print_ceremony(newest: CeremonyStatus, address: str) -> None:
    print(f"  A new key is being made: {ROUNDS[newest.phase]}.", end=" ")
    if address in newest.awaited:
        print("This trustee will do its part automatically.")
    else:
        print(f"This trustee has done its part, and waits for {', '.join(newest.awaited)}.")


def _print_shares(keys: list[int], in_force: CeremonyStatus | None, folder: Path) -> None:
    for number in keys:
        use = "new elections" if in_force is not None and number == in_force.number else "elections not yet counted"
        print(f"✓ This trustee has its share of key {number}, for {use}.")
    if keys:
        print(
            "  Back up after each new key: "
            f"psephos trustee backup --folder {shell_word(folder)} --out /media/stick/trustee"
        )
        print("  Destroy backups that hold only shares of older keys.")
        print("  A thief who collects enough of those shares can decrypt the ballots of past elections.")


# --- copies ------------------------------------------------------------------------------------------------------


def _backup(options: argparse.Namespace) -> int:
    config, _, kept = _open(options.folder)
    out: Path = options.out
    secrets_name = "trustee.json" if config.trustee.secrets is None else config.trustee.secrets.name
    if not kept.shares:
        raise CommandError("there is nothing to copy yet: wait until `psephos trustee status` shows a share")
    if not out.parent.is_dir():
        raise CommandError(f"{out} cannot be written: there is no folder {out.parent}. Is the memory stick plugged in?")
    try:
        make_folder(out, exist_ok=False)
        for name in COPIED:
            write_atomically(out / name, (options.folder / name).read_bytes(), mode=0o600)
        # Omit the key ceremony's temporary secrets. The node erases them later, but could not erase them from a backup.
        write_trustee_secrets(out / secrets_name, replace(kept, secrets={}))
    except FileExistsError:
        raise CommandError(f"{out} exists already: name a new folder, and then destroy the old copy") from None
    except OSError as error:
        raise CommandError(f"{out} cannot be written: {error.strerror}") from None
    print(f"✓ {out} holds this trustee's share of key {', '.join(map(str, kept.shares))}. Keep the backup locked away")
    print(f"  Test the backup: psephos trustee rehearse --folder {shell_word(out)} --rpc http://…")
    print("  If this computer is lost, copy the backup to a new computer and start the node there.")
    print("  Never run the old node and the new node at the same time.")
    return 0


def _rehearse(options: argparse.Namespace, document: Document) -> int:
    """Check that this trustee could decrypt, by comparing each key share with its public key on the chain."""
    config, address, kept = _open(options.folder)
    if not kept.shares:
        raise CommandError(f"{options.folder} holds no key share, so it cannot help to decrypt any election")
    shares = []
    with closing(NodeClient(options.rpc or f"http://{config.rpc.bind}")) as node:
        for number, share in kept.shares.items():
            fits = multiply_base(share) == _read_public_share(node, number, address)
            shares.append({"key": number, "correct": fits})
            print(f"✓ the share of key {number} is correct" if fits else f"✗ the share of key {number} is wrong")
        (newest,) = node.read(CONTRACT, "keyInForce")
    if newest not in kept.shares:
        print(f"✗ new elections use key {newest}, but the folder has no share of it: make a new backup")
    is_valid = newest in kept.shares and all(share["correct"] for share in shares)
    document |= {"valid": is_valid, "shares": shares, "key_in_force": newest}
    return 0 if is_valid else 1


def _read_public_share(node: NodeClient, number: int, address: str) -> bytes | None:
    """Verify the proofs in a ceremony's document, and return the public key of this trustee's share."""
    members = read_ceremony(node, number).members
    (text,) = node.read(CONTRACT, "document", number)
    with as_command_error(InvalidTrustees, ValueError, prefix=f"{node.url} reports an invalid trustee key: "):
        (group,) = read_trustees(text)
    return dict(zip(members, group.shares, strict=True)).get(address)


def _open(folder: Path) -> tuple[NodeConfig, str, TrusteeSecrets]:
    """The trustee's configuration, address and secrets."""
    config = load_config(folder / CONFIG_FILES["observer"])
    if config.trustee.secrets is None:
        raise CommandError(f"{folder} is not a trustee's folder: its node.toml has no `secrets` under [trustee]")
    return config, describe_key(config.key)[0] or "", read_trustee_secrets(config.trustee.secrets)
