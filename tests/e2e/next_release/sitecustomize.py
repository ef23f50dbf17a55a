"""With this folder on PYTHONPATH, `psephos` acts as a later release, which also knows the next version of the rules."""

from tests.support.chain.next_rules import NEXT, know_rules

know_rules(NEXT)
