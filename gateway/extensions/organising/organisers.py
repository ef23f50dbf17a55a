"""Says whose an election is: it belongs to the name of the API key that created it, at every gateway.

A `caller` is None where there are no API keys. It may then do everything.
"""

from chain.rules import Rules
from gateway.access import Need, permits
from gateway.config import ApiKeyConfig
from gateway.messages.problems import Forbidden


def organiser_for(caller: ApiKeyConfig | None, rules: Rules) -> str | None:
    """The organiser of a new election. Raises Forbidden if the caller could never change what it would create."""
    if caller is None:
        return None
    if "organiser" in rules.definition_fields:
        return caller.name
    if permits(caller, "vote"):
        return None
    raise Forbidden(
        "scope-missing",
        f"The scope 'organise' needs version 2 of the rules, and this network has version {rules.version}. Its "
        "validators can vote for the newer one: see `psephos rules --help`. Until then, use a key with 'admin'.",
    )


def is_anothers(caller: ApiKeyConfig | None, organiser: str | None) -> bool:
    """Whether an election has an organiser for whom the caller may not act."""
    return caller is not None and organiser not in (None, caller.name) and not permits(caller, "admin")


def require_organiser(caller: ApiKeyConfig | None, organiser: str | None, otherwise: Need) -> None:
    """Raise Forbidden unless the caller may change an election. Without an organiser, that needs `otherwise`."""
    if is_anothers(caller, organiser):
        detail = f"This election belongs to {organiser!r}. Use an API key of that name, or one with the scope 'admin'."
        raise Forbidden("not-organiser", detail)
    if caller is not None and organiser is None and not permits(caller, otherwise):
        raise Forbidden("scope-missing", f"This election has no organiser, so this call needs the scope '{otherwise}'.")
