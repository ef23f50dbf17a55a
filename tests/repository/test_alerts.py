"""Evaluates alert rules with Prometheus' own `promtool`, on series with one sample a minute."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("promtool") is None, reason="NOT RUN: promtool is not installed"),
]

RULES = Path(__file__).resolve().parents[2] / "deploy" / "helm" / "alerts.yml"
MIB = 1 << 20
GIB = 1 << 30
MEMORY = 'process_resident_memory_bytes{job="psephos-gateway"}'
FREE = 'psephos_disk_free_bytes{instance="a",what="chain"}'
CHAIN = 'psephos_leveldb_files_bytes{instance="a"}'
LEFT = 'psephos_gateway_delivery_left_seconds{gateway="0x01"}'
LATE = 'psephos_gateway_rejected_ballots_total{reason="too-late"}'
SECRET = 'psephos_gateway_secret_info{{instance="{}",secret="{}",fingerprint="{}"}}'
ONE_GATEWAY = {SECRET.format("a", "master", "01"): "1x90", SECRET.format("a", "callback", "02"): "1x90"}
UP = 'up{{job="psephos-{}",instance="{}"}}'.format
PROBE = 'probe_success{{job="psephos-probe",route="{}",instance="{}"}}'.format
STARTED = 'process_start_time_seconds{job="psephos-node"}'
EXPIRY = 'probe_ssl_earliest_cert_expiry{job="psephos-probe"}'
SAVED = 'psephos_backup_success_timestamp_seconds{job="psephos-backup",instance="a"}'
WORKS = "1x90"
FAILS = "1x85 0x4"


# In promtool's notation, `5x90` repeats a value for 90 minutes, and `_` is a missing sample.
@pytest.mark.parametrize(
    ("alert", "series", "is_firing"),
    [
        ("PsephosMemoryHigh", {MEMORY: f"{769 * MIB}x90"}, True),
        ("PsephosMemoryHigh", {MEMORY: f"{767 * MIB}x90"}, False),
        ("PsephosSecretsDiffer", ONE_GATEWAY | {SECRET.format("b", "master", "03"): "1x90"}, True),
        ("PsephosSecretsDiffer", ONE_GATEWAY | {SECRET.format("b", "master", "01"): "1x90"}, False),
        ("PsephosDiskLow", {CHAIN: f"{50 * GIB}x90", FREE: f"{51 * GIB}x90"}, True),  # a backup still fits
        ("PsephosDiskLow", {CHAIN: f"{50 * GIB}x90", FREE: f"{53 * GIB}x90"}, False),
        ("PsephosDeliveryOverdue", {LEFT: "_x80 600-60x10"}, True),
        ("PsephosDeliveryOverdue", {LEFT: "600-60x5 stale"}, False),
        ("PsephosVotesMissedTheEnd", {LATE: "0x80 3x10"}, True),
        ("PsephosVotesMissedTheEnd", {LATE: "_x80 3x10"}, True),  # rejected before the first scrape
        ("PsephosVotesMissedTheEnd", {LATE: "0x10 3x80"}, False),  # over an hour ago
        ("PsephosAllDown", {UP("node", "a"): FAILS, UP("node", "b"): FAILS, UP("observer", "c"): WORKS}, True),
        ("PsephosAllDown", {UP("node", "a"): FAILS, UP("node", "b"): WORKS}, False),
        ("PsephosAllDown", {UP("node", "a"): WORKS, UP("gateway", "b"): FAILS}, True),
        ("PsephosAllDown", {UP("gateway", "a"): "1x80 stale"}, True),  # its pod is gone
        ("PsephosProcessRestarts", {STARTED: "0x84 45+45x5"}, True),
        ("PsephosProcessRestarts", {STARTED: "0x80 1 2 3x7"}, False),  # an upgrade, and an API key's rotation
        ("PsephosSiteDown", {PROBE("own", "a"): FAILS, PROBE("own", "b"): WORKS}, True),
        ("PsephosSiteDown", {PROBE("own", "a"): "1x89 0"}, False),  # a drain
        ("PsephosNobodyCanVote", {PROBE("own", "a"): FAILS, PROBE("own", "b"): FAILS}, True),
        ("PsephosNobodyCanVote", {PROBE("own", "a"): FAILS, PROBE("own", "b"): WORKS}, False),
        ("PsephosNobodyCanVote", {PROBE("own", "a"): WORKS, PROBE("shared", "a"): FAILS}, True),
        ("PsephosNobodyCanVote", {PROBE("dns", "c"): FAILS, PROBE("shared", "a"): WORKS}, True),  # the load balancer
        (
            "PsephosNobodyCanVote",
            {PROBE("dns", "c"): FAILS, PROBE("shared", "a"): FAILS, PROBE("shared", "b"): WORKS},
            False,
        ),
        ("PsephosProbesMissing", {UP("probe", "a"): FAILS}, True),
        ("PsephosProcessDown", {UP("probe", "a"): FAILS}, False),
        ("PsephosCertificateExpires", {EXPIRY: f"{13 * 86_400}x90"}, True),
        ("PsephosCertificateExpires", {EXPIRY: f"{15 * 86_400}x90"}, False),
        ("PsephosBackupOld", {UP("backup", "a"): WORKS, SAVED: f"{-35 * 3600}x90"}, True),  # 36.5 hours ago
        ("PsephosBackupOld", {UP("backup", "a"): WORKS, SAVED: f"{-34 * 3600}x90"}, False),
        ("PsephosBackupOld", {UP("backup", "a"): WORKS}, True),
        (".+", {UP("node", "a"): WORKS, 'probe_success{job="other"}': FAILS}, False),  # our other jobs are not set up
    ],
)
def test_an_alert_fires_only_when_it_should(
    tmp_path: Path, alert: str, series: dict[str, str], is_firing: bool
) -> None:
    expectation = {
        "expr": f'count(ALERTS{{alertname=~"{alert}",alertstate="firing"}}) or vector(0)',
        "eval_time": "90m",
        "exp_samples": [{"labels": "{}", "value": int(is_firing)}],
    }
    samples = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": samples, "promql_expr_test": [expectation]}
    path = tmp_path / "test.json"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", str(path)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
