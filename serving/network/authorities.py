"""The certificate authorities that our HTTPS clients trust. TLS between nodes has its own: `node.p2p.tls`."""

import logging
import os
import ssl
from functools import cache
from typing import Any

log = logging.getLogger(__name__)


@cache
def _load() -> ssl.SSLContext:
    """A context with the roots of certifi, the system's store, `SSL_CERT_FILE` and `SSL_CERT_DIR`, all together."""
    import httpx  # imported here, since most processes never get here

    context = httpx.create_ssl_context(trust_env=False)  # it has certifi's roots
    context.set_alpn_protocols(["http/1.1"])
    # OpenSSL's own defaults would not do: there, each variable replaces a part of the system's store.
    system = ssl.get_default_verify_paths()
    named_file = os.environ.get("SSL_CERT_FILE")
    named_folders = os.environ.get("SSL_CERT_DIR")
    files = [system.openssl_cafile] if os.path.isfile(system.openssl_cafile) else []
    for file in filter(None, (*files, named_file)):
        try:
            context.load_verify_locations(cafile=file)
        except OSError as error:
            log.warning("the authorities in %s (SSL_CERT_FILE, or the system's) are not trusted: %s", file, error)
    for folders in filter(None, (system.openssl_capath, named_folders)):
        context.load_verify_locations(capath=folders)
    return context


class _LazyContext(ssl.SSLContext):
    """Hands each connection to the real context. Loading that is slow, and most clients only ever speak plain HTTP."""

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        return _load().wrap_socket(*arguments, **options)

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        return _load().wrap_bio(*arguments, **options)


HTTPS: ssl.SSLContext = _LazyContext(ssl.PROTOCOL_TLS_CLIENT)
"""Give this to every HTTP client: as `verify` in httpx, and as a connector's `ssl` in aiohttp."""
