"""Four validators for the tests of consensus."""

import pytest

from tests.support.node.engines import Signers


@pytest.fixture
def signers() -> Signers:
    return Signers(4)
