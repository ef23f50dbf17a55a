"""docs/reference/json-rpc.md must describe what the node does."""

from scripts.reference.json_rpc import PATH, render


async def test_rpc_document_matches_the_method_registry() -> None:
    assert PATH.read_text() == await render(), "run: make reference"
