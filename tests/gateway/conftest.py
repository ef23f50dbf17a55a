"""The fixtures of tests that run a gateway."""

from tests.support.gateway.fixtures import *  # noqa: F403  # pytest finds fixtures by their names in this module
