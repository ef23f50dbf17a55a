"""A cache for signer recovery. It saves work because certificates repeat the signatures of COMMIT messages."""

from collections import OrderedDict

from chain.signing import recover

RECOVERED_MAX = 16_384  # maximum number of cached signatures


class SignerCache:
    """Recovers signers from signatures, and caches the most recent results."""

    def __init__(self) -> None:
        self._known: OrderedDict[tuple[bytes, bytes], bytes] = OrderedDict()

    def __call__(self, digest: bytes, signature: bytes) -> bytes:
        """The signer's address. Raises InvalidSignature."""
        address = self._known.get((digest, signature))
        if address is None:
            address = recover(digest, signature)
            self.note(digest, signature, address)
        return address

    def note(self, digest: bytes, signature: bytes, address: bytes) -> None:
        """Cache the signer of a valid signature. Also used for our own signatures, which reappear in certificates."""
        self._known[digest, signature] = address
        if len(self._known) > RECOVERED_MAX:
            self._known.popitem(last=False)
