"""A researcher goes from a transaction to a contract and to accounts, on a phone's narrow screen."""

import pytest
from playwright.sync_api import Page, expect

from tests.support.chain.assembler import creation_of
from tests.support.chain.research import ECHO, SOLD_OUT
from tests.support.cluster.processes import Cluster, until
from tests.support.pages.browser import PHONE, OpenPage

pytestmark = pytest.mark.pages


def send(network: Cluster, data: bytes, to: str | None = None) -> str:
    """Send a transaction from a development account, and return its hash once it is final."""
    fields = {"from": network.call(1, "eth_accounts")[0], "to": to, "data": "0x" + data.hex(), "gas": hex(500_000)}
    sent: str = network.call(1, "eth_sendTransaction", fields)
    until(lambda: network.call(1, "eth_getTransactionReceipt", sent) is not None, 60, "the transaction is final")
    return sent


def shows(page: Page, *texts: str) -> None:
    for text in texts:
        expect(page.get_by_text(text).locator("visible=true").first).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]


def test_a_researcher_follows_transactions_and_addresses(network: Cluster, open_page: OpenPage) -> None:
    url, created = network.gateway_url, send(network, creation_of(ECHO))
    receipt = network.call(1, "eth_getTransactionReceipt", created)
    contract = receipt["contractAddress"]
    page = open_page(f"{url}/tx/{created}", viewport=PHONE)
    shows(page, "Created contract", creation_of(ECHO).hex())
    page.get_by_role("link", name=contract).click()
    shows(page, "EVM code", ECHO.hex())
    page.goto(f"{url}/tx/{send(network, SOLD_OUT, contract)}")
    shows(page, "Revert reason", "sold out")
    page.goto(f"{url}/tx/{send(network, bytes.fromhex('c0ffee'), contract)}")
    shows(page, "topic0", "0xc0ffee")

    page.goto(url)
    page.get_by_role("searchbox").fill(receipt["from"])
    page.get_by_role("searchbox").press("Enter")
    shows(page, "Proven.", "1,000,000 coins")
    page.goto(f"{url}/blocks/{int(receipt['blockNumber'], 16)}")
    page.get_by_role("link", name="validator-").first.click()
    shows(page, "Account of validator-", "it proposes and seals blocks", "a share of the key")

    vote = {"voter_id": "researcher", "election_id": 1, "choice": 0}
    cast = network.http.post(f"{url}/api/votes/submit", json=vote, headers={"Prefer": "wait=20"}).json()
    page.goto(f"{url}/tx/{cast['transaction_hash']}")
    shows(page, "Elections.castBatch", "BallotsCast", cast["transaction_hash"])
    option = network.http.get(f"{url}/api/votes/results?election_id=1").json()["questions"][0]["results"][0]["name"]
    expect(page.get_by_role("cell")).to_have_text([f"{cast['ballot_index'] + 1:,}", "open", "accepted", option])
    page.get_by_role("main").get_by_role("link", name="Elections").click()
    shows(page, "Built-in contract Elections", "castBatch(uint256 election, bytes ballots)")
