"""A program that votes through the embedded client of release 1.4.0. Arguments: client.toml, an election, a file.

It runs in that release's environment, which alone has the module `gateway.blockchain_client`.
It appends a line to the file for each confirmed vote.
"""

import asyncio
import sys
from pathlib import Path

from gateway.blockchain_client import BlockchainClient, NoValidator, Unavailable  # type: ignore[import-not-found]


async def vote(client: BlockchainClient, election: int, voter: str) -> bool:
    await asyncio.sleep(0.5)
    try:
        return bool((await client.submit_vote(voter, election, "c2VhbGVk", voter))["status"] == "confirmed")
    except (NoValidator, Unavailable):
        return False


def main(config: Path, election: int, confirmed: Path) -> None:
    client = BlockchainClient(config=config)
    while not confirmed.with_suffix(".stop").exists():
        voter = f"backend-{len(confirmed.read_text().split())}"
        while not asyncio.run(vote(client, election, voter)):
            continue
        with confirmed.open("a") as file:
            file.write(f"{voter}\n")
    asyncio.run(client.close())


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3]))
