"""Parses and writes the genesis document, which holds a network's constants, and builds block 0 from it.

The hash of block 0 commits to everything that decides whether a block is valid. Its header contains the gas limit, the
timestamp and the validators; its state root covers the chain id, the block size, the gateways, the balances and so on.
"""

import re
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, NamedTuple

from chain import hexes
from chain.address import parse_address
from chain.block import Block, Header
from chain.contracts import members, registry, trustees
from chain.contracts.addresses import is_reserved
from chain.contracts.elections import lifecycle
from chain.contracts.elections.lifecycle import BALLOTS_MIN
from chain.contracts.members import GATEWAYS_MAX
from chain.contracts.members import VALIDATORS_MAX as VALIDATORS_MAX
from chain.domain import Domain, RecoveryPoint
from chain.errors import short_repr
from chain.evm import settings
from chain.evm.calls import CODE_BYTES_MAX
from chain.evm.machine import keep_destinations
from chain.evm.precompiles import PRECOMPILES
from chain.evm.settings import EvmSettings
from chain.finality import HEIGHT_MAX
from chain.formats import FORMAT
from chain.outcome import Executed
from chain.receipt import EMPTY_BLOOM
from chain.rules import NEWEST, set_version
from chain.state import State
from chain.stored import block_key, pack_stored
from chain.transaction import TRANSACTION_BYTES_MAX
from merkle.keccak import keccak256
from merkle.patricia import EMPTY_ROOT

GAS_LIMIT = 2_000_000_000
GAS_LIMIT_MIN = 100_000_000  # the largest transaction must fit, and a block may use only half of its gas limit
BLOCK_BYTES_MAX = 8 * 1024 * 1024
BLOCK_BYTES_MAX_RANGE = (TRANSACTION_BYTES_MAX + 4096, 64 * 1024 * 1024)
CHAIN_ID_MAX = (1 << 53) - 1  # the largest safe integer in JavaScript
ALLOC_MAX = 100_000
ACCOUNTS_MAX = 10_000
NAME_CHARS_MAX = 64
RECOVERIES_MAX = 64
RECOVERY_TIMESTAMP_MAX = 10**11  # the year 5138; a time in milliseconds is greater
_UINT64_MAX = (1 << 64) - 1
_WEI_MAX = (1 << 256) - 1
_WORD = re.compile("(0x)?[0-9a-fA-F]{1,64}")
_FIELDS = (
    "format",
    "chainId",
    "timestamp",
    "gasLimit",
    "blockBytesMax",
    "validators",
    "gateways",
    "clients",
    "alloc",
    "anyoneCreatesElections",
    "accounts",
    "names",
    "rules",
    "trustees",
    "ballotsMin",
    "evm",
    "recoveries",
)


class GenesisError(ValueError):
    """A genesis document is not valid; the text names the field, its value and what was expected."""


class Contents(NamedTuple):
    """An account of block 0, without its balance. `storage` maps slots to values, both 256-bit numbers."""

    nonce: int
    code: bytes
    storage: Mapping[int, int]


class Alloc(NamedTuple):
    """The genesis field `alloc`: the balances in wei, and the accounts that have a nonce, code or storage."""

    balances: Mapping[bytes, int]
    contents: Mapping[bytes, Contents]


@dataclass(frozen=True, kw_only=True)
class Genesis:
    """The constants of a network. Addresses have 20 bytes. Tuples of addresses are sorted and have no duplicates.

    `timestamp` is in seconds, and `alloc` is in wei. `contents` holds the rest of the document's field `alloc`.
    A block may use at most half of `gas_limit`. `block_bytes_max` limits the size of a block, including its header.
    `accounts` lists who may send transactions besides validators, gateways and trustees. None allows everybody.
    `clients` are the accounts of `BlockchainClient`s. They keep no journal, so no election waits for their ballots.
    `names` are display names, and are not part of block 0.
    `rules` is the rules version for block 1.
    `trustees` generate the first key for secret elections. If the list is empty, the validators elect trustees later.
    `trustees_threshold` is the number of trustees needed to decrypt.
    Secret elections with fewer than `ballots_min` voters are never decrypted.
    `evm` holds the EVM settings. None disables the EVM.
    `recoveries` rule out the blocks that were lost in recoveries. They are sorted, and are not part of block 0.
    """

    chain_id: int
    timestamp: int
    validators: tuple[bytes, ...]
    gateways: tuple[bytes, ...] = ()
    clients: tuple[bytes, ...] = ()
    gas_limit: int = GAS_LIMIT
    block_bytes_max: int = BLOCK_BYTES_MAX
    alloc: Mapping[bytes, int] = field(default_factory=dict)
    contents: Mapping[bytes, Contents] = field(default_factory=dict)
    anyone_creates_elections: bool = False
    accounts: tuple[bytes, ...] | None = None
    names: Mapping[bytes, str] = field(default_factory=dict)
    rules: int = 1
    trustees: tuple[bytes, ...] = ()
    trustees_threshold: int = 0
    ballots_min: int = BALLOTS_MIN
    evm: EvmSettings | None = None
    recoveries: tuple[RecoveryPoint, ...] = ()


def parse_genesis(document: Mapping[str, object]) -> Genesis:
    """Parse a genesis document. Raises GenesisError.

    Numbers may be JSON numbers, decimal strings or 0x-hex strings, as in geth's documents. Whoever reads the
    document from a file checks its `format` first (`serving.settings.load_genesis`).
    """
    for name in document:
        if name not in _FIELDS:
            raise GenesisError(f"genesis field '{name:.80}' is unknown; expected only {', '.join(_FIELDS)}")
    anyone = document.get("anyoneCreatesElections", False)
    if not isinstance(anyone, bool):
        raise GenesisError(f"genesis field 'anyoneCreatesElections' is {short_repr(anyone)}; expected true or false")
    low, high = BLOCK_BYTES_MAX_RANGE
    validators = _addresses(document, "validators", VALIDATORS_MAX)
    if not validators:
        raise GenesisError("genesis field 'validators' is empty; expected at least one address")
    alloc = parse_alloc(document.get("alloc", {}), has_evm="evm" in document)
    return Genesis(
        chain_id=_number(document.get("chainId"), "chainId", 1, CHAIN_ID_MAX),
        timestamp=_number(document.get("timestamp", 0), "timestamp", 0, _UINT64_MAX),
        validators=validators,
        gateways=_addresses(document, "gateways", GATEWAYS_MAX),
        clients=_addresses(document, "clients", GATEWAYS_MAX),
        gas_limit=_number(document.get("gasLimit", GAS_LIMIT), "gasLimit", GAS_LIMIT_MIN, CHAIN_ID_MAX),
        block_bytes_max=_number(document.get("blockBytesMax", BLOCK_BYTES_MAX), "blockBytesMax", low, high),
        alloc=alloc.balances,
        contents=alloc.contents,
        anyone_creates_elections=anyone,
        accounts=_addresses(document, "accounts", ACCOUNTS_MAX) if "accounts" in document else None,
        names=_names(document.get("names", {})),
        rules=_rules(document.get("rules", 1)),
        evm=_evm(document["evm"]) if "evm" in document else None,
        recoveries=parse_recoveries(document.get("recoveries", [])),
        **_parse_secrecy(document),
    )


def genesis_document(genesis: Genesis) -> dict[str, object]:
    """The JSON document that `parse_genesis` reads back as `genesis`."""
    document: dict[str, object] = {
        "format": FORMAT,
        "chainId": genesis.chain_id,
        "timestamp": genesis.timestamp,
        "gasLimit": genesis.gas_limit,
        "blockBytesMax": genesis.block_bytes_max,
        "validators": [hexes.data(address) for address in genesis.validators],
        "gateways": [hexes.data(address) for address in genesis.gateways],
        "alloc": _alloc_document(genesis),
        "anyoneCreatesElections": genesis.anyone_creates_elections,
        "rules": genesis.rules,
    }
    if genesis.accounts is not None:
        document["accounts"] = [hexes.data(address) for address in genesis.accounts]
    if genesis.clients:
        document["clients"] = [hexes.data(address) for address in genesis.clients]
    if genesis.trustees:
        document["trustees"] = {
            "members": [hexes.data(address) for address in genesis.trustees],
            "threshold": genesis.trustees_threshold,
        }
    if genesis.ballots_min != BALLOTS_MIN:
        document["ballotsMin"] = genesis.ballots_min
    if genesis.evm is not None:
        deployers = genesis.evm.deployers
        document["evm"] = {"gas": genesis.evm.gas} | (
            {} if deployers is None else {"deployers": [hexes.data(address) for address in deployers]}
        )
    if genesis.names:
        document["names"] = {hexes.data(address): name for address, name in sorted(genesis.names.items())}
    if genesis.recoveries:
        document["recoveries"] = [point._asdict() for point in genesis.recoveries]
    return document


def _alloc_document(genesis: Genesis) -> dict[str, object]:
    entries: dict[bytes, dict[str, object]] = {address: {"balance": hex(wei)} for address, wei in genesis.alloc.items()}
    for address, (nonce, code, storage) in genesis.contents.items():
        slots = {f"0x{slot:064x}": f"0x{value:064x}" for slot, value in sorted(storage.items())}
        entries.setdefault(address, {}).update(nonce=hex(nonce), code=hexes.data(code), storage=slots)
    return {hexes.data(address): entries[address] for address in sorted(entries)}


def build_genesis(genesis: Genesis) -> Executed:
    """Build block 0. The result includes the data to write to the database."""
    state = State({}, EMPTY_ROOT)
    for address, wei in genesis.alloc.items():
        state.set_balance(address, wei)
    for address, (nonce, code, storage) in genesis.contents.items():
        state.set_nonce(address, nonce)
        if code:
            state.set_code(address, code)
            keep_destinations(state, address)
        for slot, value in storage.items():
            state.set_storage(address, slot, value)
    registry.place_contracts(state, 0, genesis.rules)
    members.initialise(
        state,
        validators=genesis.validators,
        gateways=genesis.gateways,
        chain_id=genesis.chain_id,
        block_bytes_max=genesis.block_bytes_max,
        anyone_creates_elections=genesis.anyone_creates_elections,
        accounts=genesis.accounts,
    )
    set_version(state, genesis.rules)
    lifecycle.initialise(state, genesis.ballots_min, genesis.clients)
    if genesis.trustees:
        trustees.begin(state, genesis.trustees, genesis.trustees_threshold)
    if genesis.evm is not None:
        settings.initialise(state, genesis.evm)
    state_root, writes = state.commit()
    header = Header(
        parent_hash=bytes(32),
        miner=bytes(20),
        state_root=state_root,
        transactions_root=EMPTY_ROOT,
        receipts_root=EMPTY_ROOT,
        logs_bloom=EMPTY_BLOOM,
        number=0,
        gas_limit=genesis.gas_limit,
        gas_used=0,
        timestamp=genesis.timestamp,
        extra_data=validators_hash(genesis.validators),
    )
    writes[block_key(0)] = pack_stored(header.encoded, ())
    return Executed(Block(header), (), (), writes, genesis.validators, state.changed)


def domain_of(genesis: Genesis) -> Domain:
    """The network's chain id, genesis hash and recovery points. Keep it, because every call builds block 0 again."""
    return Domain(genesis.chain_id, build_genesis(genesis).block.hash, genesis.recoveries)


@lru_cache(maxsize=8)  # cached, since each step of consensus needs it
def validators_hash(validators: tuple[bytes, ...]) -> bytes:
    """Hash the concatenated, sorted validator addresses with keccak-256. A header's `extra_data` holds this hash."""
    return keccak256(b"".join(validators))


def _number(value: object, name: str, low: int, high: int) -> int:
    number: int | None = None
    if isinstance(value, int) and not isinstance(value, bool):
        number = value
    elif isinstance(value, str) and len(value) <= 80 and value.isascii() and "_" not in value:
        with suppress(ValueError):
            number = int(value, 16 if value[:2] in ("0x", "0X") else 10)
    if number is None or not low <= number <= high:
        raise GenesisError(f"genesis field '{name}' is {short_repr(value)}; expected a number from {low} to {high}")
    return number


def _address(value: object, name: str) -> bytes:
    try:
        return parse_address(value[:100] if isinstance(value, str) else short_repr(value))
    except ValueError as error:
        raise GenesisError(f"genesis field '{name}': {error}") from None


def _rules(value: object) -> int:
    if isinstance(value, int) and not isinstance(value, bool) and 1 <= value <= NEWEST:
        return value
    raise GenesisError(
        f"genesis field 'rules' is {short_repr(value)}; "
        f"expected a version from 1 to {NEWEST} (later ones need a newer psephos)"
    )


def parse_recoveries(value: object) -> tuple[RecoveryPoint, ...]:
    """Parse the field `recoveries` of a genesis document or of `poa_status`, and sort it. Raises GenesisError."""
    if not isinstance(value, list) or len(value) > RECOVERIES_MAX:
        raise GenesisError(
            f"genesis field 'recoveries' is {short_repr(value)}; "
            f"expected a list of at most {RECOVERIES_MAX} recovery points"
        )
    points = set()
    for index, entry in enumerate(value):
        name = f"recoveries.{index}"
        if not isinstance(entry, dict) or set(entry) != {"height", "timestamp"}:
            raise GenesisError(f"genesis field '{name}' is {short_repr(entry)}; expected 'height' and 'timestamp'")
        height = _number(entry["height"], f"{name}.height", 0, HEIGHT_MAX)
        timestamp = _number(entry["timestamp"], f"{name}.timestamp", 1, RECOVERY_TIMESTAMP_MAX)
        points.add(RecoveryPoint(height, timestamp))
    return tuple(sorted(points))


def _parse_secrecy(document: Mapping[str, object]) -> dict[str, Any]:
    """Parse the genesis fields for secret elections."""
    ballots_min = _number(document.get("ballotsMin", BALLOTS_MIN), "ballotsMin", 1, (1 << 32) - 1)
    chosen = document.get("trustees")
    if chosen is None:
        return {"ballots_min": ballots_min}
    if not isinstance(chosen, dict) or set(chosen) != {"members", "threshold"}:
        raise GenesisError(f"genesis field 'trustees' is {short_repr(chosen)}; expected 'members' and 'threshold'")
    addresses = _addresses(chosen, "members", trustees.MEMBERS_MAX)
    threshold = _number(chosen["threshold"], "trustees.threshold", 1, trustees.MEMBERS_MAX)
    if fault := trustees.check_set(addresses, threshold):
        raise GenesisError(f"genesis field 'trustees' is invalid: {fault}")
    return {"trustees": addresses, "trustees_threshold": threshold, "ballots_min": ballots_min}


def _evm(value: object) -> EvmSettings:
    """Parse the genesis field `evm`, an object with the optional fields `gas` and `deployers`."""
    if not isinstance(value, dict) or not value.keys() <= {"gas", "deployers"}:
        raise GenesisError(
            f"genesis field 'evm' is {short_repr(value)}; expected an object with optional 'gas' and 'deployers'"
        )
    gas = _number(value.get("gas", settings.CONTRACT_GAS), "evm.gas", *settings.CONTRACT_GAS_RANGE)
    if "deployers" not in value:
        return EvmSettings(gas)
    return EvmSettings(gas, _addresses(value, "deployers", settings.DEPLOYERS_MAX))


def _addresses(document: Mapping[str, object], name: str, count_max: int) -> tuple[bytes, ...]:
    values = document.get(name, [])
    if not isinstance(values, list) or len(values) > count_max:
        raise GenesisError(
            f"genesis field '{name}' is {short_repr(values)}; expected a list of up to {count_max} addresses"
        )
    addresses = [_address(value, name) for value in values]
    counts = Counter(addresses)
    for address in addresses:
        if counts[address] > 1:
            raise GenesisError(
                f"genesis field '{name}' has 0x{address.hex()} more than once; expected each address once"
            )
        if is_reserved(address):
            raise GenesisError(f"genesis field '{name}' has 0x{address.hex()}, a native contract; expected an account")
    return tuple(sorted(addresses))


def parse_alloc(value: object, *, has_evm: bool) -> Alloc:
    """Parse the genesis field `alloc`, in geth's format: {address: {"balance", "nonce", "code", "storage"}}.

    Every field of an account is optional. Only a network with an EVM may have code. Raises GenesisError.
    """
    if not isinstance(value, dict) or len(value) > ALLOC_MAX:
        raise GenesisError(
            f"genesis field 'alloc' is {short_repr(value)}; expected an object of up to {ALLOC_MAX} addresses"
        )
    balances: dict[bytes, int] = {}
    contents: dict[bytes, Contents] = {}
    seen: set[bytes] = set()
    for key, entry in value.items():
        address, name = _address(f"0x{key}" if len(key) == 40 else key, "alloc"), f"alloc.{key}"
        if not isinstance(entry, dict) or not entry.keys() <= {"balance", "nonce", "code", "storage"}:
            raise GenesisError(
                f"genesis field '{name}' is {short_repr(entry)}; "
                "expected {\"balance\": wei}, or some of 'balance', 'nonce', 'code' and 'storage'"
            )
        if address in seen:
            raise GenesisError(f"genesis field 'alloc' has {key} more than once; expected each address once")
        seen.add(address)
        if "balance" in entry:
            balances[address] = _number(entry["balance"], f"{name}.balance", 0, _WEI_MAX)
        found = Contents(
            _number(entry.get("nonce", 0), f"{name}.nonce", 0, _UINT64_MAX - 1),
            _code(entry.get("code", "0x"), f"{name}.code"),
            _storage(entry.get("storage", {}), f"{name}.storage"),
        )
        if any(found):
            if fault := _check_contents(address, found, has_evm):
                raise GenesisError(f"genesis field '{name}' {fault}")
            contents[address] = found
    if sum(balances.values()) > _WEI_MAX:
        raise GenesisError("genesis field 'alloc' adds up to 2^256 wei or more; expected less")
    return Alloc(balances, contents)


def _check_contents(address: bytes, contents: Contents, has_evm: bool) -> str:
    """Why an account cannot have these contents; "" if it can."""
    if is_reserved(address) or address in PRECOMPILES:
        return "is the address of a native or precompiled contract; expected only a balance"
    if contents.storage and not contents.code:
        return "has storage, but no code; expected both"
    if contents.code and not has_evm:
        return "has code, which this network could not run; expected the field 'evm' too (option --evm)"
    if has_evm and settings.STANDARD_CODE.get(address, contents.code) != contents.code:
        return "is the address of a standard contract; expected its usual code, or only a balance"
    return ""


def _code(value: object, name: str) -> bytes:
    with suppress(hexes.HexError):
        code = hexes.parse_data(value)
        if len(code) <= CODE_BYTES_MAX and code[:1] != b"\xef":  # what a transaction could deploy (EIP-170, 3541)
            return code
    raise GenesisError(
        f"genesis field '{name}' is {short_repr(value)}; "
        f"expected 0x and up to {CODE_BYTES_MAX} bytes in hex, of which the first is not ef"
    )


def _storage(value: object, name: str) -> dict[int, int]:
    if not isinstance(value, dict):
        raise GenesisError(
            f"genesis field '{name}' is {short_repr(value)}; expected an object that maps slots to values"
        )
    for word in (*value, *value.values()):
        if not isinstance(word, str) or not _WORD.fullmatch(word):
            raise GenesisError(f"genesis field '{name}' has {short_repr(word)}; expected up to 32 bytes in hex")
    storage = {int(slot, 16): int(word, 16) for slot, word in value.items()}
    if len(storage) < len(value):
        raise GenesisError(f"genesis field '{name}' has a slot more than once; expected each slot once")
    return storage


def _names(value: object) -> dict[bytes, str]:
    if not isinstance(value, dict) or len(value) > VALIDATORS_MAX + GATEWAYS_MAX:
        raise GenesisError(
            f"genesis field 'names' is {short_repr(value)}; expected an object mapping addresses to names"
        )
    names: dict[bytes, str] = {}
    for key, name in value.items():
        if not isinstance(name, str) or not 1 <= len(name) <= NAME_CHARS_MAX:
            raise GenesisError(
                f"genesis field 'names.{key:.80}' is {short_repr(name)}; expected up to {NAME_CHARS_MAX} characters"
            )
        names[_address(key, "names")] = name
    return names
