"""Which of a command's calls take the proxy."""

import pytest

from chain.errors import CommandError
from serving.network.proxies import proxy_for


def test_only_https_that_leaves_the_network_takes_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HTTPS_PROXY", "proxy:3128")
    monkeypatch.setenv("NO_PROXY", "Own.example, .lan,10.0.0.0/8,fd00::1,one:8443,")
    for host in ("town.example", "11.0.0.1", "[fd00::2]", "one"):
        assert proxy_for(f"https://{host}/path") == "http://proxy:3128"
        assert proxy_for(f"http://{host}") is None
    for host in ("localhost", "127.0.0.2", "[::1]", "own.example:1", "a.lan", "10.1.2.3", "[fd00::1]", "one:8443"):
        assert proxy_for(f"https://{host}") is None
    monkeypatch.setenv("no_proxy", "*")
    assert proxy_for("https://town.example") is None


@pytest.mark.parametrize("proxy", ["socks5://ann:secret@proxy", "http://ann:secret@proxy:port"])
def test_an_unusable_proxy_is_named(monkeypatch: pytest.MonkeyPatch, proxy: str) -> None:
    monkeypatch.setenv("https_proxy", proxy)
    monkeypatch.setenv("no_proxy", "")
    with pytest.raises(CommandError, match=r"HTTPS_PROXY names proxy\b.*expected"):
        proxy_for("https://town.example")
