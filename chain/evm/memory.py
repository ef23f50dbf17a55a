"""Instructions for memory, call data, code, return data, hashes and event logs."""

from chain.evm.arithmetic import WORD_MAX, Stack
from chain.evm.frame import Frame, FrameStatus, Halt
from chain.receipt import EventLog
from merkle.keccak import keccak256


def mload(f: Frame, s: Stack, _a: object) -> None:
    at = s[-1]
    if at + 32 > len(f.memory):
        f.grow(at + 32)
    s[-1] = int.from_bytes(f.memory[at : at + 32], "big")


def mstore(f: Frame, s: Stack, _a: object) -> None:
    at = s.pop()
    if at + 32 > len(f.memory):
        f.grow(at + 32)
    f.memory[at : at + 32] = s.pop().to_bytes(32, "big")


def mstore8(f: Frame, s: Stack, _a: object) -> None:
    at = s.pop()
    f.ensure_memory(at, 1)
    f.memory[at] = s.pop() & 255


def mcopy(f: Frame, s: Stack, _a: object) -> None:
    to, at, size = s.pop(), s.pop(), s.pop()
    if size:
        f.charge(3 * ((size + 31) >> 5))
        f.ensure_memory(max(to, at), size)
        f.memory[to : to + size] = f.memory[at : at + size]


def calldataload(f: Frame, s: Stack, _a: object) -> None:
    at = s[-1]
    piece = f.data[at : at + 32]
    s[-1] = int.from_bytes(piece, "big") << 8 * (32 - len(piece))


def calldatacopy(f: Frame, s: Stack, _a: object) -> None:
    f.copy(f.data, s.pop(), s.pop(), s.pop())


def codecopy(f: Frame, s: Stack, _a: object) -> None:
    f.copy(f.code, s.pop(), s.pop(), s.pop())


def returndatacopy(f: Frame, s: Stack, _a: object) -> None:
    to, at, size = s.pop(), s.pop(), s.pop()
    if at + size > len(f.returned):
        raise Halt("return data out of bounds")
    f.copy(f.returned, to, at, size)


def keccak(f: Frame, s: Stack, _a: object) -> None:
    at, size = s.pop(), s.pop()
    f.charge(6 * ((size + 31) >> 5))
    s.append(int.from_bytes(keccak256(f.read(at, size)), "big"))


def exp(f: Frame, s: Stack, _a: object) -> None:
    base, exponent = s.pop(), s.pop()
    f.charge(50 * ((exponent.bit_length() + 7) >> 3))
    power = 1
    while exponent:  # this loop is ten times as fast as `pow` with a modulus, which divides at each step
        if exponent & 1:
            power = power * base & WORD_MAX
        base = base * base & WORD_MAX
        exponent >>= 1
    s.append(power)


def log(f: Frame, s: Stack, topics_count: int) -> None:
    f.refuse_static()
    at, size = s.pop(), s.pop()
    topics = tuple(s.pop().to_bytes(32, "big") for _ in range(topics_count))
    f.charge(8 * size)
    f.execution.event_logs.append(EventLog(f.address, topics, f.read(at, size)))


def stop(f: Frame, _s: Stack, _a: object) -> None:
    f.end(FrameStatus.SUCCEEDED)


def return_(f: Frame, s: Stack, _a: object) -> None:
    f.end(FrameStatus.SUCCEEDED, f.read(s.pop(), s.pop()))


def revert(f: Frame, s: Stack, _a: object) -> None:
    f.end(FrameStatus.REVERTED, f.read(s.pop(), s.pop()))


def invalid(_f: Frame, _s: Stack, name: str) -> None:
    raise Halt(name)
