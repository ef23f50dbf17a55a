"""Chooses the fees of a transaction, without I/O. Amounts are in wei per unit of gas."""

from dataclasses import dataclass

GWEI = 10**9


@dataclass(frozen=True, slots=True)
class Offer:
    """The fees to offer. `max_fee` is the maximum price, tip included. `tip` is None on chains without EIP-1559."""

    max_fee: int
    tip: int | None

    def raised(self) -> "Offer":
        """The lowest offer that lets a new transaction replace the earlier one: both amounts are an eighth higher."""
        return Offer(_raised(self.max_fee), None if self.tip is None else _raised(self.tip))


@dataclass(frozen=True, slots=True)
class Market:
    """The current fees of a chain. Without EIP-1559, `base_fee` is None, and `price` is used."""

    base_fee: int | None
    tip: int = 0
    price: int = 0

    @property
    def total(self) -> int:
        """What a unit of gas costs now, tip included."""
        return self.price if self.base_fee is None else self.base_fee + self.tip


def choose_offer(market: Market, cap: int, before: Offer | None = None) -> Offer | None:
    """Choose the fees. Returns None if they would exceed `cap`.

    The caller can safely wait for lower fees, because a later publication also covers earlier blocks.
    `before` is the last offer for the same nonce, which the new offer has to replace.
    """
    if market.base_fee is None:
        wanted = Offer(market.price, None)
    else:
        # Each full block raises the base fee by an eighth, so twice the base fee is enough for six full blocks.
        wanted = Offer(max(min(market.base_fee + market.total, cap), market.total), market.tip)
    if before is not None:
        least = before.raised()
        tip = None if wanted.tip is None else max(wanted.tip, least.tip or 0)
        wanted = Offer(max(wanted.max_fee, least.max_fee, tip or 0), tip)
    return wanted if wanted.max_fee <= cap else None


def _raised(amount: int) -> int:
    return amount + max(1, -(-amount // 8))
