"""No command judges ballots or calls with a library whose verdicts differ from the tested version's."""

import subprocess
import sys

import pytest

# What PyNaCl 1.6.1 does: it also accepts a point of the group plus the point of order 2.
OLD_PYNACL = """
import nacl.bindings as sodium
right, half = sodium.crypto_core_ed25519_is_valid_point, (2**255 - 20).to_bytes(32, "little")
sodium.crypto_core_ed25519_is_valid_point = lambda p: right(p) or right(sodium.crypto_core_ed25519_add(p, half))
"""
BROKEN_SECP256K1 = """
import types, btclib_secp256k1 as binding
binding.lib = types.SimpleNamespace(**vars(binding.lib) | {"secp256k1_ecdsa_recover": lambda *_: 0})
"""
LENIENT_ETH_ABI = """
import functools, eth_abi.abi
eth_abi.abi.decode = functools.partial(eth_abi.abi.decode, strict=False)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "error", "advice"),
    [
        *((command, OLD_PYNACL, "PyNaCl 1.6.2") for command in ("node", "gateway", "election", "inspect")),
        ("node", LENIENT_ETH_ABI, "eth-abi 5.2"),
        ("verify", BROKEN_SECP256K1, "btclib-secp256k1 0.8.0.13"),
    ],
    ids=["node", "gateway", "election", "inspect", "eth-abi", "secp256k1"],
)
def test_a_command_refuses_to_start_with_an_unfit_library(command: str, error: str, advice: str) -> None:
    program = f"{error}\nimport sys, psephos.cli\nsys.exit(psephos.cli.main([{command!r}, '--help']))"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith("psephos: the installed ")
    assert f"Install {advice} or newer" in done.stderr
