"""Runs every command of the README as written, on a network with the test's own ports."""

import json
import os
import re
import shlex
import subprocess
import sys

import pytest

from psephos.cli import build_parser
from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, command, until, with_cluster_ports

pytestmark = [pytest.mark.e2e, pytest.mark.essential]

# The commands in ELSEWHERE are tested by test_e2e_up.py and tests/laboratory/bench/test_bench_run.py instead.
# The network in docker-compose.yml is checked by scripts/compose-check.sh.
BENCH = ".venv/bin/psephos bench votes --mode batch"
ELSEWHERE = {"make up", "docker compose up", "make test", BENCH}
CHAOS = ".venv/bin/psephos chaos --plan dead-proposer"
AFTER_MAKE_UP = ENVIRONMENT | {"PATH": os.defpath, "PSEPHOS_COMMAND": ""}  # no `psephos` is on this PATH


def blocks() -> list[tuple[str, str]]:
    """Return (language, text) for each fenced code block in the README, except diagrams."""
    text = (ROOT / "README.md").read_text()
    found = re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    return [(language, body) for language, body in found if not re.search("[│▼]", body)]


def commands() -> list[str]:
    """The shell commands in order, with ours that stand within sentences. Continued lines are joined."""
    text = (ROOT / "README.md").read_text()
    found = re.findall(r"^```(\w*)\n(.*?)^```$|`(\.venv/bin/psephos [^`]*)`", text, re.MULTILINE | re.DOTALL)
    lines = "\n".join(body or inline for language, body, inline in found if not language).replace("\\\n", " ")
    joined = re.sub(r"(\{[^}]*?)\n\s*([^}]*\})", r"\1 \2", lines)
    return [line.strip() for line in joined.splitlines() if line.strip()]


def run(cluster: Cluster, line: str) -> str:
    words = shlex.split(line)
    if words[0] == ".venv/bin/psephos":
        return cluster.psephos(*words[1:], "--data-dir", str(cluster.data_dir)).stdout
    assert words[0] == "curl", f"the README has a command that no test knows: {line}"
    done = subprocess.run(
        ["sh", "-c", with_cluster_ports(cluster, line)], capture_output=True, text=True, timeout=60, check=True
    )
    return done.stdout


@pytest.mark.parametrize(
    "left_out", [pytest.param({CHAOS}, id="quick"), pytest.param(set(), id="whole", marks=pytest.mark.slow)]
)
def test_readme_commands_work(cluster: Cluster, left_out: set[str]) -> None:
    cluster.environment = AFTER_MAKE_UP
    cluster.up()
    outputs = {}
    for line in (line for line in commands() if line not in ELSEWHERE | left_out):
        outputs[line] = run(cluster, line)
        if "psephos kill" in line:
            body, url = {"voter_id": "bob", "election_id": 1, "choice": 1}, f"{cluster.gateway_url}/api/votes/submit"
            outputs["vote without a validator"] = cluster.http.post(url, json=body, headers={"Prefer": "wait=25"}).text
    assert json.loads(outputs["vote without a validator"])["status"] == "confirmed"
    assert len(outputs) >= 6
    responses = {line: json.loads(output) for line, output in outputs.items() if line.startswith("curl")}
    vote = next(response for line, response in responses.items() if "votes/submit" in line)
    results = next(response for line, response in responses.items() if "votes/results" in line)
    anchor = next(response for line, response in responses.items() if "/v1/anchor" in line)
    assert vote["status"] == "confirmed"
    assert (results["total"], results["verified"]) == (1, True)
    assert anchor["status"] in ("pending", "processing", "completed")
    assert "validator-3" in next(output for line, output in outputs.items() if line.endswith("status --once"))
    until(lambda: all(row["healthy"] for row in cluster.status().values()), 60, "all five are well again")
    run_python_examples(cluster)
    check_hints("".join(outputs.values()))


def check_hints(printed: str) -> None:
    """No hint needs `psephos` on the PATH, and a shell runs the hint of `partition`."""
    assert not re.findall(r"(?:`|: +)psephos .*", printed)
    (heal,) = re.findall(r"`(.*)` restores all links", printed)
    subprocess.run(["sh", "-c", heal], env=AFTER_MAKE_UP, capture_output=True, timeout=60, check=True)


def run_python_examples(cluster: Cluster) -> None:
    examples = [body for language, body in blocks() if language == "python"]
    for example, printed in zip(examples, ("confirmed 3|pending", "gasLimit"), strict=True):
        done = subprocess.run(
            [sys.executable, "-c", with_cluster_ports(cluster, example)],
            env=ENVIRONMENT,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        assert re.search(printed, done.stdout), done.stdout


def test_readme_still_has_the_commands_that_other_tests_cover() -> None:
    assert set(commands()) >= ELSEWHERE | {CHAOS}
    assert command("up")[-1] == "up"
    assert build_parser().parse_args(BENCH.split()[1:]).mode == "batch"


def test_each_kind_of_user_finds_a_first_command_on_two_screens() -> None:
    top = "\n".join((ROOT / "README.md").read_text().splitlines()[:72])
    for first in ("make up", "docker compose up", "make test", "psephos_client", "w3.eth.get_block", "psephos kill"):
        assert first in top
