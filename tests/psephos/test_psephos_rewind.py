"""`psephos rewind` warns of lost blocks that are still final, and gives its report also after a kill."""

import asyncio
import json
import os
import shutil
from pathlib import Path

import httpx
import pytest

from tests.support.cluster.organiser import in_process
from tests.support.gateway.network import Network, gateway_files, validators_at

pytestmark = pytest.mark.slow


async def rewind(folder: Path, *options: str) -> str:
    return await asyncio.to_thread(in_process, None, "rewind", str(folder), *options)


@pytest.mark.parametrize("new_blocks", [0, 3])
async def test_a_kill_at_any_sync_loses_no_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, new_blocks: int
) -> None:
    """A copy of the folder at each sync is what a kill there would leave."""
    async with httpx.AsyncClient(trust_env=False, timeout=60, verify=False) as client:
        network, folder = Network(tmp_path, client), tmp_path / "gateway"
        await network.start()
        try:
            async with network.gateway() as (_, api):
                shared = (await api.vote("kept", wait=30)).json()["block_number"]
                lost = (await api.vote("lost", wait=30)).json()["record_id"]
            later_s = network.node.chain.head.timestamp + 5
            await network.lose_blocks(shared)
            for _ in range(new_blocks):
                network.node.mine(later_s)
            genesis, key = gateway_files(network).values()
            urls = "".join(
                f'[[validators]]\nname = "{one.name}"\nrpc_url = "{one.rpc_url}"\n'
                for one in validators_at(network.proxies)
            )
            (folder / "gateway.toml").write_text(f'genesis = "{genesis}"\nkey = "{key}"\n{urls}')

            command = f"psephos recovery {genesis} --height {shared}"
            assert command + (f" --timestamp {later_s} --yes\n" if new_blocks else "\n") in await rewind(folder)

            killed: list[Path] = []
            with monkeypatch.context() as patch:
                patch.setattr(
                    os, "fsync", lambda _: killed.append(shutil.copytree(folder, tmp_path / f"k{len(killed)}"))
                )
                whole = await rewind(folder, "--yes", "--json")
            report = json.loads(whole.splitlines()[-1])
            assert (report["records"], report["rewound"], len(killed) > 5) == ([lost], True, True)
            assert any(list(copy.glob("journal/.*.[0-9]*")) for copy in killed)
            for copy in killed:
                for temporary in copy.rglob(f".*.{os.getpid()}"):
                    temporary.rename(temporary.with_suffix(".1"))  # the next run is another process
                assert await rewind(copy, "--yes", "--json") == whole, copy.name
                assert [*copy.rglob(".*.[0-9]*"), *copy.glob("rewind.json")] == []
                assert "nothing to do" in await rewind(copy, "--yes")
        finally:
            await network.stop()
