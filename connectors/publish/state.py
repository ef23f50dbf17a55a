"""A publisher's persistent state, in one file: the transactions that it has signed, and their nonces."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from chain.transaction import decode_transaction
from light.checking.publication import decode_block_name
from light.following.loss_watch import BlockId
from serving.disk.files import write_atomically
from serving.settings import ConfigError


@dataclass(frozen=True, slots=True)
class SignedPublication:
    """A signed transaction that publishes the block at `height`. It may not have been sent yet.

    `raw` and `hash` are 0x-hex. `most` and `tip` are the offered fees in wei. `at_s` is the Unix time of signing.
    `fingerprint` is that of the block's state, used to detect changes; it is empty if readers refuse the publication
    for its date. `gas` is the estimated gas. `public_head` is the number of the public chain's newest block at signing.
    """

    raw: str
    hash: str
    most: int
    tip: int | None
    height: int
    fingerprint: str
    at_s: float
    gas: int
    public_head: int

    @property
    def block(self) -> BlockId:
        """The block that it publishes."""
        return self.height, decode_block_name(decode_transaction(bytes.fromhex(self.raw[2:])).data).block_hash


@dataclass(frozen=True, slots=True)
class FinalTransaction:
    """A transaction in a final public block. The publisher still has to write its evidence."""

    hash: str
    height: int
    block_hash: str
    gas_used: int


@dataclass
class PublisherState:
    """The state that a publisher keeps across restarts.

    `sent` lists the pending transactions, oldest first. All of them use `nonce`. `accepted_s` is when an endpoint
    first had the newest of them. None of them is in a public block up to number `searched`. `last` is the newest final
    transaction, and `paid_s` is when the account last paid. Times are Unix times.

    `lost` has the hashes of those transactions whose blocks `psephos rewind` has given up. `source` has the options
    with which the publisher last read our network, for that command. `timestamps` has the Unix times of the
    published blocks, by the transactions' hashes; releases before 1.2.0 kept none.
    """

    account: str
    network: int
    nonce: int = 0
    sent: list[SignedPublication] = field(default_factory=list)
    accepted_s: float | None = None
    searched: int = 0
    last: SignedPublication | None = None
    paid_s: float | None = None
    unproven: list[FinalTransaction] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    source: list[str] = field(default_factory=list)
    timestamps: dict[str, int] = field(default_factory=dict)

    def add(self, signed: SignedPublication, timestamp: int) -> None:
        """Add a pending transaction, and the Unix time of the block that it publishes."""
        kept = {one.hash for one in self.standing()}
        self.timestamps = {hash_: time_s for hash_, time_s in self.timestamps.items() if hash_ in kept}
        self.timestamps[signed.hash] = timestamp
        self.sent.append(signed)

    def block_times(self) -> dict[BlockId, int]:
        """The Unix times of the blocks of `standing`, as far as they are known."""
        return {one.block: self.timestamps[one.hash] for one in self.standing() if one.hash in self.timestamps}

    def standing(self) -> list[SignedPublication]:
        """The last final transaction and the pending ones, unless their blocks were given up."""
        return [one for one in (self.last, *self.sent) if one is not None and one.hash not in self.lost]

    def save(self, path: Path) -> None:
        """Replace the state file atomically, and sync it to disk. Raises OSError."""
        write_atomically(path, json.dumps(asdict(self), indent=1), mode=0o600)


def load_state(path: Path, account: str, network: int) -> PublisherState:
    """Read the state file. Returns an empty state if there is no file.

    Raises ConfigError if the file is damaged or belongs to another publisher.
    """
    try:
        found: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
        state = PublisherState(
            found["account"],
            found["network"],
            found["nonce"],
            [SignedPublication(**one) for one in found["sent"]],
            found["accepted_s"],
            found["searched"],
            found["last"] and SignedPublication(**found["last"]),
            found["paid_s"],
            [FinalTransaction(**one) for one in found["unproven"]],
            found.get("lost", []),
            found.get("source", []),
            found.get("timestamps", {}),
        )
    except FileNotFoundError:
        return PublisherState(account, network)
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise ConfigError(f"state {path} is not a valid publisher state file: {error}") from None
    if (state.account, state.network) != (account, network):
        raise ConfigError(
            f"state {path} belongs to account {state.account} on chain {state.network}: "
            "each publisher needs its own state file"
        )
    return state
