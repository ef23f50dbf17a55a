"""The native contracts: Python code at fixed addresses, which callers use like Solidity contracts.

| contract | modules |
|---|---|
| Elections | the package `elections` |
| Trustees | `trustees` |
| Anchors | `anchors` |
| Validators | `validators`, `members`, `proposals`, `upgrade` |

Each contract has a JSON ABI in `abi/`. `registry` finds the contract at an address, and `contract` decodes the call
and picks its function. The function gets a `context.Call`, with the sender, the block's state and the gas. It returns
values, or raises `Revert`; `refusals` puts such errors into words.

Storage follows Solidity's layout (`layout`), so `eth_getProof` can prove any value. Ballots and anchors are too many
for that: `flatlog` keeps them in Merkle logs, and the storage holds only each log's size and root.

`addresses` has the contracts' fixed addresses.

Begin with `anchors`, the simplest contract with a log, then read `elections`.
"""
