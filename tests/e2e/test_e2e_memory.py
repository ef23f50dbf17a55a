"""Large requests that are refused do not pile up in a validator's memory."""

import psutil
import pytest

from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e


def test_validator_frees_the_memory_of_refused_requests(cluster: Cluster) -> None:
    cluster.up("--validators", "1")
    validator = psutil.Process(cluster.status()["validator-1"]["pid"])
    limit = validator.memory_info().rss + (200 << 20)
    batch = [{"jsonrpc": "2.0", "id": 1, "method": "eth_sendRawTransaction", "params": ["z" * (10 << 20)]}]
    for _ in range(40):
        (response,) = cluster.http.post(cluster.rpc_url(1), json=batch).json()
        assert response["error"]["code"] == -32602
    until(lambda: validator.memory_info().rss < limit, 10, "the validator has freed the requests")
