"""Tracks problems that a node's operator should know about. Each is logged when it begins and when it ends.

GET /ready shows the current problems.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from chain.finality import quorum, tolerance
from node.consensus.events import EngineStatus
from node.consensus.link_quality import Link
from node.consensus.resumption import ROUNDS_NEAR
from node.storage.recovery_checks import MANUAL
from serving.monitoring.conditions import Code, Condition
from serving.monitoring.warnings import disk_figure, link_figures
from serving.text.shell import shell_word

OVERDUE_MS = 15_000  # a block that has been due for so long is a concern: one dead validator costs far less


def list_warnings(clock_error_s: int, own: bytes, twins: Sequence[bytes], head_ahead_s: int = 0) -> list[Condition]:
    """The conditions for a wrong clock, and for keys that are used twice.

    Args:
        clock_error_s: seconds by which this machine's clock is ahead of most validators' (negative: behind).
        own: this node's address.
        twins: the addresses of keys that are in use by two processes at once.
        head_ahead_s: seconds by which the head's timestamp is in the future; 0 if that is within the tolerance. This
            shows a slow clock even if no majority of validators is in reach.
    """
    warnings = []
    if clock_error_s:
        side = "ahead of" if clock_error_s > 0 else "behind"
        message = f"this machine's clock is about {abs(clock_error_s)} s {side} those of most validators: correct it"
        warnings.append(Condition(Code.CLOCK_WRONG, message))
    elif head_ahead_s:
        message = (
            f"this machine's clock is about {head_ahead_s} s behind the newest block's timestamp: "
            "correct it, unless it is the other validators' clocks that are or were ahead"
        )
        warnings.append(Condition(Code.CLOCK_WRONG, message))
    for address in twins:
        whose = "this node's key" if address == own else f"the key of 0x{address.hex()}"
        message = f"two processes use {whose}, which can fork the chain: stop one of them"
        warnings.append(Condition(Code.KEY_USED_TWICE, message, f"0x{address.hex()}"))
    return warnings


def list_slow_links(links: Mapping[bytes, Link]) -> list[Condition]:
    """Name the slow ones among the links to these peers, with their figures."""
    warnings = []
    for peer, link in links.items():
        if figures := link_figures(link.saturated_bytes_per_s, link.round_trip_ms / 1000):
            message = f"the link to 0x{peer.hex()} is slow, so blocks take longer: {figures}"
            warnings.append(Condition(Code.SLOW_LINK, message, f"to 0x{peer.hex()}"))
    return warnings


def describe_slow_disk(sync_s: float) -> str:
    """Name a disk on which a write has taken `sync_s` seconds."""
    return f"this machine's disk is slow, so blocks take longer: {disk_figure(sync_s)}"


def describe_unreached(validators: Sequence[bytes], bootnodes: Mapping[str, bool]) -> str:
    """Name the `validators` that this node is not connected to. `bootnodes` says whether each URL responds."""
    names = [f"0x{validator.hex()}" for validator in validators]
    names += [f"the bootnode {url}" for url, is_up in bootnodes.items() if not is_up]
    advice = "if they run, check the firewalls and `advertise` on both sides"
    if not any(bootnodes.values()):
        advice += ", and list a running bootnode in `bootnodes`"
    return f"this node cannot reach {', '.join(names)} ({advice})"


def _absent(status: EngineStatus, own: bytes) -> list[bytes]:
    """The other validators whose heads this node does not know."""
    return [validator for validator in status.validators if validator != own and validator not in status.heads]


def describe_guards(status: EngineStatus, own: bytes, folder: Path) -> str:
    """Explain that sign guards keep the chain from advancing (`status.blocking`), and what to do about it.

    `own` is this node's address, and `folder` its folder.
    """
    count = len(status.validators)
    names = ", ".join("this validator" if validator == own else f"0x{validator.hex()}" for validator in status.blocking)
    problem = f"too few validators can sign (a quorum is {quorum(count)} of {count}): sign guards hold back {names}"
    absent = ", ".join(f"0x{validator.hex()}" for validator in _absent(status, own))
    if status.guard_height > status.height:
        advice = (
            f"This validator has signed at height {status.guard_height}, but no peer has a block above "
            f"{status.height - 1}. If a copy of chain/ has the later blocks, restore that one"
        )
    elif status.is_resuming and status.guard_floor >= status.height:
        advice = f"This validator was resumed above height {status.guard_floor}, but no peer has that block"
    elif status.claims:
        advice = (
            f"This validator was resumed, and is held up by {', '.join(f'0x{peer.hex()}' for peer in status.claims)}"
        )
    elif status.is_resuming and absent:
        advice = (
            f"This validator was resumed, and waits for {absent}, which may have newer blocks. If that is gone for "
            f"good, stop this validator, and run {_resume_above(status, own, folder)}"
        )
    else:
        stop = f"Leave the validators running, and connect {absent} first. Only if that is impossible, stop"
        advice = (
            f"{stop if absent else 'Stop'} all validators, run "
            f"`psephos guard resume {shell_word(folder if own in status.blocking else 'FOLDER')} --yes` on each one "
            "that lost its guard, and start them all again"
        )
    return (
        f"{problem}. {advice} (docs/guides/restore-network.md). If no copy has the newest blocks, as "
        f"after restoring an older backup everywhere, see {MANUAL}"
    )


def describe_claims(status: EngineStatus, own: bytes, folder: Path) -> str:
    """Name the peers whose word alone holds back the resumed guard in `folder` (`status.claims`), and the way on."""
    claims = " and ".join(
        f"0x{peer.hex()} claims {f'round {round_}' if height == status.height else f'block {height - 1}'}"
        for peer, (height, round_) in sorted(status.claims.items())
    )
    return (
        f"the resumed sign guard waits, because {claims}, which too few validators confirm. If that lasts, read "
        f"docs/guides/restore-network.md#when-one-validator-holds-up-a-restore. "
        "To go on without that peer, stop this validator, "
        f"and run {_resume_above(status, own, folder)}"
    )


def describe_overdue(status: EngineStatus, own: bytes, folder: Path, now_ms: int) -> str:
    """Say for whom the validator `own` waits, if the next block is long overdue at the monotonic `now_ms`. Else ""."""
    if status.overdue_ms(now_ms) < OVERDUE_MS or own not in status.validators:
        return ""
    names = []
    advice = "Look at their logs, and at the links to them"
    for validator in status.waiting_for:
        round_ = status.rounds.get(validator, status.round)
        where = "" if round_ == status.round else f" (last heard in round {round_})"
        names.append("this validator" if validator == own else f"0x{validator.hex()}{where}")
    if status.is_guard_recovering and not _knows_head(status, own):
        advice = "This validator's sign guard lets it sign only once it has heard from the others, and has caught up"
    elif status.is_guard_recovering:
        advice = (
            "This validator's sign guard lets it sign nothing. If the others cannot go on without it, see "
            f"`psephos guard resume {shell_word(folder)} --above {status.height - 1}`"
        )
    elif any(abs(round_ - status.round) > ROUNDS_NEAR for round_ in status.rounds.values()):
        advice += ". If one of the rounds is far above the others, see "
        advice += "docs/guides/restore-network.md#a-guard-that-holds-a-far-round"
    return (
        f"the block at height {status.height} is overdue by {status.overdue_ms(now_ms) // 1000} s: "
        f"round {status.round} waits for {', '.join(names) or 'this validator to check and store it'}. {advice}"
    )


def _knows_head(status: EngineStatus, own: bytes) -> bool:
    """Whether all validators have reported their heads, and no more are ahead of this node than may lie."""
    ahead_count = sum(status.heads.get(validator, 0) >= status.height for validator in status.validators)
    return not _absent(status, own) and ahead_count <= tolerance(len(status.validators))


def _resume_above(status: EngineStatus, own: bytes, folder: Path) -> str:
    command = f"psephos guard resume {shell_word(folder)} --above"
    if _knows_head(status, own):
        return f"`{command} {status.height - 1} --yes`"
    return f"`{command} HEIGHT --yes`, where HEIGHT is the highest head of all validators and gateways"


def describe_doubters(peers: Sequence[bytes]) -> str:
    """Name the peers that show a statement of this validator which its sign guard lacks, and are not believed."""
    names = ", ".join(f"0x{peer.hex()}" for peer in peers)
    return (
        f"a statement that this validator signed, and that its sign guard lacks, was sent back by {names}. It may stem "
        "from before a restore or a recovery, so this validator goes on signing. If its guard was restored from a "
        "copy, stop it and move the guard away. Otherwise, examine those peers"
    )


def fork_advice(folder: Path) -> str:
    """Say what to do about a fork that the node in `folder` has seen."""
    return (
        "This node keeps its chain, and its trustee decrypts nothing. If a quorum has the other block, stop the node, "
        f"save this chain with `psephos export --data-dir {shell_word(folder)} --out lost.jsonl`, move chain/ and the "
        "guard away, and start it. Once all nodes have one chain, find out whether a trustee has decrypted on the "
        f"other. Only then stop this node, and acknowledge the fork with `psephos rewind {shell_word(folder)} --yes`"
    )


def describe_side(apart_count: int, count: int) -> str:
    """Say where a node stands in a fork, if `apart_count` of the `count` validators tell of another chain."""
    side = ", so this node is on the losing side" if count - apart_count < quorum(count) else ""
    return f"{apart_count} of {count} validators are connected with another chain{side}"


def describe_failed_round(step: str, round_: int, proposer: bytes) -> str:
    """Explain why round `round_` produced no block. `step` is the last step that the round reached."""
    who = f"0x{proposer.hex()}"
    if step == "waiting":
        return f"{who} proposed no block in round {round_}"
    if step == "proposed":
        return f"the block that {who} proposed in round {round_} did not get a quorum of PREPAREs"
    return f"the block that {who} proposed in round {round_} did not get a quorum of COMMITs"


def describe_not_admitted(address: bytes, rejecting_count: int, validators_count: int) -> str:
    """Tell the operator of the observer `address` that validators close its connections, and what to do."""
    return (
        f"this node is not admitted by {rejecting_count} of {validators_count} validators, which answer but close its "
        f'connections: add "0x{address.hex()}" to `observers` under [p2p] in their node.toml, and restart them'
    )
