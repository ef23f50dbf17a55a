"""Follows web3.py's guide: deploys a contract, uses it, reads its events, and reads a revert reason."""

import json
import os
import sys
from typing import Any

from eth_account import Account
from web3 import Web3
from web3.exceptions import ContractLogicError
from web3.middleware import SignAndSendRawMiddlewareBuilder


def main() -> None:
    """Read two compiled contracts from standard input, deploy and call them, and print the results as JSON."""
    w3 = Web3(Web3.HTTPProvider(os.environ["PSEPHOS_RPC_URL"]))
    compiled = json.load(sys.stdin)
    account = Account.from_key(sys.argv[1])
    w3.middleware_onion.inject(SignAndSendRawMiddlewareBuilder.build(account), layer=0)
    w3.eth.default_account = account.address

    def deploy(name: str, *arguments: object) -> Any:
        factory = w3.eth.contract(abi=compiled[name]["abi"], bytecode=compiled[name]["bytecode"])
        receipt = w3.eth.wait_for_transaction_receipt(factory.constructor(*arguments).transact())
        return w3.eth.contract(address=receipt["contractAddress"], abi=compiled[name]["abi"])

    token, box = deploy("token", 1_000), deploy("ballotBox", 2)
    other = Account.create().address
    receipt = w3.eth.wait_for_transaction_receipt(token.functions.transfer(other, 7).transact())
    (moved,) = token.events.Transfer().process_receipt(receipt)
    w3.eth.wait_for_transaction_receipt(box.functions.vote(1).transact())
    try:
        box.functions.vote(1).transact()
        again = "accepted"
    except ContractLogicError as refusal:
        again = str(refusal)
    balance = token.functions.balanceOf(other).call()
    votes = box.functions.counts(1).call()
    sys.stdout.write(json.dumps({"balance": balance, "moved": moved["args"]["value"], "votes": votes, "again": again}))


if __name__ == "__main__":
    main()
