"""Makes a stopped publisher accept the validators' history. What it has published stays in the public chain."""

from connectors.publish.config import PublishConfig
from connectors.publish.state import PublisherState
from light.following.agreed import Loss
from light.following.publication_files import newest_published, set_aside
from light.source import Source
from serving.forks import Forks


async def rewind_publisher(config: PublishConfig, state: PublisherState, source: Source, *, apply: bool) -> Loss:
    """Find the lost blocks, and with `apply` give them up. Raises NoValidator before any change, or OSError.

    A pending transaction stays in the state, since it may still be mined. The publisher replaces it if it can.
    """
    forks = Forks(config.state.parent)
    async with source.agreed() as chain:
        files = await newest_published(config.folder, chain)
        blocks = [*files.values(), *(one.block for one in state.standing())]
        loss = await chain.loss([[block] for block in blocks], forks.open)
    if apply:
        set_aside(item for item in files.items() if item[1] in loss.blocks)
        if lost := [one.hash for one in state.standing() if one.block in loss.blocks]:
            state.lost += lost + [one.hash for one in state.unproven if one.height > loss.shared_height]
            state.save(config.state)
        forks.accept(*loss.forks)
    return loss
