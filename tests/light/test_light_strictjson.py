"""Reading the fields of an untrusted document."""

import tracemalloc

import pytest

from light.checking.strictjson import Fields, Malformed


def test_long_hex_takes_little_more_memory_than_its_text() -> None:
    text = "0x" + "c0" * 100_000
    tracemalloc.start()
    try:
        found = Fields({"header": text}, "the document").data("header")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert found == b"\xc0" * 100_000
    assert peak_bytes < 3 * len(text)


@pytest.mark.parametrize("text", ["0xc", "0xc0c", "0xc0cg", "0xC0", "0xc0 c0", "0xc0\n", "c0"])
def test_only_whole_bytes_in_lower_case_are_hex(text: str) -> None:
    with pytest.raises(Malformed, match="header"):
        Fields({"header": text}, "the document").data("header")
