"""Writes a block's hash to a public chain, and retries until that transaction is final.

Only one nonce is in use at a time, and each signed transaction is saved to disk before it is sent. A crash, a
reorganisation or a dropped transaction can therefore delay a publication, but never makes the account pay twice.

Endpoints lag behind, lose receipts and limit requests. So a missing response proves nothing: only final public blocks
show what became of a nonce.
"""

import json
import logging
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple, cast

from chain.signing import SigningKey
from chain.transaction import sign_legacy, sign_transaction
from connectors.publish.config import PublishConfig
from connectors.publish.endpoints import Endpoints, NoMajority, host_of
from connectors.publish.evidence import BadEvidence, encode_transaction, kind_of, make_publication
from connectors.publish.fees import GWEI, Market, Offer, choose_offer
from connectors.publish.state import FinalTransaction, SignedPublication, load_state
from light.checking.publication import LATE_S_MAX, BlockName, Publication, publication_document
from light.following.pool import NoValidator
from light.following.publication_files import LOST
from light.following.rpc_client import RpcFailure, ValidatorRefusal, hex_bytes, hex_int
from merkle.keccak import keccak256
from serving.disk.files import make_folder, write_atomically

log = logging.getLogger(__name__)

# A cap on the gas limit, so that a false estimate cannot drain the account. Real chains need a fraction of this.
GAS_MAX = 200_000
SEARCH_BLOCKS_MAX = 256  # public blocks to read in one step
_ZERO_ADDRESS = "0x" + "00" * 20
# Refusals have no standard codes. These patterns match the words of geth, Erigon, Besu, Nethermind and anvil.
_ALREADY_THERE = re.compile(r"already ?(known|imported|exists)|^known transaction", re.IGNORECASE)
_TOO_CHEAP = re.compile(r"underpriced|replacement|(fee|price|tip).*(too ?low|less than|below)", re.IGNORECASE)


class Candidate(NamedTuple):
    """The last final block, its Unix time, and a fingerprint of its state, which an idle network does not change."""

    named: BlockName
    fingerprint: str
    timestamp: int


class _Reception(Enum):
    """The endpoints' response to a transaction."""

    ACCEPTED = auto()  # at least one has it in its mempool
    TOO_CHEAP = auto()  # a majority asks for a higher fee
    UNCLEAR = auto()  # anything else, such as a rate limit


class _PublicBlock(NamedTuple):
    """A block of the public chain. `ours` is the pending transaction that it contains, if any."""

    number: int
    hash: str
    timestamp: int
    ours: SignedPublication | None


class Publisher:
    """Publishes block hashes. Each call of `step` takes one action and returns a status line."""

    def __init__(
        self,
        config: PublishConfig,
        key: SigningKey,
        endpoints: Endpoints,
        fetch_head: Callable[[], Awaitable[Candidate]],
    ) -> None:
        """`fetch_head` fetches our network's last final block.

        Raises ConfigError if the state file belongs to another account.
        """
        self._config = config
        self._key = key
        self._endpoints = endpoints
        self._fetch_head = fetch_head
        self.account = "0x" + key.address.hex()
        self.state = load_state(config.state, self.account, config.chain_id)
        self.affordable: int | None = None  # how many publications the balance covered at the last check
        self._warned: set[str] = set()  # transactions whose missing evidence has been logged

    async def step(self, now_s: float) -> str:
        """Check the public chain and take the next action. Returns a status line. Raises OSError if a disk fails."""
        try:
            await self._write_evidence()
            if self.state.sent:
                return await self._track_pending(now_s)
            last = self.state.last
            paid_s = self.state.paid_s
            if paid_s is not None and now_s - paid_s < self._config.interval_s:
                if last is None or not last.fingerprint:
                    return "waiting for the next interval"
                return f"block {last.height} is published"
            found = await self._fetch_head()
            if last is not None and last.hash not in self.state.lost and found.fingerprint == last.fingerprint:
                return f"no new records or other changes since block {last.height}, which is published"
            nonce = await self._endpoints.number("eth_getTransactionCount", self.account, "latest")
            if self.state.nonce > nonce:
                raise NoMajority(f"{self.account} has reached nonce {self.state.nonce}, but the endpoints say {nonce}")
            return await self._send(now_s, nonce, found)
        except NoMajority as error:
            return f"waiting for the endpoints: {error}"
        except NoValidator as error:
            return f"waiting for the Psephos network: {error}"

    # -- sending -------------------------------------------------------------------------------------------------------

    async def _send(self, now_s: float, nonce: int, found: Candidate) -> str:
        """Sign a transaction that replaces any earlier one with this nonce, and send it to every endpoint."""
        sent = self.state.sent
        public_time_s = await self._endpoints.number("eth_getBlockByNumber", "latest", False, field="timestamp")
        if public_time_s - found.timestamp > LATE_S_MAX:  # the reverse is no obstacle: a test chain may just be idle
            return (
                f"waiting for a newer block: block {found.named.height} is over 48 hours older than the newest public "
                "block, so its publication would never verify. Check that the validators make blocks, and their clocks"
            )
        market = await read_market(self._config, self._endpoints)
        before = Offer(sent[-1].most, sent[-1].tip) if sent else None
        offer = choose_offer(market, int(self._config.fee_max_gwei * GWEI), before)
        if offer is None:
            return self._why_no_offer(market)
        calldata = found.named.encoded()
        estimate = await self._estimate_gas(calldata)
        gas = min(estimate * 5 // 4, GAS_MAX)
        balance = await self._endpoints.number("eth_getBalance", self.account, "latest")
        cost = gas * offer.max_fee
        self.affordable = balance // max(cost, 1)
        if balance < cost:
            return f"waiting for money: {self.account} has {_coins(balance)}, and may need {_coins(cost)}"
        head = await self._endpoints.number("eth_blockNumber")
        if not sent:
            self.state.searched = await self._final_number()
        raw = self._sign(nonce, offer, gas, calldata)
        height = found.named.height
        signed = SignedPublication(
            "0x" + raw.hex(), _hash(raw), offer.max_fee, offer.tip, height, found.fingerprint, now_s, estimate, head
        )
        self.state.nonce = nonce
        self.state.accepted_s = None
        self.state.add(signed, found.timestamp)
        self.state.save(self._config.state)  # before sending, so that a crash cannot cause a second payment
        reception, reason = await self._broadcast(now_s)
        what = f"block {signed.height} in transaction {signed.hash}, offering up to {offer.max_fee / GWEI:.3g} gwei"
        return f"sent {what}" if reception is _Reception.ACCEPTED else f"signed {what}, but it was refused: {reason}"

    def _why_no_offer(self, market: Market) -> str:
        """Say whether the price of gas has passed the cap, or only our own offers have."""
        cap = f"fee_max_gwei = {self._config.fee_max_gwei:g}"
        tip = f"tip_min_gwei = {self._config.tip_min_gwei:g}"
        if market.total > self._config.fee_max_gwei * GWEI:
            included = f", if the tip is at least {tip}" if self._config.tip_min_gwei else ""
            return f"waiting for a lower price: gas costs more than {cap}{included}"
        return (
            f"the offers have reached {cap}, although gas costs less. The nodes may demand a higher tip than they "
            f"suggest: raise {tip} to that tip, and raise fee_max_gwei by at least an eighth, to replace the last offer"
        )

    async def _broadcast(self, now_s: float) -> tuple[_Reception, str]:
        """Send the newest pending transaction to every endpoint. Returns how it fared, and why if it was refused."""
        ask = self._endpoints
        state = self.state
        signed = self.state.sent[-1]
        responses = await ask.ask_all("eth_sendRawTransaction", signed.raw)
        refusals = [str(response) for response in responses if isinstance(response, ValidatorRefusal)]
        is_there = any(isinstance(response, str) for response in responses) or any(map(_ALREADY_THERE.search, refusals))
        if refusals and not is_there:  # other words may also mean that the endpoint has the transaction already
            known = await ask.ask_all("eth_getTransactionByHash", signed.hash)
            is_there = any(isinstance(response, dict) and response.get("blockNumber") is None for response in known)
        if is_there:
            if state.accepted_s is None:
                state.accepted_s = now_s
                state.save(self._config.state)
            return _Reception.ACCEPTED, ""
        if len(too_cheap := list(filter(_TOO_CHEAP.search, refusals))) >= ask.majority:
            return _Reception.TOO_CHEAP, too_cheap[0]
        return _Reception.UNCLEAR, "; ".join(
            f"{host_of(url)}: {one}" for url, one in zip(ask.urls, responses, strict=True)
        )

    async def _estimate_gas(self, calldata: bytes) -> int:
        """Ask the endpoints, because the gas needed varies by chain and fork."""
        call = {"from": self.account, "to": self.account, "data": "0x" + calldata.hex()}
        return min(await self._endpoints.number("eth_estimateGas", call), GAS_MAX)

    def _sign(self, nonce: int, offer: Offer, gas: int, calldata: bytes) -> bytes:
        """Sign the transaction. It uses the configured chain id, so that an endpoint cannot select another chain."""
        key = self._key
        chain_id = self._config.chain_id
        to = self._key.address
        if offer.tip is None:
            sign = partial(sign_legacy, gas_price=offer.max_fee)
        else:
            sign = partial(sign_transaction, max_fee_per_gas=offer.max_fee, max_priority_fee_per_gas=offer.tip)
        return sign(key, chain_id=chain_id, nonce=nonce, to=to, value=0, gas_limit=gas, data=calldata).raw

    # -- tracking ------------------------------------------------------------------------------------------------------

    async def _track_pending(self, now_s: float) -> str:
        """Find out what became of the pending transactions. While their nonce is unused, offer the newest again."""
        state = self.state
        newest = self.state.sent[-1]
        final = await self._final_number()
        if (block := await self._block_by_receipt()) is not None:
            return await self._confirm_if_final(now_s, block, final)
        if await self._endpoints.number("eth_getTransactionCount", self.account, "latest") > state.nonce:
            return await self._search(now_s, final)
        if newest.hash in state.lost:  # its nonce is still free for a block that stands
            return await self._send(now_s, state.nonce, await self._fetch_head())
        reception, reason = await self._broadcast(now_s)  # a reorganisation or a full mempool may have dropped it
        if await self._needs_higher_fee(now_s, reception):
            return await self._send(now_s, state.nonce, await self._fetch_head())
        if reception is _Reception.UNCLEAR:
            return f"waiting for the endpoints: none accepts transaction {newest.hash} ({reason})"
        return f"waiting until a public block includes the hash of block {newest.height}"

    async def _needs_higher_fee(self, now_s: float, reception: _Reception) -> bool:
        """Whether the fee is what keeps the newest transaction out of the blocks, rather than the endpoints."""
        state = self.state
        newest = self.state.sent[-1]
        if reception is _Reception.TOO_CHEAP:
            return True
        since_s = newest.at_s if state.accepted_s is None else state.accepted_s
        if now_s - since_s < self._config.raise_after_s:
            return False
        if reception is _Reception.UNCLEAR:
            market = await read_market(self._config, self._endpoints)
            return newest.most < (market.price if market.base_fee is None else market.base_fee)
        # Endpoints that show no new blocks may be stuck. They get one replacement, not one after the other.
        return len(state.sent) == 1 or await self._endpoints.number("eth_blockNumber") > newest.public_head

    async def _final_number(self) -> int:
        """The number of the last final public block. Raises NoMajority."""
        if self._config.confirmations is None:
            return await self._endpoints.number("eth_getBlockByNumber", "finalized", False, field="number")
        return max(await self._endpoints.number("eth_blockNumber") - self._config.confirmations, 0)

    async def _block(self, number: int) -> _PublicBlock:
        """The public block with this number. Raises NoMajority."""

        def read(block: Any) -> _PublicBlock:
            if hex_int(block["number"]) != number:
                raise KeyError(number)
            ours = next((signed for signed in self.state.sent if signed.hash in block["transactions"]), None)
            return _PublicBlock(number, "0x" + hex_bytes(block["hash"]).hex(), hex_int(block["timestamp"]), ours)

        return await self._endpoints.agreed("eth_getBlockByNumber", hex(number), False, read=read)

    async def _block_by_receipt(self) -> _PublicBlock | None:
        """The block that has a pending transaction, if a receipt leads to it. A receipt may be missing or outdated."""
        for signed in reversed(self.state.sent):
            with suppress(NoMajority):
                number = await self._endpoints.number("eth_getTransactionReceipt", signed.hash, field="blockNumber")
                if (block := await self._block(number)).ours is not None:
                    return block
        return None

    async def _search(self, now_s: float, final: int) -> str:
        """The nonce is used, but no receipt says by which transaction: read the final blocks since signing."""
        state = self.state
        try:
            for number in range(state.searched + 1, min(final, state.searched + SEARCH_BLOCKS_MAX) + 1):
                if (block := await self._block(number)).ours is not None:
                    return await self._confirm_if_final(now_s, block, final)
                state.searched = number
        finally:
            state.save(self._config.state)
        # Ask by number: behind a load balancer, a tag may mean a later block than those that have been read.
        count = partial(self._endpoints.number, "eth_getTransactionCount", self.account, hex(final))
        if state.searched < final or await count() <= state.nonce:
            return f"looking for the transaction, which has no receipt: not in public blocks up to {state.searched}"
        log.error(
            "✗ nonce %d of %s went to a transaction that is not in %s. Unless that file was lost or restored, "
            "somebody else uses the key: use a new key",
            *(state.nonce, self.account, self._config.state),
        )
        state.sent = []
        state.nonce = state.nonce + 1
        state.paid_s = now_s
        state.save(self._config.state)
        return "starting again after the interval, since somebody else used the nonce"

    async def _confirm_if_final(self, now_s: float, block: _PublicBlock, final: int) -> str:
        state = self.state
        signed = cast(SignedPublication, block.ours)
        if block.number > final:
            return (
                f"the hash of block {signed.height} is in public block {block.number}, which is not final yet "
                f"(the last final public block is {final})"
            )
        gas_used = signed.gas  # no proof covers this figure, so it is not worth waiting for a receipt
        with suppress(NoMajority):
            gas_used = await self._endpoints.number("eth_getTransactionReceipt", signed.hash, field="gasUsed")
        state.sent = []
        state.nonce = state.nonce + 1
        state.paid_s = min(max(block.timestamp, signed.at_s), now_s)  # bounded, since the two clocks may differ
        late_s = block.timestamp - state.timestamps.get(signed.hash, block.timestamp)
        if abs(late_s) > LATE_S_MAX:
            state.last = replace(signed, fingerprint="")  # the hash is public, so a loss of its block still matters
            state.save(self._config.state)
            log.warning(
                "⚠ the publication of block %d would never verify, so it gets no file: public block %d is dated "
                "%d hours %s it, and the limit is 48 hours",
                *(signed.height, block.number, abs(late_s) // 3600, "after" if late_s > 0 else "before"),
            )
            if late_s < 0:
                return f"the hash of block {signed.height} came over 48 hours early: correct the validators' clocks"
            return f"the hash of block {signed.height} came over 48 hours late: a newer block will be published"
        state.unproven.append(FinalTransaction(signed.hash, signed.height, block.hash, gas_used))
        state.last = signed
        state.save(self._config.state)
        await self._write_evidence()
        return f"✓ published block {signed.height} in block {block.number} of {self._config.network}"

    # -- evidence ------------------------------------------------------------------------------------------------------

    async def _write_evidence(self) -> None:
        """Write the evidence file of each final publication that has none yet.

        A failure here must not stop publishing. For example, a fork may change the public chain's block format.
        """
        for settled in list(self.state.unproven):
            try:
                publication = await self._publication(settled)
            except BadEvidence as error:
                if settled.hash not in self._warned:
                    self._warned.add(settled.hash)
                    log.warning(
                        "⚠ no evidence of the publication of block %d yet: %s",
                        settled.height,
                        error,
                        exc_info=error.__cause__,
                    )
                continue
            folder = self._config.folder / LOST if settled.hash in self.state.lost else self._config.folder
            make_folder(folder)
            path = folder / f"{settled.height:012}.json"
            write_atomically(path, json.dumps(publication_document(publication)))
            self.state.unproven.remove(settled)
            self.state.save(self._config.state)

    async def _publication(self, settled: FinalTransaction) -> Publication:
        """Build the evidence from the first endpoint that serves a valid block. Raises BadEvidence."""
        last_error = BadEvidence("no endpoint serves the block")
        for url in self._endpoints.urls:
            try:
                return await read_publication(self._endpoints, url, self._config.chain_id, settled)
            except BadEvidence as error:
                last_error = error
        raise last_error


async def read_market(config: PublishConfig, endpoints: Endpoints) -> Market:
    """The public chain's fees, with a tip of at least `tip_min_gwei`. Raises NoMajority."""
    tip_min = int(config.tip_min_gwei * GWEI)
    head = await endpoints.ask_all("eth_getBlockByNumber", "latest", False)
    if sum(isinstance(one, dict) and "baseFeePerGas" not in one for one in head) >= endpoints.majority:
        return Market(None, price=max(await endpoints.number("eth_gasPrice"), tip_min))  # the whole price is a tip
    base_fee = await endpoints.number("eth_getBlockByNumber", "latest", False, field="baseFeePerGas")
    return Market(base_fee, max(await endpoints.number("eth_maxPriorityFeePerGas"), tip_min))


async def read_publication(endpoints: Endpoints, url: str, chain_id: int, settled: FinalTransaction) -> Publication:
    """Fetch the public block from one endpoint, and build the transaction's evidence. Raises BadEvidence."""
    try:
        block = await endpoints.ask_large(url, "eth_getBlockByHash", settled.block_hash, True)
        if not isinstance(block, dict) or block["hash"] != settled.block_hash:
            raise BadEvidence("the endpoint does not serve the block")
        transactions = []
        for index, shown in enumerate(block["transactions"]):
            if (raw := await _raw(endpoints, url, settled.block_hash, index, shown)) is not None:
                transactions.append(raw)
        return make_publication(chain_id, block, transactions, hex_bytes(settled.hash), settled.gas_used)
    except BadEvidence:
        raise
    except (RpcFailure, ValidatorRefusal) as error:
        raise BadEvidence(f"{type(error).__name__}: {error}") from None
    except Exception as error:  # an odd block, or our own bug: the traceback tells. The next endpoint is tried anyway
        raise BadEvidence(f"psephos could not process the block ({type(error).__name__}: {error})") from error


async def _raw(endpoints: Endpoints, url: str, block_hash: str, index: int, shown: dict[str, Any]) -> bytes | None:
    """The signed bytes of a block's transaction; None if the block's transactions root does not include it."""
    try:
        return encode_transaction(shown)
    except BadEvidence:
        # Some transaction types exist on one chain only. We cannot encode them, so ask for the signed bytes.
        method = "eth_getRawTransactionByBlockHashAndIndex"
        try:
            raw = hex_bytes(await endpoints.ask(url, method, block_hash, hex(index)))
        except ValidatorRefusal:
            raw = b""
        if _hash(raw) == shown["hash"]:
            return raw
        if shown["from"] == _ZERO_ADDRESS:  # a Polygon state-sync transaction; the transactions root omits it
            return None
        raise BadEvidence(f"psephos does not know transactions of type {kind_of(shown):#x}") from None


def _hash(raw: bytes) -> str:
    return "0x" + keccak256(raw).hex()


def _coins(amount: int) -> str:
    return f"{amount / 10**18:.6f}"
