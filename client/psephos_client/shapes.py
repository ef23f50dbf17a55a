"""Tells a gateway's response from other JSON, such as a proxy's `200 {"message": "ok"}`.

If the client took such a response for a success, it would report a vote as accepted that no gateway has seen. So each
request names a *shape*: one of the functions below, which returns whether the JSON looks like the expected response. A
shape checks only the fields that the client reads, and a field that is typical of that response.
"""

from collections.abc import Callable
from typing import Any

Shape = Callable[[Any], bool]

# The client reads these fields in any response that has them, so their types are always checked.
_TYPES = {"code": str, "standing": dict, "tracker": str | None}


def _has(document: Any, *names: str) -> bool:
    return (
        isinstance(document, dict)
        and all(name in document for name in names)
        and all(isinstance(document[name], type_) for name, type_ in _TYPES.items() if name in document)
    )


def _says(document: Any, statuses: tuple[str, ...], *names: str) -> bool:
    return _has(document, "status", *names) and document["status"] in statuses


def problem(status: int, document: Any) -> bool:
    """An error of any route. A gateway repeats the HTTP status in it."""
    return _has(document, "code", "detail") and document.get("status") == status


def anything(document: Any) -> bool:
    """The response of a route that the client does not know."""
    return _has(document)


def readiness(document: Any) -> bool:
    """The response of `/ready`."""
    return _has(document, "ready", "level")


def taken(document: Any) -> bool:
    """The response to a vote, or to the creation or a change of an election."""
    return _says(document, ("confirmed", "pending"), "election_id")


def batch(count: int, document: Any) -> bool:
    """The response to a batch of `count` votes."""
    if not (_has(document, "results") and _has(document.get("summary")) and isinstance(document["results"], list)):
        return False
    return len(document["results"]) == count and all(
        _says(one, ("confirmed", "pending", "repeated"), "election_id")
        or _says(one, ("rejected", "not_taken"), "code", "reason")
        for one in document["results"]
    )


def vote_status(document: Any) -> bool:
    """The status of a ballot."""
    return taken(document) or _says(document, ("unknown",), "election_id") or _says(document, ("rejected",), "reason")


def receipt(document: Any) -> bool:
    """A receipt, or the news that its record is pending."""
    return _has(document, "format", "record") or _says(document, ("pending",))


def election(document: Any) -> bool:
    """An election, or its results."""
    return _has(document, "election_id")


def recount(document: Any) -> bool:
    """The state of a recount.

    The client appends `progress_url` to the gateway's URL, so it must be a path. Text like "@host/x" would lead the
    next request, with the API key, to another host.
    """
    if not _says(document, ("running", "complete", "failed"), "progress_url"):
        return False
    path = document["progress_url"]
    return isinstance(path, str) and path.startswith("/") and path.isprintable()


def validators(document: Any) -> bool:
    """The validators' health."""
    return _has(document, "validators") and isinstance(document["validators"], list)


def anchor_taken(document: Any) -> bool:
    """The response to an anchor."""
    return _says(document, ("pending", "processing", "completed", "failed"), "merkle_root")


def anchor(document: Any) -> bool:
    """A batch's anchor."""
    return anchor_taken(document) and _has(document, "product_count", "algorithm")


def verification(document: Any) -> bool:
    """The check of an anchor."""
    return _has(document, "batch_id", "valid")


def anchor_retried(document: Any) -> bool:
    """The response to the retry of an anchor."""
    return _has(document, "anchor_id", "job_id")


def tree(document: Any) -> bool:
    """A Merkle tree."""
    return _has(document, "merkle_root", "leaf_hashes")


def proof_verdict(document: Any) -> bool:
    """The check of a Merkle proof."""
    return _has(document, "valid", "computed_root")
