"""Authenticates requests to the operators' RPC port. As in geth, each needs a recent JWT, signed with HS256.

Source: the execution API's engine/authentication.md; the error messages are geth's.
"""

import math

import jwt

from chain.errors import short_repr

SCHEME = "Bearer "
AGE_MAX_S = 60  # maximum difference between a token's `iat` and the current time, in either direction


class BadToken(Exception):
    """A request has no valid token; the message says what is wrong with it."""


def check_token(header: str | None, secret: bytes, *, now_s: float) -> None:
    """Check the value of an Authorization header; `now_s` is Unix time. Raises BadToken."""
    if header is None or not header.startswith(SCHEME):
        raise BadToken("missing token")
    if not header.isascii():  # PyJWT raises no error of its own for a byte that is not UTF-8
        raise BadToken("invalid token: expected only ASCII characters")
    try:
        claims = jwt.decode(
            header.removeprefix(SCHEME).strip(),
            jwt.Key.from_secret(secret),  # not `Key.load`, which refuses random bytes that happen to look like a key
            algorithms=["HS256"],
            # We check `iat` and `exp` below, because PyJWT rejects an `iat` even one second in the future.
            options={"verify_iat": False, "verify_exp": False, "verify_nbf": False, "verify_aud": False},
        )
    except jwt.PyJWTError as error:
        raise BadToken(f"invalid token: {short_repr(str(error))}") from None  # PyJWT may quote the token
    issued = _parse_time(claims.get("iat"))
    expires = _parse_time(claims.get("exp"))
    if issued is None:
        raise BadToken("missing issued-at")
    if now_s - issued > AGE_MAX_S:
        raise BadToken(f"stale token: 'iat' is {round(now_s - issued):.10g} s old, but the limit is {AGE_MAX_S} s")
    if issued - now_s > AGE_MAX_S:
        raise BadToken(f"future token: 'iat' is {round(issued - now_s):.10g} s ahead, but the limit is {AGE_MAX_S} s")
    if claims.get("exp") is not None and (expires is None or expires < now_s):  # Foundry writes null for "never"
        raise BadToken("token is expired")


def _parse_time(claim: object) -> float | None:
    """Parse a claim as Unix time; None if it is invalid. NaN is rejected, since it would pass the age checks."""
    if isinstance(claim, bool) or not isinstance(claim, (int, float)):
        return None
    try:
        return float(claim) if math.isfinite(claim) else None
    except OverflowError:  # the integer is too large for a float
        return None
