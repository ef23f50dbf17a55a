"""Tests how settings files are loaded: paths, environment variables, and error messages that leak no secrets."""

from pathlib import Path
from typing import Annotated

import pytest
from pydantic import Field
from pydantic_settings import SettingsConfigDict

from serving.network.endpoint import Endpoint, parse_bind, parse_endpoint
from serving.settings import (
    Bind,
    ConfigError,
    Dialled,
    MetricsConfig,
    Name,
    Settings,
    Table,
    load_settings,
    make_folders,
)


class Disk(Table):
    """A table inside another table."""

    folder: Path = Path("data")
    more: tuple[Path, ...] = ()


class Key(Table):
    """A table that holds the hash of a secret."""

    sha256: Annotated[str, Field(pattern="^[0-9a-f]{64}$")] = "0" * 64
    file: Path = Path("k")


class Inner(Table):
    """A table that contains another table."""

    disk: Disk = Disk()
    count: int = 1


class Example(Settings):
    """A settings file with a path in every possible position."""

    model_config = SettingsConfigDict(env_prefix="PSEPHOS_EXAMPLE_", env_nested_delimiter="__", extra="forbid")

    name: Name
    bind: Bind = "127.0.0.1:0"
    peer: Dialled | None = None
    key: Path = Path("key")
    password: Path | None = None
    inner: Inner = Inner()
    api_keys: tuple[Key, ...] = ()
    metrics: MetricsConfig = MetricsConfig()


def load(folder: Path, text: str) -> Example:
    path = folder / "example.toml"
    path.write_text(text)
    return load_settings(Example, path)


def test_every_path_is_relative_to_the_files_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = 'name = "a"\nkey = "/etc/key"\n[inner.disk]\nmore = ["x/y", "/z"]\n[[api_keys]]\nfile = "x"\n'
    (tmp_path / "there").mkdir()
    monkeypatch.chdir(tmp_path / "there")
    found = load(tmp_path, text)
    assert (found.key, found.password) == (Path("/etc/key"), None)
    assert found.inner.disk == Disk(folder=tmp_path / "data", more=(tmp_path / "x" / "y", Path("/z")))
    assert found.metrics.url_file == tmp_path / "metrics.url"
    assert found.api_keys[0].file == tmp_path / "x"


def test_folders_are_created_for_files_to_be_written(tmp_path: Path) -> None:
    make_folders(load(tmp_path, 'name = "a"\nkey = "x/y/key"\n[metrics]\nurl_file = "z/url"\n'))
    assert (tmp_path / "x" / "y").is_dir()
    assert (tmp_path / "z").is_dir()
    (tmp_path / "file").write_text("")
    with pytest.raises(ConfigError, match=r"key: cannot create the folder .*below:"):
        make_folders(load(tmp_path, 'name = "a"\nkey = "file/below/key"\n'))


def test_environment_variable_overrides_only_its_own_setting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PSEPHOS_EXAMPLE_INNER__COUNT", "7")
    monkeypatch.setenv("PSEPHOS_EXAMPLE_PASSWORD", "pw")
    found = load(tmp_path, 'name = "a"\n[inner]\ncount = 2\n[inner.disk]\nfolder = "elsewhere"\n')
    assert (found.inner.count, found.inner.disk.folder) == (7, tmp_path / "elsewhere")
    assert found.password == tmp_path / "pw"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('name = ""\n', "example.toml: name = '': .*1 to 64 printable"),
        ("", "name: Field required$"),
        ('name = "a"\n[inner]\ncount = "x"\n', r"inner\.count = 'x': .*integer"),
        ('name = "a"\nnaem = 3\n', "naem: Extra inputs"),
        ('name = "a"\nbind = "::1:80"\n', "bind = '::1:80': .*expected a host name"),
        ('name = "a"\npeer = "h:0"\n', "peer = 'h:0': .*HOST:PORT.*from 1"),
        ("name = \n", "is not TOML"),
    ],
)
def test_configuration_errors_name_the_mistake(tmp_path: Path, text: str, expected: str) -> None:
    with pytest.raises(ConfigError, match=expected):
        load(tmp_path, text)


def test_configuration_errors_never_quote_api_keys(tmp_path: Path) -> None:
    for text in (
        '[[api_keys]]\nsha256 = "s3cret"\n',
        'name = "a"\n[[api_keys]]\ns = "s3cret"\n',
        'api_keys = "s3cret"\n',
    ):
        with pytest.raises(ConfigError) as refusal:
            load(tmp_path, text)
        assert "s3cret" not in str(refusal.value)


@pytest.mark.parametrize("password", ["s3cret", "top s3cret", "12/s3cret"])
def test_configuration_errors_never_quote_a_password_in_a_url(tmp_path: Path, password: str) -> None:
    with pytest.raises(ConfigError, match=r"inner\.count = 'https://x\.example': ") as refusal:
        load(tmp_path, f'name = "a"\n[inner]\ncount = "https://ann:{password}@x.example"\n')
    assert "s3cret" not in str(refusal.value)


def test_unreadable_configuration_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"no configuration file .*none\.toml\. First check the path.* restore it"):
        load_settings(Example, tmp_path / "none.toml")
    with pytest.raises(ConfigError, match=r"cannot read .*: Is a directory"):
        load_settings(Example, tmp_path)
    (tmp_path / "bytes.toml").write_bytes(b"\xff")
    with pytest.raises(ConfigError, match="is not TOML"):
        load_settings(Example, tmp_path / "bytes.toml")


def test_bind_and_dial_endpoints_are_parsed() -> None:
    assert parse_bind("[::]:0") == Endpoint("::", 0) == ("::", 0)
    assert parse_endpoint("a_b.c:1") == ("a_b.c", 1)
    with pytest.raises(ValueError, match="from 1 to 65535"):
        parse_endpoint("[::]:0")


@pytest.mark.parametrize(
    ("variable", "value", "expected"),
    [
        ("INNER__COUNT", "x", "^environment variable PSEPHOS_EXAMPLE_INNER__COUNT: inner.count = 'x': "),
        ("INNER", '{"count": "x"}', "^environment variable PSEPHOS_EXAMPLE_INNER: inner.count = 'x': "),
        ("INNER__CUONT", "s3cret", "^environment variable PSEPHOS_EXAMPLE_INNER__CUONT: inner.cuont: Extra"),
        ("INNER__DISK__MORE", "s3cret", "^environment variable PSEPHOS_EXAMPLE_INNER__DISK__MORE: .* must be JSON"),
        ("API_KEYS", '[{"sha256": "s3cret"}]', "^environment variable PSEPHOS_EXAMPLE_API_KEYS: api_keys.0.sha256: "),
    ],
)
def test_an_error_names_the_variable_that_is_its_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, value: str, expected: str
) -> None:
    monkeypatch.setenv("PSEPHOS_EXAMPLE_INNER__DISK__FOLDER", "innocent")
    monkeypatch.setenv(f"PSEPHOS_EXAMPLE_{variable}", value)
    with pytest.raises(ConfigError, match=expected) as refusal:
        load(tmp_path, 'name = "a"\n')
    assert "s3cret" not in str(refusal.value)


def test_a_fault_of_the_file_is_not_blamed_on_a_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PSEPHOS_EXAMPLE_INNER", '{"disk": {}}')
    with pytest.raises(ConfigError, match=r"example\.toml: inner\.count = 'x'"):
        load(tmp_path, 'name = "a"\n[inner]\ncount = "x"\n')
