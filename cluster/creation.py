"""Makes a network's folders: keys, genesis, configuration and sign guards, one self-contained folder per process."""

import os
import secrets
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import orjson

from bootnode import config as bootnode_config
from chain.errors import CommandError, as_command_error
from chain.evm.settings import EvmSettings
from chain.genesis import Alloc, Genesis, GenesisError, domain_of, genesis_document, parse_genesis
from chain.hexes import parse_data
from chain.rules import NEWEST
from cluster.configs import render, secrets_folder
from cluster.network import CONFIG_FILES, FILE, NODES, NetworkLayout, Process, ProcessKind, dump
from cluster.production import production_files
from gateway import config as gateway_config
from node import config as node_config
from node.rpc.methods.common.dev_accounts import COUNT, MNEMONIC, derive
from node.storage.guardfile import create as create_guard
from node.storage.leveldb import DatabaseError
from serving.disk.files import SHARED, delete, make_folder, rename, write_atomically
from serving.disk.keyfiles import create_key
from serving.settings import ConfigError, load_genesis
from serving.text.encoding import as_utf8

KEY_FILES = {"validator": "node.key", "observer": "node.key", "gateway": "gateway.key"}
SHARED_SECRETS = ("master.secret", "callback.secret")  # the files that are the same at all gateways of a network
# Only development networks that were made before release 2.0 have this key file. Its account has a gateway's rights.
CLIENT_KEY_FILE = "client.key"
GUARD_FILE = "guard"
_CONFIG_READERS: dict[ProcessKind, Callable[[Path], object]] = {
    "bootnode": bootnode_config.load_config,
    "validator": node_config.load_config,
    "observer": node_config.load_config,
    "gateway": gateway_config.load_config,
}
DEV_BALANCE_WEI = 1_000_000 * 10**18  # the balance of each test account of a development network


def new_keys(folder: Path, kind: str, password: bytes | None = None) -> str:
    """Make a process's key in `folder`, and return its address (0x-hex). With a password, the key file is a keystore.

    A gateway also gets each of SHARED_SECRETS that the folder lacks.
    Raises CommandError if the folder has a key already.
    """
    make_folder(folder, mode=SHARED)
    path = folder / KEY_FILES[kind]
    try:
        address = "0x" + create_key(path, password).address.hex()
    except FileExistsError:
        raise CommandError(f"{path} exists already and is left as it is: choose another folder") from None
    if kind == "gateway":
        finish_gateway(folder)
    return address


def finish_gateway(folder: Path) -> None:
    """Make the secrets beside a gateway's key. One that is there is kept: it may be a copy of another gateway's."""
    for name in SHARED_SECRETS:
        if not (folder / name).exists():
            write_atomically(folder / name, f"0x{secrets.token_hex(32)}\n", mode=0o600)


def join(folder: Path, kind: str, address: str, genesis_file: Path) -> None:
    """Make the files that a new member of a running network needs besides its key and configuration.

    The key of `address` must be new: a validator gets an empty sign guard, which is safe only for an unused key.
    """
    with as_command_error(OSError, ConfigError, prefix="--genesis: "):
        domain = domain_of(load_genesis(genesis_file))
        document = as_utf8(genesis_file.read_bytes())
    write_atomically(folder / "genesis.json", document)
    if kind == "validator":
        create_guard(folder / GUARD_FILE, domain, bytes.fromhex(address[2:]))


def hide_client_key(data_dir: Path, network: NetworkLayout) -> None:
    """Move an old client key among the first gateway's secrets, since containers without keys mount `data_dir`.

    It may be interrupted and repeated. Raises OSError.
    """
    key = data_dir / CLIENT_KEY_FILE
    settings = data_dir / "client.toml"
    if not network.containers or network.gateway is None or not key.exists():
        return
    place = os.path.normpath(f"{network.gateway.name}/{secrets_folder(network, network.gateway)}{CLIENT_KEY_FILE}")
    if not (data_dir / place).with_name(KEY_FILES["gateway"]).exists():
        return  # that folder is elsewhere, or lost
    write_atomically(data_dir / place, key.read_bytes(), mode=0o600)
    if settings.exists():
        write_atomically(settings, settings.read_text().replace(f'"{CLIENT_KEY_FILE}"', f'"{place}"'))
    delete(key)


def _genesis(
    network: NetworkLayout, accounts: tuple[bytes, ...] | None, evm: EvmSettings | None, alloc: Alloc
) -> Genesis:
    def addresses(kind: ProcessKind) -> list[bytes]:
        return [parse_data(process.address) for process in network.of_kind(kind)]

    validators = tuple(sorted(addresses("validator")))
    gateways = addresses("gateway")
    names = {parse_data(process.address): process.name for process in network if process.address}
    funded = {key.address: DEV_BALANCE_WEI for key in derive(MNEMONIC, COUNT)} if network.dev else {}
    genesis = Genesis(
        chain_id=network.chain_id,
        timestamp=int(time.time()),
        validators=validators,
        gateways=tuple(sorted(gateways)),
        alloc={**funded, **alloc.balances},
        contents=alloc.contents,
        anyone_creates_elections=network.dev,
        accounts=accounts,
        names=names,
        rules=NEWEST,
        evm=evm,
    )
    if network.dev:
        # Validators that are also trustees could decrypt every ballot, which is acceptable only in development. Other
        # networks start without trustees and appoint them by vote. Here, even a tally of one ballot is decrypted.
        genesis = replace(genesis, trustees=validators, trustees_threshold=len(validators) // 2 + 1, ballots_min=1)
    with as_command_error(GenesisError, prefix="these settings result in an invalid genesis: "):
        return parse_genesis(genesis_document(genesis))  # validate the genesis as a node would


def create(
    data_dir: Path,
    network: NetworkLayout,
    *,
    keys: bool = True,
    accounts: tuple[bytes, ...] | None = None,
    evm: EvmSettings | None = None,
    alloc: Alloc | None = None,
) -> NetworkLayout:
    """Write all files of `network` below `data_dir`. Returns the network with its accounts and its genesis hash.

    If `keys` is True, all keys are generated here. Otherwise, `network` must already have the members' addresses.
    `accounts` lists who may send transactions besides the members; None allows everybody.
    `evm` and `alloc` are written into the genesis.

    cluster.json is written last, so its presence shows that the network is complete. The caller must first check that
    `data_dir` holds no network (`cluster.network.load_before_creating`).
    """
    make_folder(data_dir, mode=SHARED)
    unfinished = data_dir / f"{FILE}.new"
    write_atomically(unfinished, dump(network))
    if keys:
        processes: list[Process] = []
        shared: dict[str, bytes] = {}  # the first gateway's secrets
        for process in network:
            if process.kind != "bootnode":
                folder = data_dir / process.name
                if process.kind == "gateway":
                    folder = Path(os.path.normpath(folder / secrets_folder(network, process)))
                # A killed `init` may have left a key, which no process has ever used.
                (folder / KEY_FILES[process.kind]).unlink(missing_ok=True)
                process = replace(process, address=new_keys(folder, process.kind))
                if process.kind == "gateway":
                    shared = shared or {name: (folder / name).read_bytes() for name in SHARED_SECRETS}
                    for name, secret in shared.items():
                        write_atomically(folder / name, secret, mode=0o600)
            processes.append(process)
        network = replace(network, processes=tuple(processes))
    genesis = _genesis(network, accounts, evm, alloc or Alloc({}, {}))
    domain = domain_of(genesis)
    network = replace(network, genesis_hash="0x" + domain.genesis_hash.hex())
    document = orjson.dumps(genesis_document(genesis), option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)
    for process in network:
        folder = data_dir / process.name
        make_folder(folder, mode=SHARED)
        write_atomically(folder / "genesis.json", document)
        write_atomically(folder / CONFIG_FILES[process.kind], render(network, process))
        # A development network's observer may be voted in (docs/guides/research.md).
        # Without a sign guard, it would sign nothing until the others had made some blocks, and they may be no
        # quorum without it. Other observers get none:
        # their folders may be copied for years, and an old copy's empty guard would claim that the key is unused.
        if process.kind == "validator" or (process.kind == "observer" and network.dev):
            (folder / GUARD_FILE).unlink(missing_ok=True)
            create_guard(folder / GUARD_FILE, domain, bytes.fromhex(process.address[2:]))
    for path, text in production_files(network).items():
        write_atomically(data_dir / path, text)
    write_atomically(data_dir / "genesis.json", document)
    write_atomically(unfinished, dump(network))
    rename(unfinished, data_dir / FILE)
    return network


def check_formats(data_dir: Path, processes: Iterable[Process]) -> None:
    """Raise FormatError if a process has data in another format. It only reads.

    Each process checks this itself, but by then its log is written, and the other processes have changed their data.
    """
    for process in processes:
        with suppress(ConfigError, DatabaseError, OSError):  # the process reports such errors when it starts
            _CONFIG_READERS[process.kind](data_dir / process.name / CONFIG_FILES[process.kind])


def reconfigure(data_dir: Path, old: NetworkLayout, new: NetworkLayout) -> None:
    """Change the configuration files from `old` to `new`, which differ only in ports and the pace of blocks.

    Only the values that differ are changed; all other text stays as it is. Raises CommandError,
    before anything is written, if one of these values was edited by hand. With other ports, the processes forget
    their peers' addresses: in a copy of a network, these lead to the original.
    """
    files = {
        data_dir / process.name / CONFIG_FILES[process.kind]: (render(old, process), render(new, moved))
        for process, moved in zip(old, new, strict=True)
    }
    texts = {path: _change_values(path, *rendered) for path, rendered in files.items()}
    if old.ports != new.ports:  # first, so that no interruption leaves new ports with old addresses
        _forget_addresses(data_dir, old)
    for path, text in texts.items():
        write_atomically(path, text)
    write_atomically(data_dir / FILE, dump(new))


def _forget_addresses(data_dir: Path, network: NetworkLayout) -> None:
    for process in network.of_kind("bootnode", *NODES):
        config = data_dir / process.name / CONFIG_FILES[process.kind]
        if not config.is_file():  # it is written anew, with the usual names
            delete(config.with_name("records.json" if process.kind == "bootnode" else "peers.json"))
        elif process.kind == "bootnode":
            delete(bootnode_config.load_config(config).data)
        else:
            delete(node_config.load_config(config).p2p.peers_file)


def _change_values(path: Path, old: str, new: str) -> str:
    """The text of a configuration file after changing the settings that differ between `old` and `new`."""
    if not path.is_file():
        return new
    pairs = zip(map(_setting, old.splitlines()), map(_setting, new.splitlines()), strict=True)
    changes = {before: after for before, after in pairs if before != after}
    lines = as_utf8(path.read_bytes()).decode().replace("\r\n", "\n").splitlines(keepends=True)
    found = {_setting(line) for line in lines}
    if edited := changes.keys() - found:
        if found.issuperset(changes.values()):
            # An earlier, interrupted call has already updated this file.
            return "".join(lines)
        raise CommandError(
            f"{path} was edited by hand and has no `{min(edited)}` line to update: "
            "change the ports and the pace of blocks in that file yourself"
        )
    return "".join(line.replace(_setting(line), changes.get(_setting(line), _setting(line)), 1) for line in lines)


def _setting(line: str) -> str:
    """A line of a configuration file without its comment."""
    return line.partition(" #")[0].strip()
