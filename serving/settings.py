"""Loads a process's settings from a TOML file, and validates them with pydantic. Paths are relative to that file.

An environment variable can override any key. For example, `PSEPHOS_NODE_RPC__BIND` sets `bind` in the table `[rpc]`.
"""

import dataclasses
import json
import logging
import os
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, TypeVar, get_origin

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError
from pydantic_settings import BaseSettings, PydanticBaseSettingsSource, SettingsConfigDict, SettingsError

from chain.address import parse_address
from chain.errors import OperatorError
from chain.formats import FORMAT, UNNUMBERED, check_format
from chain.genesis import Genesis, parse_genesis
from serving.disk.files import SHARED, make_folder
from serving.http.cors import parse_origin
from serving.http.hosts import parse_host
from serving.network.endpoint import parse_bind, parse_endpoint
from serving.process.logs import Format, Level
from serving.text.encoding import as_utf8
from serving.text.urls import without_password

log = logging.getLogger(__name__)

NAME_CHARACTERS_MAX = 64
_SECRET_TABLES = frozenset(("api_keys", "headers"))  # error messages never show values from these tables
LOST_VOLUME = "If the volume was lost, restore it from a backup (docs/guides/compose.md#a-lost-volume)"

BLOCK_TIME_S_MAX = 3_600  # the longest fixed time between blocks that a validator may be set to


class ConfigError(OperatorError):
    """A file cannot be used. The message names the file, the key, the value and what was expected."""


def _accepted_by(parse: Callable[[str], object]) -> AfterValidator:
    """A validator that refuses a text if `parse` raises ValueError, and otherwise leaves the text as it is."""

    def check(text: str) -> str:
        parse(text)
        return text

    return AfterValidator(check)


def _name(text: str) -> str:
    if not 1 <= len(text) <= NAME_CHARACTERS_MAX or not text.isprintable():
        raise ValueError(f"expected 1 to {NAME_CHARACTERS_MAX} printable characters")
    return text


Address = Annotated[str, _accepted_by(parse_address)]  # an account's address in hex
Bind = Annotated[str, _accepted_by(parse_bind)]  # host:port to listen at; port 0 lets the system choose
Dialled = Annotated[str, _accepted_by(parse_endpoint)]  # host:port to connect to
Host = Annotated[str, AfterValidator(parse_host)]  # a name without a port, or "*" for any
Origin = Annotated[str, AfterValidator(parse_origin)]  # scheme://host[:port] of a web page, or "*" for any
Name = Annotated[str, AfterValidator(_name)]  # a process's or caller's name in logs


class Table(BaseModel):
    """A table of a configuration file."""

    model_config = ConfigDict(extra="forbid", frozen=True)


class LogConfig(Table):
    """The table `[log]`: settings for the log on standard error."""

    level: Level = Field(default="INFO", description="the lowest level that is logged")
    format: Format = Field(default="text", description="lines for people, or JSON objects for machines")


class MetricsConfig(Table):
    """The table `[metrics]`: settings for the Prometheus metrics."""

    bind: Bind | None = Field(
        default=None,
        description="the host:port at which to serve GET /metrics, without authentication (default: off). With port "
        "0, the system picks a free port; see `url_file`",
    )
    url_file: Path = Field(default=Path("metrics.url"), description="where to write the URL of the metrics")


class Settings(BaseSettings):
    """The settings of one process. Each subclass sets `env_prefix`, the prefix of its environment variables."""

    model_config = SettingsConfigDict(env_nested_delimiter="__", extra="forbid", frozen=True)

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        """Give environment variables priority over the file's values, which arrive as `init_settings`."""
        return env_settings, init_settings

    @classmethod
    def variables(cls) -> dict[str, Any]:
        """The environment variables that override this class's settings and tables, each with the type of its value."""
        return dict(_variables_of(cls, cls.model_config["env_prefix"]))

    @classmethod
    def reads(cls, variable: str) -> bool:
        """Whether an environment variable, in any case, overrides a setting, or an entry of a table with free keys."""
        name = variable.upper()
        return any(
            name == known or (name.startswith(f"{known}__") and get_origin(kind) in (dict, Mapping))
            for known, kind in cls.variables().items()
        )


def _variables_of(table: Any, prefix: str) -> Iterator[tuple[str, Any]]:
    kinds: dict[str, Any] = {}
    if hasattr(table, "model_fields"):
        kinds = {name: field.annotation for name, field in table.model_fields.items()}
    elif dataclasses.is_dataclass(table):
        kinds = {field.name: field.type for field in dataclasses.fields(table)}
    for name, kind in kinds.items():
        yield prefix + name.upper(), kind
        yield from _variables_of(kind, f"{prefix}{name.upper()}__")


Model = TypeVar("Model", bound=Settings)
Number = TypeVar("Number", int, float)
Part = TypeVar("Part", bound=BaseModel)


def load_settings(model: type[Model], path: Path) -> Model:
    """Read and check a configuration file. Returned paths are absolute. Raises ConfigError or FormatError."""
    try:
        document: dict[str, Any] = tomllib.loads(as_utf8(path.read_bytes()).decode())
    except FileNotFoundError:
        missing = f"there is no configuration file {path}. First check the path"
        if os.path.ismount(path.parent):
            raise ConfigError(f"{missing}. {LOST_VOLUME}") from None
        raise ConfigError(
            f"{missing}: after 'psephos up', each process's folder is in data/. "
            "If the file was lost, restore it; 'psephos init' makes a new network"
        ) from None
    except OSError as error:
        raise ConfigError(f"cannot read the configuration file {path}: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"{path} is not TOML: {error}") from None
    if isinstance(genesis := document.get("genesis"), str):  # first: an older folder may have other settings, too
        _check_genesis_format(path.resolve().parent / genesis)
    try:
        settings = model(**document)
    except SettingsError as error:
        variables = " or ".join(_unreadable_variables(model, error))
        raise ConfigError(f"environment variable {variables}: {error}; lists and tables must be JSON") from None
    except ValidationError as error:
        raise ConfigError("; ".join(_describe_errors(model, path, error))) from None
    return _resolve_paths(settings, path.resolve().parent)


def load_genesis(path: Path) -> Genesis:
    """Read and check a genesis document. Raises ConfigError or FormatError."""
    _check_genesis_format(path)
    try:
        document = json.loads(path.read_bytes())
        if not isinstance(document, dict):
            raise ValueError("expected a JSON object")
        return parse_genesis(document)
    except FileNotFoundError:
        raise ConfigError(
            f"there is no genesis file {path}; each process's folder has one, and a gateway serves /genesis.json"
        ) from None
    except OSError as error:
        raise ConfigError(f"cannot read the genesis file {path}: {error.strerror}") from None
    except ValueError as error:  # includes GenesisError
        raise ConfigError(f"the genesis file {path}: {error}") from None


def _check_genesis_format(path: Path) -> None:
    """Raise FormatError or ConfigError unless a genesis document has this format. Other errors are left alone."""
    try:
        document = json.loads(path.read_bytes())
    except (OSError, ValueError):
        return
    if isinstance(document, dict) and "validators" in document:
        found = document.get("format", UNNUMBERED)
        if type(found) is not int:
            raise ConfigError(f"the genesis file {path}: 'format' is {found!r:.100}; expected {FORMAT}")
        check_format(found, f"the genesis file {path}")


def at_least(name: str, value: Number, floor: Number, need: str) -> Number:
    """Return the `value` of the setting `name`, raised to `floor` if it is lower.

    In that case, a warning says for what the value is too low. `need` has those words, such as "one block".
    """
    if value < floor:
        log.warning("%s = %s is too low for %s, so %s is used. Set at least that value", name, value, need, floor)
    return max(value, floor)


def make_folders(part: BaseModel) -> None:
    """Create the parent folder of each path in these settings, if it is missing. Raises ConfigError."""
    for name in type(part).model_fields:
        value = getattr(part, name)
        if isinstance(value, BaseModel):
            make_folders(value)
        elif isinstance(value, Path):
            try:
                make_folder(value.parent, mode=SHARED)
            except OSError as error:
                raise ConfigError(f"{name}: cannot create the folder {value.parent}: {error.strerror}") from None


def with_sources(model: type[Settings], error: object) -> str:
    """The message of an error at a server's start. If it shows a variable's path or address, it names that variable."""
    message = str(error)
    text = re.sub(r"\('([^']+)', (\d+)\)", r"\1:\2", message)  # asyncio shows an address as a tuple
    for name, value in _given_variables(model).items():
        # A bare word is a value only at the end of a path: elsewhere, it may be a word of the message.
        before = r"(?<![\w.-])" if re.search("[./:]", value) else "/"
        if value and name not in message and re.search(rf"{before}{re.escape(value)}(?![\w-]|[./]\w)", text):
            message += f" ({value} comes from the environment variable {name})"
    return message


def _given_variables(model: type[Settings]) -> dict[str, str]:
    prefix = model.model_config["env_prefix"]
    return {name: value for name, value in sorted(os.environ.items()) if name.upper().startswith(prefix)}


def _keys_of(model: type[Settings], variable: str) -> list[str]:
    """The keys that lead to a variable's setting, such as ["rpc", "bind"]."""
    return variable[len(model.model_config["env_prefix"]) :].lower().split("__")


def _unreadable_variables(model: type[Settings], error: SettingsError) -> list[str]:
    """The variables that may have caused `error`, which names only their first key."""
    suspects = []
    for name, value in _given_variables(model).items():
        kind = model.variables().get(name.upper())
        is_plain = kind in (str, int, float, bool, Path)
        if f'"{_keys_of(model, name)[0]}"' in str(error) and not is_plain and not _is_json(value):
            suspects.append(name)
    return suspects


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError:
        return False
    return True


def _sources_of(model: type[Settings], place: Sequence[str | int]) -> list[str]:
    """The variables that have set the value at this place, or a part of it."""
    keys = [str(key).lower() for key in place]
    sources = []
    for name, value in _given_variables(model).items():
        its_keys = _keys_of(model, name)
        if not keys or any(key != its_key for key, its_key in zip(keys, its_keys, strict=False)):
            continue
        # A table from a variable is merged with the file's, so the faulty key may be the file's.
        is_around = len(its_keys) < len(keys) and value.lstrip().startswith("{")
        if not is_around or f'"{keys[len(its_keys)]}"' in value.lower():
            sources.append(name)
    return sources


def _describe_errors(model: type[Settings], path: Path, error: ValidationError) -> Iterator[str]:
    for detail in error.errors(include_url=False):
        where = ".".join(map(str, detail["loc"])) or "file"
        variables = _sources_of(model, detail["loc"])
        source = f"environment variable {' or '.join(variables)}" if variables else path
        value = _format_value(detail) if all(map(model.reads, variables)) else ""  # a misspelt name may hide a secret
        yield f"{source}: {where}{value}: {detail['msg']}"


def _format_value(detail: Mapping[str, Any]) -> str:
    """Format the invalid value for an error message. Tables, lists, secrets and unknown settings are never shown."""
    if detail["type"] == "extra_forbidden":
        return ""
    value = detail.get("input")
    if isinstance(value, str) and "://" in value:
        value = without_password(value)
    may_show = isinstance(value, str | int | float) and _SECRET_TABLES.isdisjoint(detail["loc"])
    return f" = {value!r}" if may_show else ""


def _resolve_paths(part: Part, folder: Path) -> Part:
    """Copy the settings, resolving all relative paths against `folder`. This includes paths in tables and lists."""
    placed = {name: _resolve_value(getattr(part, name), folder) for name in type(part).model_fields}
    return part.model_copy(update=placed)


def _resolve_value(value: Any, folder: Path) -> Any:
    if isinstance(value, Path):
        return folder / value
    if isinstance(value, BaseModel):
        return _resolve_paths(value, folder)
    if isinstance(value, tuple | list):
        return type(value)(_resolve_value(one, folder) for one in value)
    return value
