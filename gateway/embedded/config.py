"""Finds and reads client.toml, the configuration of the client library."""

import difflib
import logging
import os
import tomllib
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from gateway.config import ElectionsConfig
from light.following.pool import DEFAULT_VALIDATORS, ValidatorNode
from serving.settings import ConfigError

log = logging.getLogger(__name__)

CONFIG_VARIABLE = "PSEPHOS_CLIENT_CONFIG"
_KEYS_FOR_OTHERS = ("chain_id", "genesis_hash", "gateway_url", "rpc_urls")  # `psephos up` writes these too


@dataclass(frozen=True, slots=True)
class ClientConfig:
    """A client's settings: the network, its validators, and the files with the client's keys."""

    genesis: Path
    key: Path
    master_secret: Path
    validators: tuple[ValidatorNode, ...] = DEFAULT_VALIDATORS
    elections: ElectionsConfig = field(default_factory=ElectionsConfig)
    key_password_file: Path | None = None


def load_client_config(path: Path | None = None) -> ClientConfig:
    """Read client.toml. Raises ConfigError.

    `path` defaults to PSEPHOS_CLIENT_CONFIG. If that is not set, the nearest `data/client.toml` is used.
    """
    found = path or _find_config()
    try:
        document: dict[str, Any] = tomllib.loads(found.read_text(encoding="utf-8"))
        _warn_of_unknown_keys(found, document)
        folder = found.resolve().parent
        validators = tuple(
            ValidatorNode(validator["node_id"], validator["rpc_url"], validator.get("p2p_url", ""))
            for validator in document["validators"]
        )
        password_file = document.get("key_password_file")
        return ClientConfig(
            folder / document["genesis"],
            folder / document["key"],
            folder / document["master_secret"],
            validators,
            ElectionsConfig(**document.get("elections", {})),
            None if password_file is None else folder / password_file,
        )
    except OSError as error:
        raise ConfigError(f"client configuration {found}: {error.strerror}") from None
    except KeyError as error:
        raise ConfigError(f"client configuration {found}: {error} is missing; `make up` writes a full file") from None
    except (ValueError, TypeError) as error:
        raise ConfigError(f"client configuration {found}: {error}") from None


def _warn_of_unknown_keys(path: Path, document: dict[str, Any]) -> None:
    known = [*(setting.name for setting in fields(ClientConfig)), *_KEYS_FOR_OTHERS]
    for key in document.keys() - known:
        (nearest,) = difflib.get_close_matches(key, known, n=1, cutoff=0)
        log.warning("client configuration %s: the key %r is unknown. Did you mean %s?", path, key, nearest)


def _find_config() -> Path:
    given = os.environ.get(CONFIG_VARIABLE)
    if given:
        return Path(given)
    here = Path.cwd()
    places = [*(folder / "data" / "client.toml" for folder in (here, *here.parents)), here / "client.toml"]
    places.append(Path(__file__).resolve().parents[2] / "data" / "client.toml")
    for place in places:
        if place.is_file():
            return place
    raise ConfigError(
        f"no client.toml in this folder or above: set {CONFIG_VARIABLE} to that of your network, or run `make up` "
        "if you have none. Under Docker Compose, call the gateway by HTTP"
    )
