"""Divides contract code into basic blocks, so that static gas and stack depth are checked once per block.

These checks run at the start of a basic block, so an exceptional halt may come a few instructions early. The result is
the same, because a halt undoes the whole frame and consumes all its gas.
"""

from collections.abc import Callable

from chain.evm.arithmetic import push
from chain.evm.frame import NOT_STORED, BasicBlock, Halt, Step
from chain.evm.opcodes import INSTRUCTIONS, JUMP, JUMPDEST, JUMPI, PC, PUSH0, PUSH32, jumpi_to

STACK_MAX = 1_024
CACHE_BYTES_MAX = 2 << 20  # cache limit in bytes of code; prepared code needs up to 32 times as much memory
_ENDS = bytes(instruction.ends for instruction in INSTRUCTIONS)
_GAS = tuple(instruction.gas for instruction in INSTRUCTIONS)
_POPS = tuple(instruction.pops for instruction in INSTRUCTIONS)
_GROWTH = tuple(instruction.pushes - instruction.pops for instruction in INSTRUCTIONS)
_STEPS: tuple[Step, ...] = tuple((instruction.handler, instruction.argument) for instruction in INSTRUCTIONS)


def find_destinations(code: bytes) -> bytes:
    """Return a bitmap of the valid jump destinations, one bit per code byte. A JUMPDEST inside PUSH data is invalid."""
    bits = bytearray((len(code) + 7) >> 3)
    pc, size = 0, len(code)
    while pc < size:
        opcode = code[pc]
        if opcode == JUMPDEST:
            bits[pc >> 3] |= 1 << (pc & 7)
        elif PUSH0 < opcode <= PUSH32:
            pc += opcode - PUSH0
        pc += 1
    return bytes(bits)


class Program:
    """One contract's code. Each basic block is decoded when it first runs.

    `destinations` is the result of `find_destinations`. Pass None to have it computed at the first jump.
    If `is_traced` is set, each basic block holds a single instruction, so that the tracer sees every step.
    """

    __slots__ = ("_destinations", "_is_traced", "basic_blocks", "code", "targets")

    def __init__(self, code: bytes, destinations: bytes | None = None, *, is_traced: bool = False) -> None:
        self.code = code
        self.basic_blocks: dict[int, BasicBlock] = {}
        self.targets: set[int] = set()  # jump destinations that `check_target` has already validated
        self._destinations = destinations
        self._is_traced = is_traced

    def check_target(self, to: int) -> None:
        """Raise Halt unless `to` is a valid jump destination."""
        if not self._is_destination(to):
            raise Halt("invalid jump destination")
        self.targets.add(to)

    def _is_destination(self, to: int) -> bool:
        if to >= len(self.code) or self.code[to] != JUMPDEST:
            return False
        if self._destinations is None:
            self._destinations = find_destinations(self.code)
        return self._destinations[to >> 3] >> (to & 7) & 1 == 1

    def decode_basic_block(self, start: int) -> BasicBlock:
        """Decode the basic block at offset `start`. It stops before the next JUMPDEST, so that blocks never overlap."""
        code, size = self.code, len(self.code)
        pc, gas = start, 0
        while pc < size and code[pc] == JUMPDEST:
            pc += 1
            gas += 1
        # Consecutive JUMPDESTs form a separate block. Otherwise, the code after them would be prepared again for each
        # JUMPDEST that is jumped to.
        if gas > 1 or (gas and self._is_traced):
            return self._cache_basic_block(start, BasicBlock(gas, 0, STACK_MAX, (), pc))
        steps: list[Step] = []
        height = lowest = highest = 0
        while True:
            opcode = code[pc] if pc < size else 0
            if opcode == JUMPDEST:
                break
            gas += _GAS[opcode]
            if height - _POPS[opcode] < lowest:
                lowest = height - _POPS[opcode]
            height += _GROWTH[opcode]
            if height > highest:
                highest = height
            pc += 1
            if PUSH0 < opcode <= PUSH32:
                end = pc + opcode - PUSH0
                steps.append((push, int.from_bytes(code[pc:end], "big") << 8 * max(0, end - size)))
                pc = end
            elif opcode == PC:
                steps.append((push, pc - 1))
            else:
                steps.append(_STEPS[opcode])
            if _ENDS[opcode] or self._is_traced:
                pc = self._fold_constant_jump(opcode, steps, pc)
                break
        return self._cache_basic_block(start, BasicBlock(gas, -lowest, STACK_MAX - highest, tuple(steps), pc))

    def _fold_constant_jump(self, opcode: int, steps: list[Step], pc: int) -> int:
        """If `steps` ends with a PUSH and a jump, merge them into a direct jump. Returns the `pc` to continue at."""
        if opcode not in (JUMP, JUMPI) or len(steps) < 2 or steps[-2][0] is not push:
            return pc
        to: int = steps[-2][1]
        if not self._is_destination(to):
            return pc
        del steps[-2:]
        if opcode == JUMP:
            return to
        steps.append((jumpi_to, to))
        return pc

    def _cache_basic_block(self, start: int, basic_block: BasicBlock) -> BasicBlock:
        self.basic_blocks[start] = basic_block
        return basic_block


class ProgramCache:
    """Caches programs, keyed by code hash. The cache is emptied when their code exceeds CACHE_BYTES_MAX bytes in total.

    Threads may share the cache without a lock: at worst, the same program is built twice.
    """

    def __init__(self) -> None:
        self._known: dict[bytes, Program] = {}
        self._bytes_count = 0

    def get(self, code: bytes, code_hash: bytes, find: Callable[[bytes], bytes | None]) -> Program:
        """Return the cached program for `code`, or build it. `find` looks up stored jump destinations by code hash."""
        if code_hash == NOT_STORED:
            return Program(code)
        program = self._known.get(code_hash)
        if program is None:
            self._bytes_count += len(code)
            if self._bytes_count > CACHE_BYTES_MAX:
                self._known.clear()
                self._bytes_count = len(code)
            program = self._known[code_hash] = Program(code, find(code_hash))
        return program
