"""Reads and checks bootnode.toml. Environment variables (PSEPHOS_BOOTNODE_…) override its settings."""

from pathlib import Path

from pydantic import Field
from pydantic_settings import SettingsConfigDict

from serving.settings import Address, Bind, LogConfig, MetricsConfig, Name, Settings, Table, load_settings


class TableLimitsConfig(Table):
    """Limits of the record table."""

    open_seats: int = Field(
        default=256, ge=0, le=768, description="maximum number of records of nodes not in genesis or in `allow`"
    )
    record_life_s_max: int = Field(
        default=7 * 24 * 3600, ge=60, description="maximum record lifetime, in seconds; less than 7,200 is raised"
    )


class BootnodeConfig(Settings):
    """The settings of a bootnode. Paths are relative to the folder of the configuration file."""

    model_config = SettingsConfigDict(env_prefix="PSEPHOS_BOOTNODE_")

    name: Name = Field(default="bootnode", description="the bootnode's name in logs")
    genesis: Path = Field(default=Path("genesis.json"), description="genesis file of the bootnode's network")
    bind: Bind = Field(default="127.0.0.1:30300", description="host:port of the HTTP server")
    data: Path = Field(default=Path("records.json"), description="the file that keeps the records across restarts")
    allow: list[Address] = Field(
        default=[], max_length=256, description="nodes (besides genesis validators) whose records are never evicted"
    )
    limits: TableLimitsConfig = TableLimitsConfig()
    log: LogConfig = LogConfig()
    metrics: MetricsConfig = MetricsConfig()


def load_config(path: Path) -> BootnodeConfig:
    """Read and check bootnode.toml. Returned paths are absolute. Raises ConfigError."""
    return load_settings(BootnodeConfig, path)
