"""Every attack by its name, with a short description."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from types import MappingProxyType

from cluster.chaos.attacks import bodies, connections, contracts, followers, peers, questions, transactions
from cluster.chaos.attacks.target import AttackTarget
from cluster.network import ClusterError

ALL = "all"  # run each attack alone, then all together
TOGETHER = "together"  # run all attacks together, and none alone
OBSERVER = "observer"


@dataclass(frozen=True, slots=True)
class Attack:
    """One way to attack a network; `run` attacks until it is cancelled."""

    description: str
    run: Callable[[AttackTarget], Awaitable[None]]


ATTACKS: Mapping[str, Attack] = MappingProxyType(
    {
        "nonces": Attack("transfers with a future nonce from new accounts", transactions.send_future_nonces),
        "accounts": Attack("valid transfers from new accounts", transactions.send_from_new_accounts),
        "calldata": Attack("transactions of the largest size", transactions.send_large_calldata),
        "gas": Attack("transfers that ask for 10^9 gas", transactions.send_greedy_gas),
        "signatures": Attack("transactions with wrong signatures", transactions.send_bad_signatures),
        "logs": Attack("eth_getLogs over the whole chain", questions.ask_for_all_logs),
        "calls": Attack("eth_call of whole batches of ballots", questions.ask_for_large_calls),
        "proofs": Attack("eth_getProof of 1,024 slots; requests for 1,000-leaf Merkle trees", questions.ask_for_proofs),
        "batches": Attack("full batches of the most expensive calls", questions.ask_in_batches),
        "contracts": Attack("new contracts whose code never ends", contracts.send_endless_contracts),
        "code": Attack("eth_call of code that never ends", contracts.call_endless_contracts),
        "subscriptions": Attack("subscriptions that are never read", followers.leave_subscriptions_unread),
        "filters": Attack("filters that are never polled", followers.leave_filters_unpolled),
        "requests": Attack("unfinished requests to all HTTP ports (slowloris)", connections.send_half_requests),
        "sockets": Attack("thousands of idle connections", connections.open_sockets),
        "handshakes": Attack("TLS handshakes that stall", connections.stall_handshakes),
        "bodies": Attack("junk bodies to the gateway", bodies.send_junk_bodies),
        OBSERVER: Attack("an allowlisted observer that floods its peers", peers.flood_as_observer),
    }
)


def parse_attacks(text: str) -> tuple[str, ...]:
    """Parse a list of attack names, such as `logs,gas`. Raises ClusterError for an unknown name.

    The values ALL and TOGETHER both select every attack.
    """
    names = tuple(dict.fromkeys(part.strip() for part in text.split(",") if part.strip()))
    if names in ((ALL,), (TOGETHER,)):
        return tuple(ATTACKS)
    if not names or not set(names) <= set(ATTACKS):
        raise ClusterError(
            f"--attack {text}: expected {ALL}, {TOGETHER}, or a comma-separated list of {', '.join(ATTACKS)}"
        )
    return names
