"""The command line's client for the HTTP API of a gateway."""

import argparse
import re
import time
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import Any

import httpx

from chain.errors import CommandError, as_command_error, describe
from cluster.network import require
from cluster.probe import REMOTE_TIMEOUT_S, Prober
from cluster.processes import ProcessTable
from serving.network.fetching import Fetched, client_for, fetch
from serving.text.bounded_json import parse_json
from serving.text.encoding import as_utf8
from serving.text.urls import proxy_advice, without_password

WAIT_S = 30
FINAL_WITHIN_S = 600  # while the network works, a change may wait so long behind a backlog on slow links
AGAIN_S = 1.0
RESPONSE_BYTES_MAX = 16 << 20
RESPONSE_VALUES_MAX = 200_000


class GatewayError(CommandError):
    """A request has failed. `status` is the response's HTTP status, or 0 if there was no response."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


def add_gateway_options(parser: argparse.ArgumentParser, scope: str = "organise") -> None:
    """Add --gateway and --api-key-file, which `find_gateway` reads. The command needs a key with this `scope`."""
    parser.add_argument("--gateway", metavar="URL", help="the gateway to use (default: the gateway in --data-dir)")
    parser.add_argument("--api-key-file", type=Path, metavar="F", help=f"file with an API key of scope '{scope}'")


class GatewayClient:
    """One gateway's API. Every failure raises a CommandError that says what to do."""

    def __init__(
        self, url: str, api_key: str | None = None, advice: str = "check the URL, and that the gateway runs"
    ) -> None:
        """`advice` is shown if the gateway does not answer."""
        self._url = url.rstrip("/")
        self.url = without_password(self._url)  # for messages and links
        self._advice = advice
        headers = {"Prefer": f"wait={WAIT_S}"}
        if api_key is not None:
            headers["X-API-Key"] = api_key
        self._http = client_for(url, 2 * WAIT_S, headers)

    def close(self) -> None:
        """Close the connection."""
        self._http.close()

    def get(self, path: str) -> dict[str, Any]:
        """Send a GET request and return the response."""
        return self._ask("GET", path, None)

    def send(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Send a POST request and return the response, even if the change is not final."""
        return self._ask("POST", path, body)

    def post(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Send a change of an election, and return the election once that is final. Gives up if the gateway warns."""
        began_s = time.monotonic()
        response = first = self.send(path, body)
        while "state" not in response:  # it is pending, or the gateway has yet to read the changed election
            waited_s = time.monotonic() - began_s
            if response.get("level") not in (1, 2) or waited_s > FINAL_WITHIN_S:
                raise CommandError(
                    f"{self.url} accepted the request, but shows no final result after {waited_s:.0f} s: "
                    f"{response.get('warning') or 'the network is slow'}. "
                    "It is safe to repeat the command: the change will not be applied twice"
                )
            time.sleep(AGAIN_S)
            response = self.send(path, body)
        if response.get("repeated") and not first.get("repeated"):
            response["repeated"] = False  # we have repeated it, not the user
        return response

    def _fetch(self, method: str, path: str, body: dict[str, Any] | None) -> Fetched:
        """Wait out the gateway's rate limit. Otherwise a command with more requests than a burst could never finish."""
        end_s = time.monotonic() + WAIT_S
        while True:
            fetched = fetch(self._http, method, self._url + path, RESPONSE_BYTES_MAX, body)
            if fetched.status != HTTPStatus.TOO_MANY_REQUESTS or time.monotonic() >= end_s:
                return fetched
            time.sleep(AGAIN_S)

    def _ask(self, method: str, path: str, body: dict[str, Any] | None) -> dict[str, Any]:
        try:
            status, content, summary = self._fetch(method, path, body)
            response = parse_json(content, RESPONSE_VALUES_MAX)
        except httpx.HTTPError as error:
            raise GatewayError(f"no answer from {self.url} ({describe(error)}): {self._advice}", 0) from None
        except ValueError:
            response = None
        if not isinstance(response, dict) or (status >= 300 and "detail" not in response):
            if status >= 500:  # a proxy's page, while its gateway is down
                raise GatewayError(f"no gateway answers behind {self.url} ({summary}): {self._advice}", status)
            raise CommandError(f"{self.url} answers with {summary}, and not as a gateway does: {proxy_advice(status)}")
        if status == HTTPStatus.UNAUTHORIZED:
            has_key = "X-API-Key" in self._http.headers
            problem = "does not know this API key" if has_key else "needs an API key: pass one with --api-key-file"
            raise GatewayError(f"{self.url} {problem}", status)
        if status >= 300:
            raise GatewayError(f"{self.url} refuses: {response['detail']}", status)
        return response


def api_key_in(file: Path, content: bytes, named_by: str = "--api-key-file") -> str:
    """The API key in the content of its file. Raises CommandError, which never shows the content."""
    key = as_utf8(content).decode(errors="replace").strip()
    if not re.fullmatch("[ -~]+", key):
        raise CommandError(f"{named_by} {file}: expected only the key, as one line of ASCII characters")
    return key


def read_api_key(file: Path | None) -> str | None:
    """The key in the file of --api-key-file; None without that option. Raises CommandError."""
    if file is None:
        return None
    with as_command_error(OSError, prefix=f"--api-key-file {file} cannot be read: "):
        return api_key_in(file, file.read_bytes())


def find_gateway(options: argparse.Namespace) -> GatewayClient:
    """A client for the gateway given by --gateway. The default is the data directory's gateway."""
    key = read_api_key(options.api_key_file)
    if options.gateway:
        return GatewayClient(options.gateway, key)
    network = require(options.data_dir)
    table = ProcessTable(options.data_dir)
    table.check_original(network)
    gateway = network.gateway
    if gateway is None:
        raise CommandError(f"{options.data_dir} has no gateway: name one with --gateway")
    advice = "; ".join(table.advice(network, [gateway])) or f"{table.command_line(f'logs {gateway.name}')} may show why"
    if table.state(gateway.name) == "paused":  # it would accept the connection, and never answer
        raise CommandError(advice)
    if table.state(gateway.name) == "stopped":  # somebody else may have started it, or another network's on its port
        with closing(Prober(REMOTE_TIMEOUT_S)) as prober:
            found = prober.ask([gateway])[gateway.name].genesis_hash
        if found not in (network.genesis_hash, ""):
            raise CommandError(f"{gateway.url} belongs to another network than {options.data_dir}: {advice}")
    return GatewayClient(gateway.url, key, f"{advice}. Or name a gateway with --gateway")
