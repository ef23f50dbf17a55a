"""Every attack by its name. docs/guides/attacks.md describes them."""

from collections.abc import Awaitable, Callable, Mapping
from types import MappingProxyType

from chain.errors import CommandError
from laboratory.chaos.attacks import ballots, bodies, connections, contracts, followers, peers, questions, transactions
from laboratory.chaos.attacks.target import AttackTarget

ALL = "all"  # run each attack alone, then all together
TOGETHER = "together"  # run all attacks together, and none alone
RETRIES = "retries"  # see `retries.py`
OBSERVER = "observer"
BALLOTS = "ballots"

# Each function attacks until it is cancelled.
ATTACKS: Mapping[str, Callable[[AttackTarget], Awaitable[None]]] = MappingProxyType(
    {
        "nonces": transactions.send_future_nonces,
        "accounts": transactions.send_from_new_accounts,
        "calldata": transactions.send_large_calldata,
        "gas": transactions.send_greedy_gas,
        "signatures": transactions.send_bad_signatures,
        BALLOTS: ballots.send_small_secret_batches,
        "logs": questions.ask_for_all_logs,
        "calls": questions.ask_for_large_calls,
        "proofs": questions.ask_for_proofs,
        "batches": questions.ask_in_batches,
        "contracts": contracts.send_endless_contracts,
        "code": contracts.call_endless_contracts,
        "subscriptions": followers.leave_subscriptions_unread,
        "filters": followers.leave_filters_unpolled,
        "requests": connections.send_half_requests,
        "sockets": connections.open_sockets,
        "handshakes": connections.stall_handshakes,
        "bodies": bodies.send_junk_bodies,
        "compression": bodies.send_compressed_bodies,
        "values": bodies.send_many_values,
        "pieces": bodies.send_tiny_pieces,
        OBSERVER: peers.flood_as_observer,
    }
)


def parse_attacks(text: str) -> tuple[str, ...]:
    """Parse a list of attack names, such as `logs,gas`. Raises CommandError for an unknown name.

    The values ALL and TOGETHER both select every attack but RETRIES, which only runs alone.
    """
    names = tuple(dict.fromkeys(part.strip() for part in text.split(",") if part.strip()))
    if names in ((ALL,), (TOGETHER,)):
        return tuple(ATTACKS)
    if names == (RETRIES,):
        return names
    if not names or not set(names) <= set(ATTACKS):
        raise CommandError(
            f"--attack {text}: expected {ALL}, {TOGETHER}, {RETRIES}, or a comma-separated list of {', '.join(ATTACKS)}"
        )
    return names
