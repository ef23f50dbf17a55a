"""Assembles EVM code from mnemonics, so that contracts in tests are readable."""

from chain.evm.opcodes import INSTRUCTIONS

_CODES = {instruction.name: code for code, instruction in enumerate(INSTRUCTIONS)}


def assemble(text: str) -> bytes:
    """Assemble EVM code. Numbers are pushed; `name:` marks a jump destination, and `@name` pushes its position."""
    places: dict[str, int] = {}
    code = b""
    for _ in range(2):  # the first pass finds the labels; a pushed position always takes two bytes
        code = b""
        for word in text.split():
            if word.endswith(":"):
                places[word[:-1]] = len(code)
                code += bytes((_CODES["JUMPDEST"],))
            elif word.startswith("@"):
                code += bytes((_CODES["PUSH2"],)) + places.get(word[1:], 0).to_bytes(2, "big")
            elif word in _CODES:
                code += bytes((_CODES[word],))
            else:
                number = int(word, 0)
                size = (number.bit_length() + 7) // 8
                code += bytes((_CODES["PUSH0"] + size,)) + number.to_bytes(size, "big")
    return code


def creation_of(code: bytes) -> bytes:
    """Init code that deploys `code`."""
    start = b"\x61" + len(code).to_bytes(2, "big") + b"\x80\x60\x0a\x5f\x39\x5f\xf3"  # return the code that follows
    return start + code
