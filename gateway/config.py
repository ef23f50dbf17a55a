"""The gateway's TOML configuration. Environment variables (PSEPHOS_GATEWAY_*) can override any setting."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, field_validator
from pydantic_settings import SettingsConfigDict

from chain.contracts.ballots import RECORDS_MAX
from chain.genesis import Genesis, domain_of
from chain.override import FILE_BYTES_MAX, Override, OverrideError, parse_overrides
from chain.transaction import TRANSACTION_BYTES_MAX
from light.validator_sets import check_overrides
from serving.endpoint import Endpoint, parse_bind, parse_endpoint
from serving.hosts import is_loopback
from serving.settings import Bind, ConfigError, Host, LogConfig, MetricsConfig, Name, Settings, Table, load_settings


class ValidatorConfig(Table):
    """One validator that the gateway talks to."""

    name: Annotated[str, Field(min_length=1, max_length=64)]
    rpc_url: Annotated[str, Field(pattern=r"^https?://[^\s]+$", description="the validator's JSON-RPC URL")]
    p2p_url: Annotated[str, Field(description="the validator's p2p host:port; used only for display")] = ""


class ElectionsConfig(Table):
    """The automatic creation of elections, for development."""

    auto_create: Annotated[
        bool, Field(description="create an unknown election on its first ballot: for development only")
    ] = False
    auto_create_options: Annotated[int, Field(ge=2, le=64, description="how many options `auto_create` makes")] = 10


class BatchConfig(Table):
    """How records are gathered into transactions."""

    gather_ms: Annotated[
        int,
        Field(
            ge=0,
            le=10_000,
            description="how long to collect ballots for a batch; up to 5 times as long under load",
        ),
    ] = 5
    ballots_max: Annotated[int, Field(ge=1, le=RECORDS_MAX, description="maximum ballots per transaction")] = 500
    bytes_max: Annotated[
        int, Field(ge=100_000, le=TRANSACTION_BYTES_MAX - 4096, description="maximum ballot bytes per transaction")
    ] = 500_000
    in_flight_max: Annotated[int, Field(ge=1, le=4096, description="maximum transactions in flight")] = 2048
    in_flight_bytes_max: Annotated[int, Field(ge=1 << 20, description="maximum total bytes in flight")] = 16 << 20


class LimitsConfig(Table):
    """Limits on requests to the gateway."""

    wait_s: Annotated[
        float, Field(ge=0, le=60, description="seconds to wait for finality if a request has no `Prefer: wait` header")
    ] = 2.0
    wait_s_max: Annotated[float, Field(ge=0, le=300, description="the longest wait that a caller may request")] = 30.0
    body_bytes_max: Annotated[int, Field(ge=1 << 17, le=64 << 20, description="largest request body")] = 8 << 20
    connections_max: Annotated[int, Field(ge=8, le=60_000, description="maximum open client connections")] = 4096
    sender_s: Annotated[
        float,
        Field(gt=0, le=60, description="a connection is closed if a request takes more seconds than this to arrive"),
    ] = 8.0
    idle_s: Annotated[float, Field(gt=0, le=600, description="how long an idle connection is kept open")] = 75.0
    pending_max: Annotated[int, Field(ge=1, description="maximum number of pending records")] = 200_000
    pending_bytes_max: Annotated[int, Field(ge=1 << 20, description="maximum bytes of pending records in memory")] = (
        256 << 20
    )


class ValidatorCallsConfig(Table):
    """The timing of calls to validators."""

    timeout_ms: Annotated[int, Field(ge=50, le=60_000, description="deadline of one call")] = 2_000
    probe_interval_ms: Annotated[int, Field(ge=50, le=60_000, description="how often each validator is probed")] = 500
    poll_ms: Annotated[
        int, Field(ge=50, le=30_000, description="timeout of the long poll that asks a validator for a new block")
    ] = 2_000
    resend_ms: Annotated[int, Field(ge=100, le=60_000, description="time until a pending transaction is resent")] = (
        1_000
    )


class AnchorsConfig(Table):
    """Settings for anchors: when the gateway reports an anchor as completed, and how it retries refused anchors."""

    attempts_max: Annotated[int, Field(ge=1, le=20, description="number of refusals until an anchor fails")] = 5
    backoff_ms: Annotated[
        int, Field(ge=1, le=60_000, description="pause after the first refusal; doubles with each further refusal")
    ] = 500
    retry_failed_s: Annotated[float, Field(gt=0, description="how often failed anchors are tried again")] = 900.0
    stats_refresh_s: Annotated[float, Field(gt=0, description="how often the statistics are logged")] = 600.0
    completed: Annotated[
        Literal["final", "published"],
        Field(description="when to report an anchor as completed: once it is final, or only after `psephos publish`"),
    ] = "final"


def _callback_host(text: str) -> str:
    """Validate `host` or `host:port`, and normalise it for `Callbacks.check`. Raises ValueError."""
    if ":" not in text or text.endswith("]"):
        return parse_endpoint(f"{text}:80").host.lower()
    endpoint = parse_endpoint(text)
    return f"{endpoint.host}:{endpoint.port}".lower()


class CallbacksConfig(Table):
    """Settings for anchor callbacks: the allowed hosts, the signing key and the retries."""

    hosts: Annotated[
        tuple[Annotated[str, AfterValidator(_callback_host)], ...],
        Field(
            max_length=100, description="hosts allowed in a callback_url; write host:port if the port is not 80 or 443"
        ),
    ] = ()
    secret: Annotated[
        Path,
        Field(description="the key that signs callbacks: 32 bytes of hex, mode 0600; created if missing"),
    ] = Path("callback.secret")
    folder: Annotated[Path, Field(description="folder of callbacks that are not sent yet")] = Path("callbacks")
    timeout_ms: Annotated[int, Field(ge=50, le=60_000, description="deadline of one callback")] = 5_000
    attempts_max: Annotated[int, Field(ge=1, le=50, description="maximum attempts to send a callback")] = 10
    backoff_ms: Annotated[int, Field(ge=1, description="pause after the first failure; doubles up to an hour")] = 1_000


Scope = Literal["vote", "anchor", "read", "admin"]


class ApiKeyConfig(Table):
    """An API key. Only its hash is stored. The hash needs no salt, because the key is 32 random bytes."""

    name: Annotated[str, Field(min_length=1, max_length=64, description="the key holder's name, as shown in logs")]
    sha256: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$", description="SHA-256 of the key")]
    scopes: Annotated[tuple[Scope, ...], Field(min_length=1, description="the holder's permissions; admin: everything")]


class RatesConfig(Table):
    """Rate limits. The default is 0 (no limit), because a backend sends all its users' requests as one caller."""

    client_per_s: Annotated[float, Field(ge=0, description="requests per second for each API key or IP address")] = 0.0
    client_burst: Annotated[int, Field(ge=1, description="maximum number of requests in a burst")] = 100
    voter_per_minute: Annotated[float, Field(ge=0, description="votes per minute for each voter in an election")] = 0.0
    voter_burst: Annotated[int, Field(ge=1, description="maximum number of votes in a burst")] = 5


# Calls that the web pages make. They read public data, and send no API key.
PUBLIC = (
    "/api/network",
    "/api/live",
    "/api/blocks",
    "/api/blocks/{block}",
    "/api/transactions/{hash}",
    "/api/search",
    "/api/elections",
    "/api/elections/{election_id}",
    "/api/elections/{election_id}/archive",
    "/api/votes/results",
    "/v1/anchors",
    "/v1/anchors/stats",
    "/v1/anchor/{batch_id}",
    "/v1/anchor/{batch_id}/receipt",
    "/log/{log}/head",
    "/log/{log}/leaves",
)


def _page_url(text: str) -> str:
    """Check the URL of the pages, and remove a slash at its end. Raises ValueError."""
    if text and not re.fullmatch(r"https?://[^\s/?#@]+/?", text):
        raise ValueError(f"expected an address like https://vote.example, not '{text}'")
    return text.rstrip("/")


class PagesConfig(Table):
    """`[pages]`: the web pages, which this gateway serves at `/`."""

    public: Annotated[
        tuple[str, ...],
        Field(
            max_length=100,
            description="read-only API paths that need no API key; by default, the paths that the web pages use",
        ),
    ] = PUBLIC
    url: Annotated[
        str,
        AfterValidator(_page_url),
        Field(
            description="public address of the pages, for printed links; by default the address that the caller used"
        ),
    ] = ""


class GatewayConfig(Settings):
    """All settings of one gateway. Paths are relative to the configuration file's folder."""

    model_config = SettingsConfigDict(
        env_prefix="PSEPHOS_GATEWAY_", env_nested_delimiter="__", extra="forbid", frozen=True
    )

    name: Annotated[Name, Field(description="the gateway's name in logs")] = "gateway"
    genesis: Annotated[Path, Field(description="the network's genesis document")] = Path("genesis.json")
    key: Annotated[
        Path,
        Field(description="file (mode 0600) with the gateway's private key, as one line of 0x-hex or as a V3 keystore"),
    ] = Path("gateway.key")
    key_password_file: Annotated[
        Path | None, Field(description="file (mode 0600) whose first line is the keystore's password")
    ] = None
    master_secret: Annotated[
        Path, Field(description="file (mode 0600) with the secret for deriving voters' nullifiers: 32 bytes in hex")
    ] = Path("master.secret")
    election_keys: Annotated[Path, Field(description="folder of random per-election keys")] = Path("election-keys")
    journal: Annotated[Path, Field(description="folder of accepted records that are not final yet")] = Path("journal")
    spool: Annotated[Path, Field(description="folder for records if the journal's disk fails")] = Path("spool")
    state: Annotated[Path, Field(description="file with the last verified head and tallies")] = Path("verified.json")
    publications: Annotated[Path, Field(description="folder of publications that `psephos publish` has delivered")] = (
        Path("publications")
    )
    bind: Annotated[Bind, Field(description="host:port of the HTTP API")] = "127.0.0.1:8000"
    hosts: Annotated[
        tuple[Host, ...],
        Field(
            max_length=100,
            description='host names that callers without an API key may use for this gateway ("*" allows any); '
            "IP addresses, localhost and names without a dot are always allowed",
        ),
    ] = ()
    validators: Annotated[tuple[ValidatorConfig, ...], Field(min_length=1, max_length=100)]
    overrides: Annotated[
        tuple[Path, ...],
        Field(max_length=100, description="trusted files that name new validators after a permanent loss of quorum"),
    ] = ()
    drain_s: Annotated[
        float,
        Field(
            ge=0, le=300, description="seconds to keep serving after SIGTERM, while /ready sends 503 to load balancers"
        ),
    ] = 0
    elections: ElectionsConfig = ElectionsConfig()
    batch: BatchConfig = BatchConfig()
    limits: LimitsConfig = LimitsConfig()
    rpc: ValidatorCallsConfig = ValidatorCallsConfig()
    anchors: AnchorsConfig = AnchorsConfig()
    callbacks: CallbacksConfig = CallbacksConfig()
    api_keys: Annotated[tuple[ApiKeyConfig, ...], Field(max_length=1000)] = ()
    allow_anonymous: Annotated[
        bool, Field(description="allow running without API keys even if `bind` is not a loopback address")
    ] = False
    rates: RatesConfig = RatesConfig()
    pages: PagesConfig = PagesConfig()
    log: LogConfig = LogConfig()
    metrics: MetricsConfig = MetricsConfig()

    @field_validator("validators")
    @classmethod
    def _check_names(cls, value: tuple[ValidatorConfig, ...]) -> tuple[ValidatorConfig, ...]:
        names = [validator.name for validator in value]
        if len(set(names)) != len(names):
            raise ValueError(f"two validators have the same name: {names}")
        return value

    @property
    def endpoint(self) -> Endpoint:
        """Host and port of `bind`."""
        return parse_bind(self.bind)


def load_config(path: Path) -> GatewayConfig:
    """Read and check a configuration file, and make its paths absolute. Raises ConfigError."""
    config = load_settings(GatewayConfig, path)
    check_exposure(config)
    return config


def check_exposure(config: GatewayConfig) -> None:
    """Raise ConfigError if other machines could reach an API that asks for no keys."""
    loopback = is_loopback(config.endpoint.host)
    if not (config.api_keys or config.allow_anonymous or loopback):
        raise ConfigError(
            f"bind = {config.bind!r} is open to other machines, but api_keys is empty: add one (run "
            "`psephos api-key`), bind to 127.0.0.1, or set allow_anonymous (PSEPHOS_GATEWAY_ALLOW_ANONYMOUS=true)"
        )


def load_overrides(paths: Sequence[Path], genesis: Genesis) -> tuple[Override, ...]:
    """Read override files and check their signatures. Raises ConfigError."""
    found: list[Override] = []
    for path in paths:
        try:
            with path.open("rb") as file:
                overrides = parse_overrides(file.read(FILE_BYTES_MAX + 1))
            check_overrides(overrides, domain_of(genesis).genesis_hash)
        except OSError as error:
            raise ConfigError(f"override {path}: {error.strerror}") from None
        except OverrideError as error:
            raise ConfigError(f"override {path}: {error}") from None
        found += overrides
    return tuple(found)
