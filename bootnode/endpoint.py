"""Parses the endpoints that peers announce. An invalid `host:port` raises a PeerError."""

from chain.errors import PeerError
from serving.network import endpoint
from serving.network.endpoint import Endpoint


class InvalidEndpoint(PeerError):
    """The text is not a valid `host:port`."""


def parse_endpoint(text: str) -> Endpoint:
    """Parse `host:port`. Raises InvalidEndpoint."""
    try:
        return endpoint.parse_endpoint(text)
    except ValueError as error:
        raise InvalidEndpoint(f"endpoint: {error}") from None
