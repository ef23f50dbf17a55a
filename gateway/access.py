"""Access control: API keys with scopes and organisers, stored as hashes, and rate limits for clients and voters."""

import hashlib
import hmac
import logging
import secrets
from collections.abc import Sequence
from contextvars import ContextVar
from typing import TYPE_CHECKING, Literal

from gateway.config import ApiKeyConfig, RatesConfig
from gateway.messages.problems import Forbidden, RateLimited, Unauthenticated, Unavailable
from serving.admission.rate_limit import RateLimiter

if TYPE_CHECKING:  # commands that only make a key must not load the light client
    from light.reading.definitions import ProvenElection

log = logging.getLogger(__name__)

# The scope that a call requires. The scopes `open` (monitoring) and `code` (voters with a code) need no API key.
Need = Literal["vote", "organise", "manage", "anchor", "read", "admin", "code", "open"]
_EITHER = {"manage": ("organise", "vote"), "read": ("read", "organise")}  # the needs that several scopes meet
# The routes that the voter's page needs to cast a ballot.
_VOTERS_PATHS = (
    "/api/elections/{election_id}",
    "/api/trustees",
    "/api/elections/{election_id}/voters/{credential}",
    "/api/elections/{election_id}/ballot",
)

KEY_PREFIX = "psk_"
CALLER: ContextVar[str] = ContextVar("caller", default="")  # the caller: its API key's name, or its address


def new_api_key() -> tuple[str, str]:
    """A new API key, which is shown only once, and its SHA-256 for the configuration."""
    key = KEY_PREFIX + secrets.token_urlsafe(32)
    return key, hash_api_key(key)


def hash_api_key(key: str) -> str:
    """SHA-256 in hex. A key has 256 random bits, so no slow hash is needed."""
    return hashlib.sha256(key.encode(errors="replace")).hexdigest()


def charge(limiter: RateLimiter, key: object, detail: str, price: float = 1, *, is_voter: bool = False) -> None:
    """Take `price` tokens from the bucket of `key`. If there are too few, raise RateLimited with this `detail`.

    A voter may overdraw the bucket, since viewers at the same address may keep it empty.
    """
    if wait_s := limiter.take(key, price, may_overdraw=is_voter):
        raise RateLimited("too-many-requests", detail, retry_after_s=round(wait_s, 3))


def scopes_for(need: Need) -> tuple[str, ...]:
    """The scopes, besides `admin`, of which a key must have one."""
    return _EITHER.get(need, (need,))


def permits(key: ApiKeyConfig, need: Need) -> bool:
    """Whether a key's scopes meet a need."""
    return need in key.scopes or "admin" in key.scopes or any(scope in key.scopes for scope in scopes_for(need))


def acts_for_all(key: ApiKeyConfig | None) -> bool:
    """Whether a caller may name voters and transaction ids in every election. `key` is None if it needs none."""
    return key is None or key.organisers is None or "*" in key.organisers or "admin" in key.scopes


def acts_for(key: ApiKeyConfig | None, organiser: str | None) -> bool:
    """Whether a caller may name voters and transaction ids in an election with this organiser, or with none."""
    return key is None or organiser in (None, key.name) or organiser in (key.organisers or ()) or acts_for_all(key)


def warn_of_keys_without_list(keys: Sequence[ApiKeyConfig]) -> None:
    """Log the names of keys that reach another name's voters only because they lack the setting `organisers`."""
    creators = {key.name for key in keys if permits(key, "manage")}
    unlisted = [key for key in keys if key.organisers is None and not permits(key, "admin")]
    names = {key.name for key in unlisted if (permits(key, "vote") or permits(key, "read")) and creators - {key.name}}
    if names:
        log.warning(
            "these API keys have no list `organisers`, so they can look up or cast the votes of every organiser: %s. "
            "Add the lists once all gateways run release 2.2: see docs/guides/api-keys.md#narrowing-older-keys",
            ", ".join(map(repr, sorted(names))),
        )


class Gatekeeper:
    """Decides which callers may make a call, and how often."""

    def __init__(self, keys: Sequence[ApiKeyConfig], rates: RatesConfig) -> None:
        self._keys = [(bytes.fromhex(key.sha256), key) for key in keys]
        self._clients = RateLimiter(rates.client_per_s, rates.client_burst)
        self._voters = RateLimiter(rates.voter_per_minute / 60, rates.voter_burst)
        self._logged_refusals = RateLimiter(1 / 60, 1)  # a line a minute for each key's name
        self.requires_keys = bool(keys)
        self.has_rate_limits = rates.client_per_s > 0 or rates.voter_per_minute > 0
        self.can_refuse = self.requires_keys or rates.client_per_s > 0  # whether `admit` can refuse a request

    def admit(self, presented: str | None, address: str, need: Need, *, public: bool = False, path: str = "") -> None:
        """Check a request's API key, the key's scope and the client's rate.

        A `public` call needs no key, and so no scope. A key that is sent with it must still be one of ours. `path` is
        the call's route.
        Raises Unauthenticated, Forbidden or RateLimited.
        """
        if need == "open":
            return
        client = address
        if self._keys and need != "code" and not (public and presented is None):
            key = self.find(presented)
            if key is None:
                raise Unauthenticated("no-api-key", "Send an API key: `Authorization: Bearer KEY`, or `X-API-Key`.")
            if not public and not permits(key, need):
                scopes = " or ".join(map(repr, scopes_for(need)))
                raise Forbidden("scope-missing", f"This API key lacks the scope {scopes}.")
            client = key.name
        CALLER.set(client)
        detail = "This client has sent too many requests (setting `rates.client_per_s`)."
        charge(self._clients, client, detail, is_voter=client == address and path in _VOTERS_PATHS)

    def permits(self, presented: str | None, need: Need) -> bool:
        """Whether this API key has a scope, or the gateway asks for no keys. Charges no rate limit."""
        return not self._keys or ((key := self.find(presented)) is not None and permits(key, need))

    def admit_to_election(self, key: ApiKeyConfig | None, election: "ProvenElection | None") -> None:
        """Check that a caller may name a voter or a transaction id in an election. Raises Forbidden or Unavailable.

        `election` is None if it has not been read from the chain. A creation in this gateway's journal cannot stand in
        for it: in an outage, any key can journal a twin of another's election, with itself as the organiser.
        """
        if key is None or acts_for_all(key):
            return
        if election is None:
            detail = (
                "This gateway has not read the election from the chain yet, so it cannot tell whether this API key "
                "acts for its organiser. Try again, or another gateway."
            )
            raise Unavailable("no-validator", detail)
        organiser = election.definition.organiser
        if acts_for(key, organiser):
            return
        if not self._logged_refusals.take(key.name):
            log.warning("refused the API key %r: its list `organisers` lacks %r", key.name, organiser)
        detail = (
            f"This election belongs to {organiser!r}, and this API key does not act for that name. The operator can "
            "add the name to the key's `organisers` in gateway.toml, or make a key with `psephos api-key --for`."
        )
        raise Forbidden("not-organiser", detail)

    def admit_voter(self, nullifier: bytes, signature: bytes = b"") -> None:
        """Apply the rate limit to a voter, who is identified only by a nullifier. Raises RateLimited.

        Anybody can copy a signed ballot. So its voter pays for it once, and its copies have a limit of their own.
        """
        if not self.has_rate_limits:
            return
        if not signature or nullifier + signature not in self._voters:
            charge(self._voters, nullifier, "This voter has sent too many votes (setting `rates.voter_per_minute`).")
        if signature:
            charge(
                self._voters,
                nullifier + signature,
                "This ballot was sent too often (setting `rates.voter_per_minute`).",
            )

    def find(self, presented: str | None) -> ApiKeyConfig | None:
        """The settings of an API key; None if it is none of ours."""
        if presented is None:
            return None
        digest = hashlib.sha256(presented.encode(errors="replace")).digest()
        found = None
        for known, key in self._keys:  # compares with every key, so that the time taken reveals nothing
            if hmac.compare_digest(known, digest):
                found = key
        return found
