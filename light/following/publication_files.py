"""A folder of publications, as gateways and publishers keep it: each file's name ends with the published height."""

import contextlib
from collections.abc import Iterable, Iterator
from pathlib import Path

from chain.domain import Domain
from light.checking.publication import check_publication, parse_publication
from light.checking.receipt import InvalidReceipt
from light.following.agreed import AgreedChain
from light.following.loss_watch import BlockId
from serving.disk.files import make_folder, sync_folder

LOST = "lost"  # the folder inside, for publications of lost blocks: they are evidence, and nothing reads them


def published_blocks(folder: Path, domain: Domain, prefix: str = "") -> Iterator[tuple[Path, BlockId]]:
    """Each valid file whose name begins with `prefix`, with the block that it publishes, the highest first."""
    for path in sorted(folder.glob(f"{prefix}*.json"), reverse=True):
        with contextlib.suppress(InvalidReceipt):
            named = check_publication(parse_publication(path.read_bytes()), domain).named
            yield path, (named.height, named.block_hash)


async def newest_published(folder: Path, chain: AgreedChain) -> dict[Path, BlockId]:
    """The files of the highest published blocks, down to the first that `chain` has. Raises NoValidator, OSError."""
    found = {}
    for prefix in _prefixes(folder):
        for path, block in published_blocks(folder, chain.follower.domain, prefix):
            found[path] = block
            if await chain.has(block):
                break
    return found


def _prefixes(folder: Path) -> set[str]:
    """The texts before the heights in the files' names. A gateway has one for each public chain."""
    return {path.stem[:-12] for path in folder.glob("*.json")}


def set_aside(files: Iterable[tuple[Path, BlockId]]) -> None:
    """Move publications into LOST, durably. Raises OSError."""
    for path, (_, hash_) in files:
        make_folder(folder := path.parent / LOST)
        path.replace(folder / f"{path.stem}-{hash_.hex()[:16]}.json")
        sync_folder(folder)
        sync_folder(path.parent)
