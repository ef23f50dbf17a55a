"""Runs the commands of docs/guides/products.md, and `psephos anchor` with API keys and through outages."""

import json
import re
import zipfile
from pathlib import Path

import pytest

from merkle import trees
from psephos.helpers.labels import batch_id_of
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, run, with_cluster_ports
from tests.support.gateway.network import key_for

pytestmark = pytest.mark.e2e


def test_the_guides_commands_work(running: Cluster, tmp_path: Path) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```$", (ROOT / "docs/guides/products.md").read_text(), re.MULTILINE | re.DOTALL)
    (tmp_path / "data").symlink_to(running.data_dir)
    said = run(["sh", "-ec", with_cluster_ports(running, "".join(blocks))], tmp_path)
    anchor = json.loads((tmp_path / "batch.json").read_text())
    assert f"3 products anchored as batch {anchor['batch_id']}" in said
    assert anchor["anchored_by"] in json.loads((running.data_dir / "genesis.json").read_text().lower())["gateways"]
    for words in ("The document is valid.", f"no later than {anchor['anchored_at'][:10]}", "does not prove who made"):
        assert words in said
    sheet = (tmp_path / "batch.csv.labels.html").read_text()
    assert (sheet.count("<svg"), sheet.count("March 2027")) == (3, 3)
    (tmp_path / "batch.csv").write_text("serial\nours\n")
    run(["sh", "-ec", blocks[0]], tmp_path)
    assert (tmp_path / "batch.csv").read_text() == "serial\nours\n"
    cut = running.psephos("verify", "-", typed=(tmp_path / "SN-0042.json").read_text()[:-9], check=False)
    assert (cut.returncode, "cannot be checked" in cut.stdout) == (1, True)


def test_a_batch_is_anchored_once_whatever_fails(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (key, entry), (admin, other) = key_for("anchor"), key_for("admin")
    monkeypatch.setitem(ENVIRONMENT, "PSEPHOS_GATEWAY_API_KEYS", json.dumps([entry, other]))
    cluster.up()
    file, links = tmp_path / "serials.txt", tmp_path / "serials.txt.labels.csv"
    file.write_text("<b>1\n=2\n")
    (tmp_path / "key").write_text(key)
    anchor = ("anchor", str(file), "--data-dir", str(cluster.data_dir), "--json")
    keyed = (*anchor, "--api-key-file", str(tmp_path / "key"))
    assert "--api-key-file" in cluster.psephos(*anchor, check=False).stderr
    assert "different files" in cluster.psephos(*keyed, "--links", str(file), check=False).stderr

    for name in ("validator-1", "validator-2"):
        cluster.verb("kill", name)
    late = cluster.psephos(*keyed, "--timeout-s", "0", check=False)
    assert (late.returncode, "safe to repeat" in late.stderr, links.exists()) == (1, True, False)
    cluster.verb("kill", "gateway")
    cluster.up()
    done = json.loads(cluster.psephos(*keyed).stdout)
    assert done["batch_id"] in late.stderr
    assert cluster.http.get(f"{cluster.gateway_url}/v1/anchors/stats").json()["total"] == 1
    assert "2,'=2," in links.read_text()
    assert "&lt;b&gt;1" in Path(done["labels"]).read_text()

    file.write_text("other\n")
    squatted = batch_id_of(trees.algorithm(trees.RFC6962).leaf_hash(b"other"), "")
    body = {"batch_id": squatted, "merkle_root": "ab" * 32, "product_count": 1}
    cluster.http.post(f"{cluster.gateway_url}/v1/anchor", json=body, headers={"X-API-Key": admin}).raise_for_status()
    assert "another --name" in cluster.psephos(*keyed, check=False).stderr
    assert "other" not in links.read_text()


def test_a_damaged_list_is_neither_sent_nor_overwrites_anything(running: Cluster, tmp_path: Path) -> None:
    def state() -> object:
        outputs = {path.name: path.read_bytes() for path in tmp_path.iterdir() if path != file}
        return outputs, running.http.get(f"{running.gateway_url}/v1/anchors/stats").json()["total"]

    file = tmp_path / "batch.csv"
    file.write_text("serial,model\n12E4567,a\n")
    anchor = ("anchor", str(file), "--column", "serial")
    in_process(running, *anchor)
    before = state()
    file.write_text("serial,model\n")
    assert "no leaves" in in_process(running, *anchor, "--yes", code=1)
    for cell, cure in {"": "Fill it in", "12E4567": "Check the column", "4.00638E+12": "as text"}.items():
        file.write_text(f"serial,model\n12E4567,a\n{cell},b\nlast,c\n")
        told = in_process(running, *anchor, code=1)
        assert all(words in told for words in ("line 3", cure, "--yes"))
    assert state() == before
    in_process(None, "merkle", "build", *anchor[1:])
    assert "3 products anchored" in in_process(running, *anchor, "--yes")


def test_a_workbook_is_not_anchored_but_to_be_saved_as_csv(running: Cluster, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "list.xlsx", "w") as workbook:
        workbook.writestr("xl/worksheets/sheet1.xml", "<worksheet/>")
    assert 'Save the list as "CSV UTF-8"' in in_process(running, "anchor", str(tmp_path / "list.xlsx"), code=1)
