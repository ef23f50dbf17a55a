"""A node's configuration: a TOML file that pydantic checks. An environment variable can override any key.

`PSEPHOS_NODE_RPC__BIND=0.0.0.0:8545` stands for `bind` in the table `[rpc]`. Paths are relative to the file's folder.
"""

import json
import math
from pathlib import Path
from typing import Self

from pydantic import Field, field_validator, model_validator
from pydantic_settings import SettingsConfigDict

from chain.override import Override, override_document
from node.consensus.events import Policy
from node.mempool.pool import MempoolLimits
from node.rpc.limits import Limits
from node.storage.guardfile import check_guard_format
from node.storage.leveldb import check_database_format
from node.storage.pruning import KEEP_MIN
from serving.experiments import link_faults
from serving.network.endpoint import is_wildcard, parse_bind
from serving.settings import (
    BLOCK_TIME_S_MAX,
    Address,
    Bind,
    Dialled,
    Host,
    LogConfig,
    MetricsConfig,
    Name,
    Origin,
    Settings,
    Table,
    load_settings,
)

CLOCK_DRIFT_MAX_S = 5
DISK_RESERVE_BYTES = 1 << 30


def override_text(override: Override) -> str:
    """The text of an override file."""
    return json.dumps(override_document(override), indent=2) + "\n"


class P2PConfig(Table):
    """`[p2p]`: how this node and its peers reach one another."""

    bind: Bind = Field(default="127.0.0.1:30303", description="Where to listen for peers.")
    advertise: Dialled | None = Field(
        default=None, description="The endpoint that peers dial, if it is not `bind`; host names are allowed."
    )
    bootnodes: list[str] = Field(default_factory=list, description="URLs of bootnodes, for instance http://host:30300.")
    peers_file: Path = Field(default=Path("peers.json"), description="The file that stores the known peers.")
    observers: list[Address] = Field(
        default_factory=list, max_length=256, description="Addresses of observers, which may follow the chain."
    )

    @model_validator(mode="after")
    def _can_be_dialled(self) -> Self:
        if self.advertise is None and is_wildcard(parse_bind(self.bind).host):
            raise ValueError(f"'advertise' is needed, because peers cannot dial the wildcard address {self.bind}")
        return self


class OperatorsConfig(Table):
    """`[rpc.operators]`: a separate listener for `admin`, `debug` and `txpool`; off unless `bind` is set."""

    bind: Bind | None = Field(
        default=None,
        description="Where to listen; use a loopback address. Port 0 picks a free port; see `url_file` for the URL.",
    )
    url_file: Path = Field(default=Path("operators.url"), description="This listener writes its URL to this file.")
    jwt_secret: Path = Field(
        default=Path("jwt.hex"),
        description="File with the secret that signs tokens (HS256): 32 bytes in hex, mode 0600. Created if missing.",
    )


class RpcConfig(Table):
    """`[rpc]`: the JSON-RPC server, which also answers GET /health and GET /ready."""

    bind: Bind = Field(default="127.0.0.1:8001", description="Where to listen for HTTP and WebSocket.")
    dev_accounts: bool = Field(
        default=False,
        description="Let callers trace without a token and, on loopback, sign with the development accounts.",
    )
    dev_accounts_anywhere: bool = Field(
        default=False,
        description="With `dev_accounts`: sign on any address. For a container that is published on loopback.",
    )
    hosts: list[Host] = Field(
        default_factory=list,
        description='Host names that callers may use, besides IP addresses and localhost. "*" allows any name.',
    )
    cors_origins: list[Origin] = Field(
        default_factory=list,
        description='Web pages of these origins may call this node, by HTTP or WebSocket. "*" allows any origin.',
    )
    limits: Limits = Field(default_factory=Limits, description="Limits on requests, responses and connections.")
    operators: OperatorsConfig = Field(default_factory=OperatorsConfig, description="The operators' listener.")


class ConsensusConfig(Table):
    """`[consensus]`: this node's block intervals and timeouts. No block's validity depends on these settings."""

    block_interval_min_ms: int = Field(
        default=100,
        ge=1,
        description="Pause after a full block while transactions are pending. Smaller blocks get a shorter pause.",
    )
    block_interval_empty_s: float = Field(
        default=60,
        gt=0,
        allow_inf_nan=False,
        description="Longest time between empty blocks. The first six come 5 s apart; then the interval doubles.",
    )
    block_time_s: float = Field(
        default=0,
        ge=0,
        le=BLOCK_TIME_S_MAX,
        description="Unless 0: a fixed time between blocks, instead of the two intervals. Set it on all validators.",
    )
    round_timeout_ms: int = Field(
        default=1000, ge=50, description="Round 0's timeout on quick links. Later rounds and slow links get longer."
    )
    clock_drift_max_s: int = Field(
        default=CLOCK_DRIFT_MAX_S,
        ge=1,
        description="Seconds that a new block may be ahead of this node's clock; plus its round's timeout, behind it.",
    )

    def policy(self) -> Policy:
        return Policy(
            block_interval_min_ms=self.block_interval_min_ms,
            block_interval_empty_ms=int(self.block_interval_empty_s * 1000),
            block_time_ms=math.ceil(self.block_time_s * 1000),
            round_timeout_ms=self.round_timeout_ms,
        )


class ChainConfig(Table):
    """`[chain]`: how much state history is kept, and how much of the disk is reserved."""

    keep_states: int = Field(
        default=0,
        ge=0,
        description="Keep the state of this many recent blocks (at least 128, or 0 for all). Pruning runs at startup. "
        "Blocks, receipts and event logs are never pruned.",
    )
    disk_reserve_bytes: int | None = Field(
        default=None,
        ge=0,
        description="With less free space, outsiders' transactions are refused. 0 turns this off. "
        "The default is 1 GiB, or 0 on a development network (`dev_accounts`).",
    )

    @field_validator("keep_states")
    @classmethod
    def _are_enough(cls, value: int) -> int:
        if 0 < value < KEEP_MIN:
            raise ValueError(
                f"expected 0 (keep all) or at least {KEEP_MIN}, because clients need the states of recent blocks"
            )
        return value


class TrusteeConfig(Table):
    """`[trustee]`: whether this node helps to decrypt the sums of secret elections."""

    secrets: Path | None = Field(
        default=None,
        description="File with the trustee's secrets (mode 0600, created if missing). Set it to act as a trustee.",
    )


class MempoolConfig(Table):
    """`[mempool]`: limits on pending transactions."""

    transactions_max: int = Field(default=50_000, ge=1, description="Maximum number of pending transactions.")
    bytes_max: int = Field(default=128 << 20, ge=1 << 20, description="Maximum total size of pending transactions.")

    def limits(self) -> MempoolLimits:
        return MempoolLimits(transactions_max=self.transactions_max, bytes_max=self.bytes_max)


class NodeConfig(Settings):
    """One validator's or observer's configuration file."""

    model_config = SettingsConfigDict(env_prefix="PSEPHOS_NODE_")

    name: Name = Field(description="The node's name, as shown in logs and to its peers.")
    genesis: Path = Field(default=Path("genesis.json"), description="The network's genesis file.")
    key: Path = Field(
        default=Path("node.key"), description="The node's private key, as 0x-hex or in a V3 keystore; mode 0600."
    )
    key_password_file: Path | None = Field(
        default=None, description="The file whose first line is the keystore's password; mode 0600."
    )
    guard: Path = Field(default=Path("guard"), description="The sign guard's file; keep it out of backups.")
    data: Path = Field(default=Path("chain"), description="The LevelDB folder.")
    sign: bool = Field(default=True, description="If false, the node only follows the chain (an observer).")
    override: Path | None = Field(
        default=None,
        description="File that names new validators after the permanent loss of a quorum. The node trusts this file.",
    )
    drain_s: float = Field(
        default=0,
        ge=0,
        le=300,
        description="Seconds to keep serving after SIGTERM, while /ready answers 503 so that load balancers notice.",
    )
    p2p: P2PConfig = Field(default_factory=P2PConfig)
    rpc: RpcConfig = Field(default_factory=RpcConfig)
    consensus: ConsensusConfig = Field(default_factory=ConsensusConfig)
    chain: ChainConfig = Field(default_factory=ChainConfig)
    mempool: MempoolConfig = Field(default_factory=MempoolConfig)
    trustee: TrusteeConfig = Field(default_factory=TrusteeConfig)
    log: LogConfig = Field(default_factory=LogConfig)
    metrics: MetricsConfig = Field(default_factory=MetricsConfig)

    @property
    def disk_reserve_bytes(self) -> int:
        """The reserve of free space that is in force; 0 for none."""
        if self.chain.disk_reserve_bytes is not None:
            return self.chain.disk_reserve_bytes
        return 0 if self.rpc.dev_accounts else DISK_RESERVE_BYTES

    @property
    def faults_file(self) -> Path | None:
        """The file that cuts and delays links, in the folder above the node's. Only a development node has one."""
        return self.p2p.peers_file.parent.parent / link_faults.FILE if self.rpc.dev_accounts else None


def load_config(path: Path) -> NodeConfig:
    """Read and check the file. The returned paths are absolute. Raises ConfigError.

    Also raises FormatError if the files that it names have another format, so that no caller opens some of them.
    """
    config = load_settings(NodeConfig, path)
    check_database_format(config.data)
    check_guard_format(config.guard)
    return config
