"""Fuzzes the native contracts in their states. `make fuzz` runs this as its target `contracts`.

A run follows a case up to a random block. There it calls each function of each ABI in each role, keeps some of the
calls, and goes on with the case. Only declared exceptions may escape, and another node must accept each built block.
"""

import argparse
import itertools
import shlex
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from random import Random
from typing import Any

from chain.block import unpack_block
from chain.contracts.contract import Signature
from chain.errors import InvalidTransaction
from chain.outcome import Executed
from chain.signing import SigningKey
from chain.transaction import Transaction, usable_gas
from tests.chain.recorded.scenarios import READER, Call
from tests.fuzz.contract_cases import FULL_ELECTIONS, Case, Step, fork, recorded_cases
from tests.fuzz.documents import variants
from tests.support.chain.memory_chain import ABIS, KEYS, Chain, word

ROLES = {key.address: key for key in KEYS}  # validators, who are also trustees, gateways, registrars and strangers
FUNCTIONS = {(to, function.id): function for to, abi in ABIS.items() for function in abi.functions.values()}
_JUMPS_S = (1, 15, 900, 3_600, 8 * 86_400)
_KEPT_MAX = 3  # more random calls would usually cancel whatever the case goes on with


def build_and_check(chain: Chain, transactions: Iterable[Transaction]) -> Executed:
    """Build a block on the head. A node that receives only the block's bytes must get the same result."""
    built = chain.build(transactions)
    received = unpack_block([built.block.header.encoded, [one.raw for one in built.block.transactions]])
    checked = chain.check(received)
    assert (checked.receipts, checked.writes) == (built.receipts, built.writes)
    return checked


class Run:
    """One branch off a case. The same seed makes the same calls. `counts` counts those that the run has made up."""

    def __init__(self, case: Case, seed: int) -> None:
        self.counts: Counter[str] = Counter()
        self._chain = fork(case.start)
        self._steps = case.steps
        self._random = Random(seed)
        self._examples: dict[Signature, list[tuple[Any, ...]]] = defaultdict(list)  # the arguments of the case's calls
        self._values: dict[str, list[Any]] = defaultdict(list)  # the same, by their ABI type
        for step in case.steps:
            for _, function, arguments in _calls_in(step):
                self._examples[function].append(arguments)
                for kind, value in zip(function.inputs, arguments, strict=True):
                    self._values[kind].append(value)

    def play(self) -> None:
        """Play the run. Any exception is a finding."""
        branch = self._random.randint(0, len(self._steps))
        for step in self._steps[:branch]:
            if not step.is_side:
                self._chain.override = step.override
                self._chain.keep(self._chain.check(step.block))
        self._chain.override = None
        self._chain.now = self._chain.head.timestamp
        self._disturb()
        for step in self._steps[branch:]:
            self._go_on(step)
        for (to, _), function in FUNCTIONS.items():
            if function.view:
                self._ask((KEYS[0], to, self._calldata(to, function)))

    def _disturb(self) -> None:
        """Try each function in each role on the head's state. Then add one block with a few of these calls."""
        random = self._random
        if random.random() < 0.3:
            self._chain.now += random.choice(_JUMPS_S)
        calls = []
        for (to, _), function in FUNCTIONS.items():
            by_role = [(key, to, self._calldata(to, function)) for key in KEYS]
            for one in by_role:
                self._ask(one)
            calls += by_role[:1] if function.view else by_role  # a transaction cannot call a view, whoever sends it
            if READER in self._chain.genesis.contents:
                key, _, data = random.choice(by_role)
                calls.append((key, READER, to.rjust(32, b"\0") + data))
        successful = list(filter(self._try, calls))
        kept = random.sample(successful, min(len(successful), random.randint(0, _KEPT_MAX)))
        self._chain.keep(build_and_check(self._chain, self._signed([*kept, random.choice(calls)])))

    def _go_on(self, step: Step) -> None:
        """Try changed copies of a block's calls. Then build the block anew, with the nonces of this branch."""
        chain = self._chain
        chain.now = max(chain.now, step.block.header.timestamp)
        chain.override = step.override
        for one, function, arguments in _calls_in(step):
            if one.sender in ROLES:
                self._try((ROLES[one.sender], one.to, self._calldata(one.to, function, arguments)))
        ours = [(ROLES[one.sender], one.to, one.data) for one in step.block.transactions if one.sender in ROLES]
        others = [one for one in step.block.transactions if one.sender not in ROLES]
        executed = build_and_check(chain, [*self._signed(ours), *others])
        if not step.is_side:
            chain.keep(executed)

    def _ask(self, call: Call) -> None:
        """Make the call by `eth_call`. Revert data must be an error that the ABI declares."""
        key, to, data = call
        self.counts["by eth_call"] += 1
        with suppress(InvalidTransaction):
            result = self._chain.call_raw(to, data, sender=key.address)
            assert result.succeeded or not result.output or ABIS[to].decode_error(result.output)

    def _try(self, call: Call) -> bool:
        """Make the call in a side block, and return whether it succeeds. Sometimes, try it with too little gas too."""
        executed = build_and_check(self._chain, self._signed([call]))
        succeeded = any(receipt.succeeded for receipt in executed.receipts)
        self.counts["successful transactions" if succeeded else "refused transactions"] += 1
        if succeeded and self._random.random() < 0.2:
            gas = executed.block.header.gas_used
            too_little = self._random.choice((gas - 1, self._random.randrange(gas)))
            build_and_check(self._chain, [self._chain.sign(*call, gas_limit=too_little)])
        return succeeded

    def _signed(self, calls: Iterable[Call]) -> Iterator[Transaction]:
        senders: list[SigningKey] = []
        for key, to, data in calls:
            gas = usable_gas(self._chain.genesis.gas_limit) if to in ABIS else 1_000_000
            try:
                transaction = self._chain.sign(key, to, data, ahead=senders.count(key), gas_limit=gas)
            except InvalidTransaction:  # it is too long
                continue
            senders.append(key)
            yield transaction

    def _calldata(self, to: bytes, function: Signature, example: Sequence[Any] = ()) -> bytes:
        """Calldata that is close to `example`, or else to any call of the function in the case."""
        random = self._random
        known = self._examples[function]
        arguments = list(example or (random.choice(known) if known else map(self._usual, function.inputs)))
        if arguments and (example or random.random() < 0.5):
            at = random.randrange(len(arguments))
            arguments[at] = self._hostile(function.inputs[at], arguments[at])
        data = ABIS[to].encode_call(function.name, *arguments)
        return data[:4] + self._damaged(data[4:]) if random.random() < 0.1 else data

    def _usual(self, kind: str) -> Any:
        """A value of this ABI type that is likely to name something, such as an election or a voter."""
        random = self._random
        if self._values[kind] and random.random() < 0.6:
            return random.choice(self._values[kind])
        if kind.endswith("[]"):
            return [self._usual(kind[:-2]) for _ in range(random.randrange(5))]
        small = random.choice((0, 0, 1, 1, 1, 2, 3))
        by_kind = {
            "address": random.choice(KEYS).address,
            "bool": bool(small),
            "bytes": bytes(32 * small),
            "bytes32": word(small),
            "string": "a" * small,
            "uint64": self._chain.now + small * random.choice(_JUMPS_S),
        }
        return by_kind.get(kind, small)

    def _hostile(self, kind: str, usual: Any) -> Any:
        """Another value of this ABI type: next to `usual`, at a limit, or damaged."""
        random = self._random
        if kind.endswith("[]"):
            return [*usual[1:], *[self._hostile(kind[:-2], self._usual(kind[:-2]))] * random.choice((0, 1, 1, 2, 300))]
        if kind.startswith("uint"):
            bits = int(kind[4:])
            near = random.choice((usual, 0, self._chain.now, 1 << random.randrange(0, bits, 8), 1 << 63))
            return (near + random.randint(-1, 1)) % (1 << bits)
        if kind == "bytes":
            if len(usual) < 2_000 and random.random() < 0.5:
                with suppress(ValueError, RecursionError):  # it is no JSON document
                    return random.choice(list(variants(usual.decode()))).encode()
            return self._damaged(usual)
        by_kind: dict[str, Sequence[Any]] = {
            "address": (bytes(20), b"\xff" * 20, *ABIS, *ROLES),
            "bool": (not usual,),
            "bytes32": (bytes(32), b"\xff" * 32, random.randbytes(32)),
            "string": ("", "\0", "é" * 32, "a" * 65),
        }
        return random.choice(by_kind[kind])

    def _damaged(self, data: bytes) -> bytes:
        random = self._random
        size = random.choice((1, 1, 2, 8, 32))
        at = random.randrange(0, len(data) + 1, size)
        patch = random.choice((bytes(size), b"\xff" * size, random.randbytes(size), b""))
        if random.random() < 0.8:
            return data[:at] + patch + data[at + size :]
        return random.choice((data[:at], data + patch, data * 2))


def _calls_in(step: Step) -> Iterator[tuple[Transaction, Signature, tuple[Any, ...]]]:
    """The block's well-formed calls of native contracts, each with its function and arguments."""
    for one in step.block.transactions:
        if function := FUNCTIONS.get((one.to, one.data[:4])):
            with suppress(ValueError):
                yield one, function, ABIS[one.to].decode_call(function.name, one.data)


def main(arguments: list[str] | None = None) -> None:
    """Play runs until the time is over, and print their counts. A finding is raised, with a command that repeats it."""
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz.contracts", description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--seconds", type=int, default=0, help="begin no further run after this time (default: 0)")
    parser.add_argument("--case", help="the name of the only case to play")
    options = parser.parse_args(arguments)
    recorded = recorded_cases()
    cases = FULL_ELECTIONS | recorded
    names = [*FULL_ELECTIONS, *Random(options.seed).sample(list(recorded), len(recorded))]
    counts: Counter[str] = Counter()
    deadline_s = time.monotonic() + options.seconds
    for number, name in enumerate(itertools.cycle([options.case] if options.case else names)):
        seed = options.seed + number
        try:
            run = Run(cases[name](), seed)
            run.play()
        except Exception as error:
            error.add_note(f"play it again: .venv/bin/{parser.prog} --seed {seed} --case {shlex.quote(name)}")
            raise
        counts += run.counts
        if time.monotonic() >= deadline_s:
            break
    kinds = ", ".join(f"{count:,} {kind}" for kind, count in sorted(counts.items()))
    sys.stdout.write(f"contracts: {number + 1} runs made {counts.total():,} calls: {kinds}\n")


if __name__ == "__main__":
    main()
