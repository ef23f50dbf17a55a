"""The options that a suggested command repeats."""

from argparse import Namespace
from pathlib import Path

import pytest

from psephos.helpers.options import same_network


@pytest.mark.parametrize("name", ["gateway", "rpc"])
@pytest.mark.parametrize("password", ["secret", "a b/c@d'"])
def test_a_hint_has_no_password(name: str, password: str) -> None:
    options = Namespace(api_key_file=Path("ann@club.key"), **{name: f"http://ann:{password}@host:8000"})
    assert same_network(options) == f" --{name} http://host:8000 --api-key-file ann@club.key"
