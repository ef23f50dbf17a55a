"""The metrics of the mirror and the publisher."""

import httpx

from connectors.metrics import MIRRORED, serve_metric
from tests.support.cluster.processes import free_ports


async def test_metric_is_omitted_until_it_has_a_value() -> None:
    known: list[int | None] = [None, 1_700_000_000]
    port = free_ports(1)
    async with (
        serve_metric(f"127.0.0.1:{port}", "mirror", MIRRORED, lambda: known.pop(0), lambda: False),
        httpx.AsyncClient() as client,
    ):
        pages = [(await client.get(f"http://127.0.0.1:{port}/metrics")).text for _ in range(2)]
    assert f"\n{MIRRORED.name} " not in pages[0]
    assert f"\n{MIRRORED.name} 1.7e+09\n" in pages[1]
    assert 'kind="mirror"' in pages[1]
