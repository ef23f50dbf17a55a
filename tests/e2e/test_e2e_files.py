"""docs/reference/files.md has every file that a process keeps, and the steps to restore copy those that matter."""

import re
from fnmatch import fnmatch
from pathlib import Path

import pytest
from pydantic import BaseModel

from bootnode.config import BootnodeConfig
from cluster.lan import open_gateway
from cluster.network import require
from connectors.publish.config import PublishConfig
from gateway.config import GatewayConfig
from node.config import NodeConfig
from serving.monitoring import forks
from tests.support.cluster.deployment import BATCH, WITHIN_S, Start, deploy, vote
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster, run, until
from tests.support.docs.documents import section
from tests.support.docs.manual import backup_command, commands

TABLE = section("Files that matter")
ROWS = re.findall(r"^\| (`.*?) \| (.*?) \| \**(back it up|made anew|never restore)", TABLE, re.MULTILINE)


def advice(process: str, name: str) -> str:
    """The table's advice for a file in the folder of a process."""
    for names, processes, what in ROWS:
        is_named = any(fnmatch(name, one.rstrip("/")) for one in re.findall("`(.*?)`", names))
        if is_named and {process, "any"} & set(processes.replace("`", "").split(", ")):
            return str(what)
    pytest.fail(f"docs/reference/files.md lacks the file {name} of a {process}")


def default_files(settings: type[BaseModel]) -> list[str]:
    values = [field.get_default(call_default_factory=True) for field in settings.model_fields.values()]
    inner = [name for value in values if isinstance(value, BaseModel) for name in default_files(type(value))]
    return [value.name for value in values if isinstance(value, Path)] + inner


@pytest.mark.parametrize(
    ("process", "settings"),
    [("node", NodeConfig), ("gateway", GatewayConfig), ("bootnode", BootnodeConfig), ("publisher", PublishConfig)],
)
def test_the_table_has_the_files_that_settings_name_and_that_of_forks(process: str, settings: type[BaseModel]) -> None:
    for name in default_files(settings) + [forks.FILE_NAME] * (process != "bootnode"):
        advice(process, name)


def use_everything(cluster: Cluster, folder: Path, start: Start) -> None:
    """Make each process write all that it can. Election 5 stays open: it needs a random key and the trustee's share."""
    (folder / "mirror").mkdir()
    start("mirror", f"sqlite:///{folder}/mirror/chain.db")
    secret = Organiser(cluster, 5).create(voter_key="random")
    vote(secret, "ada", 2)
    anchor = {"batch_id": BATCH, "merkle_root": "ab" * 32, "product_count": 7}
    secret.post("/v1/anchor", **anchor, callback_url="http://127.0.0.1:9/").raise_for_status()
    start("publish", "--config", str(folder / "publisher" / "publish.toml"))
    question = {"title": "Which tree?", "options": ["ash", "elm"], "type": "rank", "method": "schulze"}
    ranked = Organiser(cluster, 6).create(options=None, questions=[question])
    ranked.vote(voter_id="ada", answers=[{"elm": 1}]).raise_for_status()
    assert ranked.final()["verified"]
    ranked.get(f"{ranked.path}/record").raise_for_status()
    until(lambda: any(cluster.data_dir.glob("gateway/publications/*")), WITHIN_S, "a block is published")
    node = str(cluster.data_dir / "validator-1")
    in_process(None, "backup", str(folder / "backup"), "--node", node)
    in_process(None, "restore", str(folder / "backup"), "--node", node, "--at-next-start")


def restore(folder: Path, process: str, section: str, host: Path) -> None:
    """Leave in `folder` only what a backup and a section restore. That must be all that the table says to back up."""
    host.mkdir()
    old = folder.rename(host / folder.name.removesuffix("-1"))
    run(["sh", "-c", f"{backup_command()} > {host.name}.tgz"], host)
    lost = old.rename(host / "lost")
    run(["sh", "-c", commands(section)[0][1]], host)
    old.rename(folder)
    for path in lost.iterdir():
        if path.name != "chain" and (what := advice(process, path.name)) != "made anew":
            assert (folder / path.name).exists() == (what == "back it up"), path.name


@pytest.mark.e2e
@pytest.mark.timeout(900)
def test_the_table_has_every_file_and_what_it_backs_up_is_enough(
    cluster: Cluster, public_url: str, start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.validators, data = 1, cluster.data_dir
    folders = {"node": data / "validator-1", "gateway": data / "gateway", "bootnode": data / "bootnode"}
    folders |= {"psephos up": data, "publisher": tmp_path / "publisher", "mirror": tmp_path / "mirror"}
    folders["publisher"].mkdir()
    monkeypatch.setitem(ENVIRONMENT, "PSEPHOS_GATEWAY_CALLBACKS__HOSTS", '["127.0.0.1:9"]')
    deploy(cluster, folders["publisher"], public_url)
    use_everything(cluster, tmp_path, start)
    open_gateway(folders["gateway"], require(data).named("gateway"))  # the files of `up --lan`
    for process, folder in folders.items():
        for path in set(folder.iterdir()) - set(folders.values()):
            advice(process, path.name)

    cluster.verb("down")
    restore(folders["node"], "node", "Backup and restore", tmp_path / "host-3")
    restore(folders["gateway"], "gateway", "If nothing has survived", tmp_path / "host-5")
    (tmp_path / "host-3/lost/chain").rename(folders["node"] / "chain")  # it has no peers to fetch that from
    in_process(None, "guard", "resume", str(folders["node"]), "--yes")
    (folders["gateway"] / "master.secret").rename(tmp_path / "forgotten")
    refused = cluster.psephos("gateway", "--config", str(folders["gateway"] / "gateway.toml"), check=False).stderr
    assert ("restore it" in refused, "psephos init" in refused) == (True, False)
    (tmp_path / "forgotten").rename(folders["gateway"] / "master.secret")
    cluster.up()
    vote(secret := Organiser(cluster, 5), "bob", 0)
    assert "declared intact" in in_process(None, "journal", "declare-intact", str(folders["gateway"]), "--yes")
    assert secret.count() == [1, 0, 1]
