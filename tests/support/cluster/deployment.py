"""A network with the optional features, as it is deployed."""

from collections.abc import Callable
from pathlib import Path

from gateway.access import new_api_key
from node.storage.pruning import KEEP_MIN
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, until
from tests.support.readers.publishing import KEY

BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
WITHIN_S = 120
Start = Callable[..., None]


def deploy(cluster: Cluster, folder: Path, public_url: str) -> None:
    """Start a network with pruning, the EVM and API keys. Write the publisher's files into `folder`."""
    in_process(None, "init", *cluster.up_arguments[1:], "--dev", "--evm")
    for file in cluster.data_dir.glob("validator-*/node.toml"):
        file.write_text(file.read_text().replace("keep_states = 0", f"keep_states = {KEEP_MIN}"))
    key, digest = new_api_key()
    with (cluster.data_dir / "gateway" / "gateway.toml").open("a") as settings:
        settings.write(f'\n[[api_keys]]\nname = "all"\nsha256 = "{digest}"\nscopes = ["admin"]\n')
    for name, secret in (("api.key", key), ("publisher.key", "0x" + KEY.secret.hex())):
        (folder / name).write_text(secret)
        (folder / name).chmod(0o600)
    (folder / "publish.toml").write_text(
        f'endpoints = ["{public_url}"]\nchain_id = 137\ngateways = ["{cluster.gateway_url}"]\napi_key = "api.key"\n'
    )
    cluster.up()
    assert Organiser(cluster, 1).vote(voter_id="stranger", choice=0).status_code == 401
    cluster.http.headers["X-API-Key"] = key


def vote(election: Organiser, voter: str, choice: int) -> None:
    def is_confirmed() -> bool:
        return election.vote(voter_id=voter, choice=choice, transaction_id=voter).status_code == 200

    until(is_confirmed, WITHIN_S, f"the vote of {voter} is confirmed")
