"""A node's log names the accounts that genesis names, and leaves commands as they are."""

import logging

import pytest

from node.monitoring.log_names import NameAccounts

KNOWN, UNKNOWN = "0x" + "aa" * 20, "0x" + "bb" * 20


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"{KNOWN} and {UNKNOWN} are 100% away", f"validator-2 {KNOWN} and {UNKNOWN} are 100% away"),
        (f"connected to validator-2 {KNOWN}", None),
        (f"connected to impostor {KNOWN}", f"connected to impostor validator-2 {KNOWN}"),
        (f"run `psephos validators propose remove {KNOWN}`", None),
        (f"the hash {KNOWN}{'00' * 12}", None),
    ],
)
def test_addresses_get_their_names(text: str, expected: str | None) -> None:
    record = logging.makeLogRecord({"msg": "%s", "args": (text,)})
    assert NameAccounts({bytes.fromhex(KNOWN[2:]): "validator-2"}).filter(record)
    assert record.getMessage() == (expected or text)
