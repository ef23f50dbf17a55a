"""Shows an account: its balance, nonce, code and roles. The cost is the same for every address, at any age."""

from chain.contracts import members, trustees
from chain.contracts.contract import Abi
from chain.contracts.elections.storage import is_client
from chain.hexes import data as hex_of
from gateway.service import Gateway
from light.reading.definitions import ProvenSlots
from portal.explorer import responses
from portal.explorer.blocks import CONTRACTS


async def address_view(gateway: Gateway, address: bytes) -> responses.ShownAddress:
    """The account of a 20-byte address, proven against the verified head. Raises NoValidator."""
    head = gateway.follower.head

    def roles_of(slots: ProvenSlots) -> list[responses.Role]:
        ceremonies = [
            trustees.read_ceremony(slots, one) for one in {trustees.key_in_force(slots), trustees.newest(slots)}
        ]
        holds: dict[responses.Role, bool] = {
            "validator": address in head.validators,
            "gateway": members.is_gateway(slots, address),
            "trustee": any(one is not None and address in one.members for one in ceremonies),
            "client": is_client(slots, address),
        }
        return [role for role, is_held in holds.items() if is_held]

    account, code = await gateway.chain.account(address, head.header)
    contract = CONTRACTS.get(address) if code else None  # later rules may add a contract that is not there yet
    return {
        "address": hex_of(address),
        "height": head.header.number,
        "name": next((one.node.node_id for one in gateway.pool.validators if one.address == address), None),
        "balance": str(account.balance),
        "nonce": account.nonce,
        "roles": await gateway.chain.read_storage(roles_of, head.header),
        "contract": None if contract is None else contract.name,
        "functions": [] if contract is None else _functions(contract.abi),
        "code": hex_of(code),
    }


def _functions(abi: Abi) -> list[str]:
    """The functions as Solidity declares them, without their results."""
    found = []
    for entry in abi.json:
        if entry["type"] == "function":
            inputs = ", ".join(f"{one['type']} {one['name']}" for one in entry["inputs"])
            found.append(f"{entry['name']}({inputs}){' view' * abi.functions[entry['name']].view}")
    return found
