"""Runs a publisher: it publishes the network's last final block, and gives the evidence to gateways."""

import asyncio
import logging
import time
from collections.abc import Sequence
from itertools import islice

from chain.signing import SigningKey
from connectors.metrics import AFFORDABLE, serve_metric
from connectors.publish.config import PublishConfig
from connectors.publish.delivery import Deliveries
from connectors.publish.endpoints import Endpoints
from connectors.publish.publisher import Candidate, Publisher
from light.checking.publication import BlockName
from light.following.pool import NoValidator
from light.following.publication_files import published_blocks
from light.following.verdict import FinalityVerdict
from light.source import CATCH_UP_S, Source
from serving.monitoring.forks import Forks

log = logging.getLogger(__name__)

STEP_S = 10.0
AT_A_FORK = "To accept the history of a quorum of validators, stop this publisher and run `psephos rewind FOLDER`"
_STOPPED = {
    "": "waiting until the validators show the blocks that were final",
    "ahead": "ahead: the validators lack blocks that were final. If these are lost, run `psephos rewind FOLDER`",
    "forked": "paying for nothing more until `psephos rewind` has accepted the validators' history",
}


async def publish(
    config: PublishConfig, key: SigningKey, source: Source, api_key: str | None, source_options: Sequence[str] = ()
) -> None:
    """Publish until cancelled. Raises OperatorError, or OSError if a signed transaction cannot be stored.

    `source_options` are the words of a command line that open `source`.
    """
    forks = Forks(config.state.parent, AT_A_FORK)
    endpoints = Endpoints(config.endpoints)
    deliveries = Deliveries(config.gateways, config.chain_id, api_key)
    publisher = Publisher(config, key, endpoints, lambda: last_block(source))
    log.info("publishing in %s (chain %d) from account %s", config.network, config.chain_id, publisher.account)
    said = ""
    documents = []

    def sees_fork() -> bool:
        return bool(forks.open) or source.pool.verdict.is_forked

    try:
        forks.remind()
        publisher.state.source = list(source_options)
        publisher.state.save(config.state)
        remembered = [[one.block] for one in publisher.state.standing()]
        remembered += [[block] for _, block in islice(published_blocks(config.folder, source.domain), 1)]
        async with (
            serve_metric(config.metrics, "publisher", AFFORDABLE, lambda: publisher.affordable, sees_fork),
            source.running(forks, remembered) as loss_watch,
        ):
            for (height, _), timestamp in publisher.state.block_times().items():
                loss_watch.check_time(height, timestamp)
            while True:
                before = said
                verdict = source.pool.verdict
                said = await publisher.step(time.time()) if verdict.may_confirm() else _why_stopped(verdict)
                if said != before:
                    log.info("%s", said)
                    documents = sorted(config.folder.glob("*.json"))  # each new publication is news, too
                await deliveries.deliver(documents)
                await asyncio.sleep(STEP_S)
    finally:
        await deliveries.close()
        await endpoints.close()


def _why_stopped(verdict: FinalityVerdict) -> str:
    return f"paying for nothing more: {verdict.doubt}" if verdict.missing_point else _STOPPED[verdict.status]


async def last_block(source: Source) -> Candidate:
    """Fetch the network's last final block. Raises NoValidator."""
    try:
        header = await asyncio.wait_for(source.head(), CATCH_UP_S)
    except TimeoutError:
        raise NoValidator("no validator has served the newest block yet") from None
    source.pool.require()
    named = BlockName(source.domain.chain_id, source.domain.genesis_hash, header.number, header.hash)
    return Candidate(named, header.state_root.hex(), header.timestamp)
