"""Makes a stopped publisher accept the validators' history. What it has published stays in the public chain."""

from collections.abc import Callable
from dataclasses import replace

from connectors.publish.config import PublishConfig
from connectors.publish.state import PublisherState
from light.following.agreed import Loss
from light.following.publication_files import newest_published, set_aside
from light.source import Source
from serving.disk.files import delete_leftovers
from serving.monitoring.forks import FILE_NAME, Forks


async def rewind_publisher(
    config: PublishConfig,
    state: PublisherState,
    source: Source,
    *,
    apply: bool,
    keep: Callable[[Loss], None] = lambda _: None,
) -> Loss:
    """Find the lost blocks, and with `apply` give them up. Raises NoValidator before any change, or OSError.

    Before any block is given up, `keep` gets the result. A pending transaction stays in the state, since it may still
    be mined. The publisher replaces it if it can.
    """
    forks = Forks(config.state.parent)
    async with source.agreed() as chain:
        files = await newest_published(config.folder, chain)
        blocks = [*files.values(), *(one.block for one in state.standing())]
        loss = await chain.loss([[block] for block in blocks], forks.open)
        dated = [(block[0], timestamp) for block, timestamp in state.block_times().items() if block in loss.blocks]
        if dated:
            loss = replace(loss, needed_point=await chain.point_against(*max(dated)))
    if apply:
        for name in (config.state.name, FILE_NAME):
            delete_leftovers(config.state.parent, name)
        if loss.blocks:
            keep(loss)
        set_aside(item for item in files.items() if item[1] in loss.blocks)
        if lost := [one.hash for one in state.standing() if one.block in loss.blocks]:
            state.lost += lost + [one.hash for one in state.unproven if one.height > loss.shared_height]
            state.save(config.state)
        forks.accept(*loss.forks)
    return loss
