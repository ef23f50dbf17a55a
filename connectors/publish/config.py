"""The TOML configuration of `psephos publish`. Environment variables (PSEPHOS_PUBLISH_…) override its settings."""

from pathlib import Path
from typing import Annotated

from pydantic import Field
from pydantic_settings import SettingsConfigDict

from chain.genesis import CHAIN_ID_MAX
from light.checking.publication import network_name
from serving.settings import Bind, LogConfig, Settings

Url = Annotated[str, Field(pattern=r"^https?://[^\s]+$")]


class PublishConfig(Settings):
    """All settings of one publisher. Paths are relative to the configuration file's folder."""

    model_config = SettingsConfigDict(env_prefix="PSEPHOS_PUBLISH_")

    endpoints: Annotated[
        tuple[Url, ...],
        Field(min_length=1, max_length=9, description="JSON-RPC endpoints of the public chain; a majority must agree"),
    ]
    chain_id: Annotated[int, Field(ge=1, le=CHAIN_ID_MAX, description="the public chain's id (EIP-155)")]
    key: Annotated[
        Path, Field(description="private key of the paying account, which nothing else may use; mode 0600")
    ] = Path("publisher.key")
    key_password_file: Annotated[Path | None, Field(description="file with the keystore's password")] = None
    interval_s: Annotated[float, Field(gt=0, description="minimum seconds between two publications")] = 3600.0
    fee_max_gwei: Annotated[float, Field(gt=0, description="the highest price to offer per unit of gas")] = 100.0
    tip_min_gwei: Annotated[float, Field(ge=0, description="the minimum tip that the chain's nodes accept")] = 0.0
    raise_after_s: Annotated[float, Field(gt=0, description="seconds to wait before the fee is raised")] = 180.0
    confirmations: Annotated[
        int | None, Field(ge=1, description="blocks to wait for finality, on chains without the `finalized` tag")
    ] = None
    state: Annotated[Path, Field(description="file that tracks pending transactions; never delete it")] = Path(
        "publisher.json"
    )
    folder: Annotated[Path, Field(description="folder with one file per publication")] = Path("publications")
    gateways: Annotated[tuple[Url, ...], Field(max_length=32, description="gateways that get each publication")] = ()
    api_key: Annotated[Path | None, Field(description="file with an admin API key for the gateways")] = None
    metrics: Annotated[Bind | None, Field(description="host:port where GET /metrics is answered")] = None
    log: LogConfig = LogConfig()

    @property
    def network(self) -> str:
        """The public chain's name, as shown to users."""
        return network_name(self.chain_id)
