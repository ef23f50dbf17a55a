"""Gives tests ports that no other test process takes, even while nothing listens on them."""

from contextlib import ExitStack

from cluster.ports import BLOCK, reserved_ports

RESERVATIONS = ExitStack()  # conftest.py ends them after each test file


def free_ports(count: int = BLOCK) -> int:
    """The first of `count` consecutive free ports. They stay reserved, so a stopped network can start again."""
    return RESERVATIONS.enter_context(reserved_ports(count)).gateway
