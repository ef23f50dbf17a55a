"""A node raises only the limits that a single block, transaction or poll cannot meet."""

from chain.genesis import Genesis
from chain.receipt import TransactionReceipt
from node.rpc.floors import with_floors
from node.rpc.limits import Limits

TRANSFER_GAS = 21_000
TRANSFER_BYTES = 110
GENESIS = Genesis(chain_id=1, timestamp=0, validators=(bytes(20),))


def test_the_default_limits_stay() -> None:
    assert with_floors(Limits(), GENESIS) == Limits()


def test_one_block_of_transfers_needs_most_of_the_floor_for_responses() -> None:
    gas = GENESIS.gas_limit // 2
    count = min(gas // TRANSFER_GAS, GENESIS.block_bytes_max // TRANSFER_BYTES)
    receipt = TransactionReceipt(2, True, gas, ()).encoded()
    hex_digits = 2 * count * (TRANSFER_BYTES + len(receipt))
    floor = with_floors(Limits(response_bytes_max=1), GENESIS).response_bytes_max
    assert floor / 2 < hex_digits < floor
