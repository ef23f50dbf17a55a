"""Runs the commands of docs/guides/contracts.md with the real `forge` and `cast`. Only the ports are changed."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from tests.support.cluster.processes import ENVIRONMENT, Cluster, until
from tests.support.docs.shell_blocks import blocks_under, run_block

FOLDER = Path(__file__).resolve().parent
TOOLS = FOLDER / "node_modules" / ".bin"
MULTICALL = "0xcA11bde05977b3631167028862bE2a173976CA11"
PROJECT = {
    "foundry.toml": f'[profile.default]\nsolc = "{FOLDER / "solc.mjs"}"\noffline = true\n',
    "src/Ballots.sol": "pragma solidity ^0.8.0; contract Ballots {}",
    "script/Deploy.s.sol": """pragma solidity ^0.8.0;
        import "../src/Ballots.sol";
        interface Vm { function broadcast() external; }
        contract Deploy {
            function run() external {
                Vm(address(uint160(uint256(keccak256("hevm cheat code"))))).broadcast();
                new Ballots();
            }
        }""",
}

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(not (TOOLS / "forge").exists(), reason="NOT RUN: `make test-clients` installs Foundry"),
]


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """The network that the guide's commands make."""
    monkeypatch.setitem(ENVIRONMENT, "PATH", f"{TOOLS}:{ENVIRONMENT['PATH']}")
    one = Cluster(tmp_path / "contracts")
    yield one
    one.destroy()


@pytest.fixture
def other_chain(unused_port: int) -> Iterator[str]:
    """The URL of an anvil that has code at Multicall3's address."""
    url = f"http://127.0.0.1:{unused_port}"
    call = {"jsonrpc": "2.0", "id": 1, "method": "anvil_setCode", "params": [MULTICALL, "0x602a"]}

    def has_code() -> bool:
        with suppress(httpx.TransportError):
            return "result" in httpx.post(url, json=call, trust_env=False).json()
        return False

    with subprocess.Popen([TOOLS / "anvil", "--port", str(unused_port), "--silent"]) as anvil:
        try:
            until(has_code, 60, "anvil answers")
            yield url
        finally:
            anvil.kill()


def test_forge_and_cast_work_as_the_guide_says(cluster: Cluster, tmp_path: Path) -> None:
    for name, text in PROJECT.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    start, deploy, send = blocks_under("Contracts in Solidity")
    run_block(start, cluster, tmp_path)

    said = run_block(deploy, cluster, tmp_path)
    (address,) = re.findall(r"Deployed to: (\w+)", said)
    assert cluster.call(1, "eth_getCode", address) != "0x"
    assert "ONCHAIN EXECUTION COMPLETE & SUCCESSFUL" in said
    assert re.search(r"\[0(, 0)+\]\n0\n0\n$", said), "the tally of an election without ballots"

    assert re.search(r"status +1", run_block(send, cluster, tmp_path))
    with pytest.raises(AssertionError, match=r"insufficient funds.*Gas is free here"):
        run_block(re.sub(r"--[a-z-]*gas-price 0", "", send), cluster, tmp_path)


def test_code_of_another_chain_is_put_into_genesis(cluster: Cluster, tmp_path: Path, other_chain: str) -> None:
    (block,) = blocks_under("Contracts in genesis")
    run_block(block.replace("URL_OF_THAT_CHAIN", other_chain), cluster, tmp_path)
    assert cluster.call(1, "eth_getCode", MULTICALL) == "0x602a"
