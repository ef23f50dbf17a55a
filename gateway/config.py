"""The gateway's TOML configuration. Environment variables (PSEPHOS_GATEWAY_*) can override any setting."""

import re
from pathlib import Path
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, IPvAnyNetwork, SecretStr, field_validator
from pydantic_settings import SettingsConfigDict

from chain.contracts.elections.records import RECORDS_MAX
from chain.transaction import TRANSACTION_BYTES_MAX
from gateway.outbox.disk import check_journal_format
from light.reading.facts import FACTS_BYTES_MAX
from serving.experiments import link_faults
from serving.http.hosts import is_loopback
from serving.network.endpoint import parse_bind, parse_endpoint
from serving.settings import (
    Bind,
    ConfigError,
    Host,
    LogConfig,
    MetricsConfig,
    Name,
    Origin,
    Settings,
    Table,
    load_settings,
)


class ValidatorConfig(Table):
    """One validator that the gateway talks to."""

    name: str = Field(min_length=1, max_length=64)
    rpc_url: str = Field(pattern=r"^https?://[^\s]+$", description="the validator's JSON-RPC URL")
    p2p_url: str = Field(default="", description="the validator's p2p host:port; used only for display")


StartedBy = Literal["up", "compose", "kubernetes", "operator"]


class ElectionsConfig(Table):
    """The automatic creation of elections, for development."""

    auto_create: bool = Field(
        default=False, description="create an unknown election on its first ballot: for development only"
    )
    auto_create_options: int = Field(default=10, ge=2, le=64, description="how many options `auto_create` makes")
    demos: bool = Field(
        default=False, description="with `auto_create`: create the two demonstration elections at the start"
    )


class BatchConfig(Table):
    """How records are gathered into transactions."""

    gather_ms: int = Field(
        default=5,
        ge=0,
        le=10_000,
        description="how long to collect ballots for a batch; under load, 5 times as long, or up to 0.1 s",
    )
    ballots_max: int = Field(default=500, ge=1, le=RECORDS_MAX, description="maximum ballots per transaction")
    bytes_max: int = Field(
        default=500_000, ge=100_000, le=TRANSACTION_BYTES_MAX - 4096, description="maximum ballot bytes per transaction"
    )
    in_flight_max: int = Field(default=2048, ge=1, le=4096, description="maximum transactions in flight")
    in_flight_bytes_max: int = Field(default=16 << 20, ge=1 << 20, description="maximum total bytes in flight")


class LimitsConfig(Table):
    """Limits on requests to the gateway."""

    wait_s: float = Field(
        default=2.0,
        ge=0,
        le=60,
        description="seconds to wait for finality without a `Prefer: wait` header; plus twice any fixed block time",
    )
    wait_s_max: float = Field(default=30.0, ge=0, le=300, description="the longest wait that a caller may request")
    body_bytes_max: int = Field(default=8 << 20, ge=1 << 17, le=64 << 20, description="largest request body")
    connections_max: int = Field(default=4096, ge=8, le=60_000, description="maximum open client connections")
    sender_s: float = Field(
        default=8.0,
        gt=0,
        le=60,
        description="seconds for a request's headers, and idle timeout of a body or a response",
    )
    idle_s: float = Field(default=75.0, gt=0, le=600, description="how long an idle connection is kept open")
    pending_max: int = Field(default=200_000, ge=1, description="maximum number of pending records")
    pending_bytes_max: int = Field(
        default=256 << 20, ge=1 << 20, description="maximum bytes of pending records in memory"
    )
    recount_bytes_max: int = Field(
        default=256 << 20, ge=1 << 20, description="memory that all running recounts and other large counts share"
    )
    facts_bytes_max: int = Field(
        default=FACTS_BYTES_MAX, ge=1 << 20, description="memory for proven ballots, anchors and parts of receipts"
    )
    records_bytes_max: int = Field(
        default=2 << 30, ge=0, description="disk space for elections' records, in the folder `records` beside `state`"
    )


class ValidatorCallsConfig(Table):
    """The timing of calls to validators."""

    timeout_ms: int = Field(
        default=2_000,
        ge=50,
        le=60_000,
        description="how long a call may be silent; a slow link adds to it; less than 1,000 is raised",
    )
    probe_interval_ms: int = Field(default=500, ge=50, le=60_000, description="how often each validator is probed")
    poll_ms: int = Field(
        default=2_000, ge=50, le=30_000, description="timeout of the long poll that asks a validator for a new block"
    )
    resend_ms: int = Field(default=1_000, ge=100, le=60_000, description="time until a pending transaction is resent")


class AnchorsConfig(Table):
    """Settings for anchors: when the gateway reports an anchor as completed, and how it retries refused anchors."""

    attempts_max: int = Field(default=5, ge=1, le=20, description="number of refusals until an anchor fails")
    backoff_ms: int = Field(
        default=500, ge=1, le=60_000, description="pause after the first refusal; doubles with each further refusal"
    )
    retry_failed_s: float = Field(default=900.0, gt=0, description="how often failed anchors are tried again")
    stats_refresh_s: float = Field(default=600.0, gt=0, description="how often the statistics are logged")
    completed: Literal["final", "published"] = Field(
        default="final",
        description="when to report an anchor as completed: once it is final, or only after `psephos publish`",
    )


def parse_callback_host(text: str) -> str:
    """Validate `host` or `host:port`, and normalise it for `Callbacks.check`. Raises ValueError."""
    if ":" not in text or text.endswith("]"):
        return parse_endpoint(f"{text}:80").host.lower()
    return _host_and_port(text)


def _host_and_port(text: str) -> str:
    return str(parse_endpoint(text)).lower()


def _header_name(name: str) -> str:
    """Validate the name of a callback's header (RFC 9110, 5.1). Raises ValueError."""
    if not re.fullmatch(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+", name):
        raise ValueError("expected a header's name, such as X-Callback-Secret")
    if name.lower() in ("content-length", "content-type", "host", "psephos-signature", "transfer-encoding"):
        raise ValueError("the gateway sets this header itself")
    return name


def _header_value(value: SecretStr) -> SecretStr:
    """Validate a header's value now, because the HTTP client would quote it in its error. Raises ValueError."""
    if not re.fullmatch(r"[!-~]([ -~]*[!-~])?", value.get_secret_value()):
        raise ValueError("expected printable ASCII characters, without a space at either end")
    return value


_Headers = dict[Annotated[str, AfterValidator(_header_name)], Annotated[SecretStr, AfterValidator(_header_value)]]


class CallbacksConfig(Table):
    """Settings for anchor callbacks: the allowed hosts, the signing key and the retries."""

    hosts: tuple[Annotated[str, AfterValidator(parse_callback_host)], ...] = Field(
        default=(),
        max_length=100,
        description="hosts allowed in a callback_url; write host:port if the port is not 80 or 443",
    )
    headers: dict[Annotated[str, AfterValidator(_host_and_port)], _Headers] = Field(
        default={},
        max_length=100,
        description="for each host:port, the extra headers of callbacks to it; their values are never logged",
    )
    secret: Path = Field(
        default=Path("callback.secret"),
        description="the key that signs callbacks: 32 bytes of hex, mode 0600; created if missing",
    )
    folder: Path = Field(default=Path("callbacks"), description="folder of waiting and recent callbacks")
    timeout_ms: int = Field(default=15_000, ge=50, le=60_000, description="deadline of one callback")
    give_up_s: float = Field(default=3 * 24 * 3600, gt=0, description="how long attempts go on, also across restarts")
    attempts_max: int | None = Field(default=None, ge=1, description="give up sooner, after this many attempts")
    backoff_ms: int = Field(default=1_000, ge=1, description="pause after the first failure; doubles up to an hour")


Scope = Literal["vote", "organise", "anchor", "read", "admin"]


class ApiKeyConfig(Table):
    """An API key. Only its hash is stored. The hash needs no salt, because the key is 32 random bytes."""

    name: str = Field(
        min_length=1, max_length=64, description="the holder's name: in logs, and public in its elections"
    )
    sha256: str = Field(pattern=r"^[0-9a-f]{64}$", description="SHA-256 of the key")
    scopes: tuple[Scope, ...] = Field(min_length=1, description="the holder's permissions; admin: everything")
    organisers: tuple[Annotated[str, Field(min_length=1, max_length=64)], ...] | None = Field(
        default=None,
        description="the names in whose elections the key may name a voter or a `transaction_id`, besides its own "
        'name; "*", or no list, means all',
    )


class RatesConfig(Table):
    """Rate limits. The default is 0 (no limit), because a backend sends all its users' requests as one caller."""

    client_per_s: float = Field(default=0.0, ge=0, description="requests per second for each API key or IP address")
    client_burst: int = Field(default=100, ge=1, description="requests in a burst; twice as many for a voter's page")
    voter_per_minute: float = Field(
        default=0.0,
        ge=0,
        description="votes per minute for each voter in an election; 0: 20 without an API key",
    )
    voter_burst: int = Field(default=5, ge=1, description="maximum number of votes in a burst")


# Calls that the web pages make. They read public data, and send no API key.
PUBLIC = (
    "/api/network",
    "/api/live",
    "/api/blocks",
    "/api/blocks/{block}",
    "/api/traces/{height}",
    "/api/transactions/{hash}",
    "/api/addresses/{address}",
    "/api/search",
    "/api/elections",
    "/api/elections/{election_id}",
    "/api/elections/{election_id}/archive",
    "/api/elections/{election_id}/board",
    "/api/elections/{election_id}/voters",
    "/api/elections/{election_id}/voters/{credential}",
    "/api/trustees",
    "/api/elections/{election_id}/record",
    "/api/elections/{election_id}/ballots",
    "/api/votes/results",
    "/v1/anchors",
    "/v1/anchors/stats",
    "/v1/anchor/{batch_id}",
    "/v1/anchor/{batch_id}/receipt",
    "/log/{log}/head",
    "/log/{log}/block",
    "/log/{log}/leaves",
)
LEAVES = "/log/{log}/leaves"
# The downloads that hold ballots, by their names. They are public only while LEAVES is.
DOWNLOADS = {name: f"/api/elections/{{election_id}}/{name}" for name in ("archive", "ballots", "record")}


def _page_url(text: str) -> str:
    """Check the URL of the pages, and remove a slash at its end. Raises ValueError."""
    if text and not re.fullmatch(r"https?://[^\s/?#@]+/?", text):
        raise ValueError("expected an address like https://vote.example, without a user or a path")
    return text.rstrip("/")


class PagesConfig(Table):
    """`[pages]`: the web pages, which this gateway serves at `/`."""

    enabled: bool = Field(default=True, description="whether to serve the pages and the explorer's routes")
    public: tuple[str, ...] = Field(
        default=PUBLIC,
        max_length=100,
        description="read-only API paths that need no API key; by default, the paths that the web pages use",
    )
    url: Annotated[str, AfterValidator(_page_url)] = Field(
        default="",
        description="public address of the pages, for printed links; by default the address that the caller used",
    )
    shared_url: Annotated[str, AfterValidator(_page_url)] = Field(
        default="",
        description="an address that all gateways serve. Printed links use it in place of `url`, except those of an "
        "election with a random key or `registrars`",
    )
    local_url: Annotated[str, AfterValidator(_page_url)] = Field(
        default="",
        description="for the log, if `url` is not set: the pages' address on a container's host. Compose sets it",
    )
    rpc_url: str = Field(
        default="",
        description="for a development network's front page: where developers reach JSON-RPC; by default the first "
        "validator's `rpc_url`",
    )
    kill_command: str = Field(
        default="",
        description="for a development network's front page: a command that kills a validator. `psephos up` and "
        "compose set it",
    )

    def is_public(self, path: str) -> bool:
        """Whether reading this path, as the OpenAPI document writes it, needs no API key."""
        return path in self.public and (LEAVES in self.public or path not in DOWNLOADS.values())


class GatewayConfig(Settings):
    """All settings of one gateway. Paths are relative to the configuration file's folder."""

    model_config = SettingsConfigDict(env_prefix="PSEPHOS_GATEWAY_")

    name: Name = Field(default="gateway", description="the gateway's name in logs")
    genesis: Path = Field(default=Path("genesis.json"), description="the network's genesis document")
    key: Path = Field(
        default=Path("gateway.key"),
        description="file (mode 0600) with the gateway's private key, as one line of 0x-hex or as a V3 keystore",
    )
    key_password_file: Path | None = Field(
        default=None, description="file (mode 0600) whose first line is the keystore's password"
    )
    master_secret: Path = Field(
        default=Path("master.secret"),
        description="file (mode 0600) with the secret for deriving voters' nullifiers: 32 bytes in hex",
    )
    election_keys: Path = Field(default=Path("election-keys"), description="folder of random per-election keys")
    journal: Path = Field(default=Path("journal"), description="folder of accepted records that are not final yet")
    spool: Path = Field(default=Path("spool"), description="folder for records if the journal's disk fails")
    state: Path = Field(default=Path("verified.json"), description="file with the last verified head and tallies")
    publications: Path = Field(
        default=Path("publications"), description="folder of publications that `psephos publish` has delivered"
    )
    bind: Bind = Field(default="127.0.0.1:8000", description="host:port of the HTTP API")
    hosts: tuple[Host, ...] = Field(
        default=(),
        max_length=100,
        description='host names that callers without an API key may use for this gateway ("*" allows any); '
        "IP addresses, localhost and names without a dot are always allowed",
    )
    cors_origins: tuple[Origin, ...] = Field(
        default=(), max_length=100, description='origins whose web pages may call this gateway ("*" allows any)'
    )
    trusted_proxies: tuple[IPvAnyNetwork, ...] = Field(
        default=(), max_length=100, description="addresses or networks of the proxies whose X-Forwarded-For is believed"
    )
    validators: tuple[ValidatorConfig, ...] = Field(min_length=1, max_length=100)
    overrides: tuple[Path, ...] = Field(
        default=(),
        max_length=100,
        description="trusted files that name new validators after a permanent loss of quorum",
    )
    drain_s: float = Field(
        default=0,
        ge=0,
        le=300,
        description="seconds to keep serving after SIGTERM, while /ready sends 503 to load balancers",
    )
    started_by: StartedBy = Field(
        default="operator",
        description="what runs the network, so that the pages' advice fits; `compose` also means a single host",
    )
    elections: ElectionsConfig = ElectionsConfig()
    batch: BatchConfig = BatchConfig()
    limits: LimitsConfig = LimitsConfig()
    rpc: ValidatorCallsConfig = ValidatorCallsConfig()
    anchors: AnchorsConfig = AnchorsConfig()
    callbacks: CallbacksConfig = CallbacksConfig()
    api_keys: tuple[ApiKeyConfig, ...] = Field(default=(), max_length=1000)
    allow_anonymous: bool = Field(
        default=False,
        description="allow running without API keys even with `trusted_proxies`, or if `bind` is no loopback address",
    )
    rates: RatesConfig = RatesConfig()
    pages: PagesConfig = PagesConfig()
    log: LogConfig = LogConfig()
    metrics: MetricsConfig = MetricsConfig()

    @property
    def faults_file(self) -> Path | None:
        """The file that slows or cuts links, in the folder above the gateway's. Only a development gateway has one."""
        return self.state.parent.parent / link_faults.FILE if self.elections.auto_create else None

    @field_validator("validators")
    @classmethod
    def _check_names(cls, value: tuple[ValidatorConfig, ...]) -> tuple[ValidatorConfig, ...]:
        names = [validator.name for validator in value]
        if len(set(names)) != len(names):
            raise ValueError(f"two validators have the same name: {names}")
        return value


def load_config(path: Path) -> GatewayConfig:
    """Read and check a configuration file, and make its paths absolute. Raises ConfigError.

    Also raises FormatError if the files that it names have another format, so that no caller opens some of them.
    """
    config = load_settings(GatewayConfig, path)
    check_journal_format(config.journal)
    check_journal_format(config.spool)
    check_exposure(config)
    return config


def check_exposure(config: GatewayConfig) -> None:
    """Raise ConfigError if other machines could reach an API that asks for no keys."""
    if config.api_keys or config.allow_anonymous:
        return
    if config.trusted_proxies:
        raise ConfigError(
            "trusted_proxies is set, so other machines reach this gateway through a proxy, but api_keys is empty: "
            "add one (run `psephos api-key`). Only if the proxy itself keeps strangers out, set allow_anonymous"
        )
    if not is_loopback(parse_bind(config.bind).host):
        raise ConfigError(
            f"bind = {config.bind!r} is open to other machines, but api_keys is empty: add one (run "
            "`psephos api-key`), bind to 127.0.0.1, or set allow_anonymous (PSEPHOS_GATEWAY_ALLOW_ANONYMOUS=true)"
        )
