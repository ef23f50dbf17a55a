"""Checks the signature of an anchor's callback."""

import hmac
import json
import re
import time
from collections.abc import Iterable
from typing import Any, Protocol

from psephos_client.errors import InvalidCallback

# A gateway signs each attempt anew, so an old signature means a replay. The limit must allow for clocks that differ;
# its exact value is a guess.
AGE_S_MAX = 300
_SECRET_BYTES = 32
_SECRET_TEXT = re.compile(r"(?:0[xX])?([0-9a-fA-F]{64})")
_SIGNATURE = re.compile(r"t=([0-9]{1,12}),v1=([0-9a-f]{64})")


class Headers(Protocol):
    """A request's headers, as any web framework has them."""

    def items(self) -> Iterable[tuple[str, str]]: ...


def verify_callback(secret: str | bytes, headers: Headers, body: bytes) -> dict[str, Any]:
    """Check a callback's HMAC-SHA-256 (RFC 2104), and return its JSON: `event`, `batch_id`, `merkle_root` and more.

    Args:
        secret: the content of the gateways' file `callback.secret`, with or without its `0x`; or the 32 bytes.
        headers: the request's headers, with names in any case.
        body: the request's bytes as they have arrived. JSON that was parsed and written again has other bytes.

    Raises InvalidCallback if it is forged, or was signed over five minutes ago. Raises ValueError for a bad secret,
    and TypeError if `body` is not bytes.
    """
    if not isinstance(body, (bytes, bytearray)):
        raise TypeError(
            f"body: {type(body).__name__}, expected the request's bytes as they have arrived, such as "
            "`await request.body()` or `request.get_data()`"
        )
    key = _key_of(secret)
    header = next((value for name, value in headers.items() if name.lower() == "psephos-signature"), "")
    if (found := _SIGNATURE.fullmatch(header)) is None:
        raise InvalidCallback("The callback has no header `Psephos-Signature: t=SECONDS,v1=HEX`.")
    signed_at, signature = found.groups()
    if not hmac.compare_digest(hmac.digest(key, signed_at.encode() + b"." + body, "sha256").hex(), signature):
        raise InvalidCallback("The callback's signature does not fit its body and this secret.")
    if (age_s := abs(time.time() - int(signed_at))) > AGE_S_MAX:
        raise InvalidCallback(f"The callback's time is {age_s:.0f} s from this clock, expected at most {AGE_S_MAX} s.")
    event: dict[str, Any] = json.loads(body)
    return event


def _key_of(secret: str | bytes) -> bytes:
    if isinstance(secret, bytes) and len(secret) == _SECRET_BYTES:
        return secret
    text = secret.decode("latin-1") if isinstance(secret, bytes) else secret
    if (found := _SECRET_TEXT.fullmatch(text.strip())) is None:
        raise ValueError(f"secret: {len(text)} characters, expected 0x and 64 hex digits, as in `callback.secret`")
    return bytes.fromhex(found[1])
