"""The command line's JSON-RPC client for a running node; it can also send transactions."""

import time
from pathlib import Path
from typing import Any

import httpx

from chain.contracts import validators
from chain.contracts.contract import NativeContract
from chain.contracts.refusals import describe_error
from chain.errors import CommandError, describe
from chain.hexes import parse_data
from chain.receipt import EventLog
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from cluster.network import NetworkLayout, load, require
from cluster.processes import ProcessTable
from light.following.rpc_client import RESPONSE_BYTES_MAX, RESPONSE_VALUES_MAX
from serving.monitoring.conditions import Condition, read_conditions
from serving.network.fetching import client_for, fetch
from serving.text.bounded_json import parse_json
from serving.text.urls import proxy_advice, without_password

GAS = 5_000_000
TIMEOUT_S = 10.0
FINAL_WITHIN_S = 30.0


class ContractRefusal(CommandError):
    """The contract refused a call; `name` is the name of the contract's error."""

    def __init__(self, name: str, text: str) -> None:
        super().__init__(text)
        self.name = name


class NodeClient:
    """A JSON-RPC client for one node. Every failure raises a CommandError that tells the user what to do."""

    def __init__(self, url: str, network: NetworkLayout | None = None) -> None:
        """`network` supplies the names of accounts."""
        self._url = url
        self.url = without_password(url)  # for messages
        self._names = {process.address: process.name for process in network or ()}
        self._http = client_for(url, TIMEOUT_S)

    def close(self) -> None:
        """Close the connection."""
        self._http.close()

    def name(self, address: str) -> str:
        """The address (0x-hex, lower case), prefixed with the name of its process if that is known."""
        return f"{self._names[address]} {address}" if address in self._names else address

    def named(self, address: str) -> dict[str, Any]:
        """The address and the name of its process (None if unknown), for --json."""
        return {"address": address, "name": self._names.get(address)}

    def ask(self, method: str, *parameters: object) -> Any:
        """Call a JSON-RPC method and return its result."""
        response = self._post(method, parameters)
        if "error" in response:
            raise CommandError(f"{self.url} refused {method}: {response['error'].get('message')}")
        return response["result"]

    def conditions(self) -> tuple[Condition, ...]:
        """The problems that the node names in `GET /ready`."""
        try:
            content = fetch(self._http, "GET", f"{self._url}/ready", RESPONSE_BYTES_MAX).content
            return read_conditions(parse_json(content, RESPONSE_VALUES_MAX))
        except (httpx.HTTPError, ValueError) as error:
            raise CommandError(f"{self.url}/ready cannot be read ({describe(error)}): read the node's log") from None

    def storage(self, address: bytes, slot: int) -> int:
        """A contract's storage slot at the head, not proven. With this, the client is a `StorageReader`."""
        return int(self.ask("eth_getStorageAt", "0x" + address.hex(), hex(slot), "latest"), 16)

    def view(self, name: str, *arguments: object) -> Any:
        """Call a view function of the Validators contract at the head, and return its only result."""
        (value,) = self.read(validators.CONTRACT, name, *arguments)
        return value

    def read(self, contract: NativeContract, name: str, *arguments: object) -> tuple[Any, ...]:
        """Call a view function of any native contract at the head, and return all its results."""
        data = contract.abi.encode_call(name, *arguments)
        return tuple(contract.abi.decode_result(name, self._call(contract, data, bytes(20))))

    def send(
        self, key: SigningKey, name: str, *arguments: object, contract: NativeContract = validators.CONTRACT
    ) -> list[tuple[str, tuple[Any, ...]]]:
        """Send a transaction that calls a contract function. Wait until it is final, and return its events.

        Raises ContractRefusal, without sending anything, if the contract refuses the call.
        """
        data = contract.abi.encode_call(name, *arguments)
        self._call(contract, data, key.address)
        sender = "0x" + key.address.hex()
        transaction = sign_transaction(
            key,
            chain_id=int(self.ask("eth_chainId"), 16),
            nonce=int(self.ask("eth_getTransactionCount", sender, "pending"), 16),
            to=contract.address,
            gas_limit=GAS,
            data=data,
        )
        within_s = FINAL_WITHIN_S + 2 * int(self.ask("poa_status")["blockTimeMs"], 16) / 1000
        digest = self.ask("eth_sendRawTransaction", "0x" + transaction.raw.hex())
        logs = map(_event_log, self._receipt(digest, within_s)["logs"])
        return [event for log in logs if (event := contract.abi.decode_event(log)) is not None]

    def _call(self, contract: NativeContract, data: bytes, sender: bytes) -> bytes:
        call = {"from": "0x" + sender.hex(), "to": "0x" + contract.address.hex(), "data": "0x" + data.hex()}
        response = self._post("eth_call", (call, "latest"))
        if "error" not in response:
            return bytes.fromhex(response["result"][2:])
        error = response["error"]
        named = contract.abi.decode_error(bytes.fromhex(str(error.get("data") or "0x")[2:]))
        if named is None:
            raise CommandError(f"{self.url} refused the call: {error.get('message')}")
        raise ContractRefusal(named[0], f"the {contract.abi.name} contract refuses: {describe_error(*named)}")

    def _receipt(self, digest: str, within_s: float = FINAL_WITHIN_S) -> dict[str, Any]:
        """Wait for a transaction's receipt. A failed request says nothing about the transaction, so it is repeated."""
        deadline = time.monotonic() + within_s
        while True:
            try:
                receipt: dict[str, Any] | None = self.ask("eth_getTransactionReceipt", digest)
                reason = "the chain may lack a quorum, its links may be slow, or this node may be behind"
            except CommandError as error:
                receipt = None
                reason = str(error)
            if receipt is not None:
                if receipt["status"] != "0x1":
                    raise CommandError(f"transaction {digest} failed, probably because another vote came first")
                return receipt
            if time.monotonic() > deadline:
                raise CommandError(
                    f"transaction {digest} is not final after {within_s:.0f} s, as far as {self.url} says: "
                    f"{reason}. The transaction was sent, and may still become final"
                )
            time.sleep(0.1)

    def _post(self, method: str, parameters: tuple[object, ...]) -> dict[str, Any]:
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": list(parameters)}
        try:
            status, content, summary = fetch(self._http, "POST", self._url, RESPONSE_BYTES_MAX, body)
            response = parse_json(content, RESPONSE_VALUES_MAX)
        except httpx.HTTPError as error:
            raise CommandError(
                f"no answer from {self.url} ({describe(error)}): check the URL, and that the node runs"
            ) from None
        except ValueError:
            response = None
        if not isinstance(response, dict) or not ("result" in response or isinstance(response.get("error"), dict)):
            raise CommandError(f"{self.url} answers with {summary}, and not by JSON-RPC: {proxy_advice(status)}")
        return response


def _event_log(log: dict[str, Any]) -> EventLog:
    return EventLog(parse_data(log["address"]), tuple(map(parse_data, log["topics"])), parse_data(log["data"]))


def find_node(data_dir: Path, url: str | None) -> NodeClient:
    """Return a client for the node at `url` (--rpc). Without a URL, use the first validator that answers."""
    if url:
        return NodeClient(url, load(data_dir))
    network = require(data_dir)
    table = ProcessTable(data_dir)
    table.check_original(network)
    for process in network.of_kind("validator"):
        if table.state(process.name) == "paused":
            continue  # it would accept the connection, and never answer
        client = NodeClient(process.url, network)
        try:
            client.ask("eth_chainId")
        except CommandError:
            client.close()
        else:
            return client
    advice = table.advice(network, network.of_kind("validator")) or [f"{table.command_line('logs')} may show why"]
    raise CommandError(f"no validator of {data_dir} answers: {'; '.join(advice)}. Or name a node with --rpc")
