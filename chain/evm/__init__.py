"""Runs Solidity contracts: an Ethereum Virtual Machine with the rules of Osaka, over the ledger's own `State`.

Only a network whose genesis has the field `evm` uses this package. Like all of `chain`, it is pure: it has no clock.
A caller limits time through `on_tick`, a callback that running code calls often, and that may raise to stop it.

The ledger enters through `budget.py`. It creates one `EvmBudget` for each block, asks `runs_evm_code` for each
transaction, and then calls `EvmBudget.check` and `EvmBudget.run` (see `chain.processing`). `eth_call` and gas
estimates use `EvmBudget.execute` (see `chain.calls`). The budget is small, since ballots wait while code runs.

Begin reading at `transaction.execute`, and go down:

    transaction     one message: its gas, its first frame, its refund and its outcome
    machine         the loop that runs frames; nested calls need no recursion
    frame           a running call, what the calls of a transaction share, and the interface of tracers
    code            divides bytecode into basic blocks, whose gas and stack are checked at once
    opcodes         the table of instructions; their handlers are in arithmetic, memory, access and calls
    precompiles     Ethereum's built-in contracts; reaching a missing one fails the whole transaction
    natives         the views of elections, anchors and validators that contracts may call

Beside these, `settings` keeps genesis' choices in the state, `tracers` records instructions or calls as geth does, and
`reasons` decodes Solidity's errors.

A change to gas or to an instruction's result changes which blocks are valid. `make test-evm` compares both with
Ethereum's state tests and its executable specification. docs/reference/protocol.md lists every deliberate difference,
and docs/guides/contracts.md explains them to users.
"""
