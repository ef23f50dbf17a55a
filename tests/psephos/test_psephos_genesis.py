"""`psephos genesis` writes all settings of a production network, and warns of what it would lack."""

import json
from pathlib import Path

import pytest
import yaml  # type: ignore[import-untyped]

from cluster.network import require
from gateway.access import hash_api_key
from gateway.config import load_config
from tests.support.cluster.organiser import in_process

MEMBERS = f"--validator 0x{'11' * 20}@a --gateway 0x{'22' * 20}@b --gateway 0x{'33' * 20}@c --bootnode a"
URLS = "--public-url https://One.example:443/ --public-url https://two.example:8443"


def genesis(folder: Path, options: str, code: int = 0) -> str:
    return in_process(None, "genesis", f"--data-dir={folder}", *f"{MEMBERS} {options}".split(), code=code)


@pytest.mark.parametrize(("option", "metrics"), [("--open-metrics", "0.0.0.0:9700"), ("", "127.0.0.1:9700")])
def test_gateways_are_ready_for_their_proxies(tmp_path: Path, option: str, metrics: str) -> None:
    printed = genesis(tmp_path, f"{URLS} --callback-host shop.example:9000 --bootnode d --closed {option}")
    assert printed.count("warning:") == (not option)
    key = in_process(None, "api-key", 'the "shop"', "--scope=vote", f"--data-dir={tmp_path}").split()[0]
    for name, url in (("gateway-1", "https://one.example"), ("gateway-2", "https://two.example:8443")):
        config = load_config(tmp_path / name / "gateway.toml")
        assert (config.bind, str(*config.trusted_proxies)) == ("127.0.0.1:8000", "127.0.0.1/32")
        assert config.pages.url == require(tmp_path).named(name).url == url
        assert (config.callbacks.hosts, config.metrics.bind) == (("shop.example:9000",), metrics)
        assert [(one.name, one.sha256) for one in config.api_keys] == [('the "shop"', hash_api_key(key))]
    assert "proxy_max_temp_file_size 0;" in (tmp_path / "gateway-2/nginx.conf").read_text()
    assert "listen 8443 ssl http2;" in (tmp_path / "gateway-2/nginx.conf").read_text()
    jobs = yaml.safe_load((tmp_path / "prometheus.yml").read_text())["scrape_configs"]
    assert {job["job_name"]: job["static_configs"][0]["targets"] for job in jobs} == {
        "psephos-bootnode": ["a:9700", "d:9700"],
        "psephos-node": ["a:9701"],
        "psephos-gateway": ["b:9700", "c:9700"],
        "psephos-backup": ["localhost:9100"],
        "psephos-probe": ["https://one.example", "https://two.example:8443"],
    }


@pytest.mark.parametrize(("option", "other_family"), [("", "::"), ("--ipv6", ".0.0.")])
def test_processes_listen_on_one_family(tmp_path: Path, option: str, other_family: str) -> None:
    genesis(tmp_path, f"{URLS} --open-metrics {option}")
    for file in (*tmp_path.glob("*/*.toml"), *tmp_path.glob("*/nginx.conf")):
        assert other_family not in file.read_text(), file


def test_ipv6_addresses_are_written_in_brackets(tmp_path: Path) -> None:
    urls = "--public-url https://[FD00:0::443] --public-url https://[fd00::6]:8443/"
    genesis(tmp_path, f"--ipv6 --validator 0x{'44' * 20}@[fd00::4]:31303 {urls} --callback-host [fd00::9]:90")
    in_process(None, "api-key", "shop", "--scope=vote", f"--data-dir={tmp_path}")
    config = load_config(tmp_path / "gateway-1/gateway.toml")
    assert (config.pages.url, config.callbacks.hosts) == ("https://[fd00::443]", ("[fd00::9]:90",))
    assert (config.validators[1].rpc_url, config.validators[1].p2p_url) == ("http://[fd00::4]:8001", "[fd00::4]:31303")
    assert "listen [::]:8443 ssl" in (tmp_path / "gateway-2/nginx.conf").read_text()
    assert '"[fd00::4]:9700"' in (tmp_path / "prometheus.yml").read_text()


def test_each_gateway_serves_the_shared_url_and_is_probed_there(tmp_path: Path) -> None:
    genesis(tmp_path, f"{URLS} --shared-url https://Vote.example/")
    in_process(None, "api-key", "shop", "--scope=vote", f"--data-dir={tmp_path}")
    pages = load_config(tmp_path / "gateway-2/gateway.toml").pages
    assert pages.url == require(tmp_path).named("gateway-2").url == "https://two.example:8443"
    assert pages.shared_url == require(tmp_path).shared_url == "https://vote.example"
    site = (tmp_path / "gateway-2/nginx.conf").read_text()
    for line in ("listen 443 ssl", "listen 8443 ssl", "server_name two.example vote.example;"):
        assert site.count(line) == 1
    probes = yaml.safe_load((tmp_path / "prometheus.yml").read_text())["scrape_configs"][-1]["static_configs"]
    assert [(group["targets"], group["labels"]) for group in probes[1:]] == [
        (["https://one.example", "https://two.example"], {"route": "shared", "hostname": "vote.example"}),
        (["https://vote.example"], {"route": "dns"}),
    ]


def test_without_the_options_it_warns_and_writes_what_the_last_release_reads(tmp_path: Path) -> None:
    printed = genesis(tmp_path, "")
    for words in ("same master.secret and callback.secret", "give --bootnode twice", "cannot be changed later"):
        assert words in printed
    assert {path.suffix for path in tmp_path.rglob("*.*")} == {".json", ".toml"}
    process = json.loads((tmp_path / "cluster.json").read_text())["processes"][-1]
    assert list(process) == ["name", "kind", "bind", "host", "port", "p2p_port", "address"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--public-url https://a", "a different URL for each --gateway (2)"),
        ("--public-url https://a --public-url https://a:443", "a different URL"),
        ("--public-url http://a", "--public-url http://a: expected https://"),
        ("--public-url https://a/votes", "without a path"),
        ("--public-url https://a:70000", "expected https://"),
        ("--bootnode [fd00::1]", "an IPv6 address with --ipv6"),
        ("--bootnode 10.0.0.1 --ipv6", "an IPv4 address without it"),
        ("--bootnode fd00::1 --ipv6", "in brackets"),
        ("--public-url https://[fd00::1]", "needs --ipv6"),
        ("--shared-url https://a", "expected a --public-url for each --gateway"),
        (f"{URLS} --shared-url https://one.example", "none equal to it"),
        (f"{URLS} --shared-url http://a", "--shared-url http://a: expected https://"),
        ("--callback-host https://a/hook", "--callback-host: "),
    ],
)
def test_a_bad_option_writes_nothing(tmp_path: Path, options: str, message: str) -> None:
    assert message in genesis(tmp_path, options, code=1)
    assert not any(tmp_path.iterdir())
