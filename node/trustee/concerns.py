"""Says what keeps a trustee from counting: in its log, under `conditions` in /ready, and in `trustee status`."""

from serving.monitoring.conditions import Code, Condition

NO_SECRETS = Condition(
    Code.SHARE_MISSING,
    "this node is voted in as a trustee, but takes no part: its node.toml lacks the line "
    '`secrets = "trustee.json"` under [trustee]. Add that line, or remove the # before it, and restart the node',
)
HELD_BY_FORK = Condition(
    Code.FORK,
    "the trustee decrypts nothing while its node has an open fork, because counts on both sides could reveal a ballot. "
    "It goes on after `psephos rewind`. First bring all nodes to one chain, and find out whether a trustee has "
    "decrypted on the other (docs/guides/forks.md#at-a-node)",
)


def describe_missing(key: int) -> Condition:
    """Explain that the trustee has no share, or a wrong one, of the key of the ceremony with this number."""
    message = (
        f"the trustee lacks its share of key {key}, so it cannot help to count that key's secret elections. Stop the "
        "node, restore its newest trustee.json (`secrets` under [trustee] in node.toml), and start it. Without a "
        "backup, `psephos trustees renew` makes a key for later elections"
    )
    return Condition(Code.SHARE_MISSING, message, f"of key {key}")


def describe_refusal(election: int) -> Condition:
    """Explain that the trustee has decrypted something else for the election with this id."""
    message = (
        f"the trustee refuses to decrypt election {election}: it has decrypted another sum or list for it, in blocks "
        "that this chain does not have, and the difference could reveal a ballot. The election is never counted, and "
        "must be held again under a new id"
    )
    return Condition(Code.DECRYPTION_REFUSED, message, f"in election {election}")
