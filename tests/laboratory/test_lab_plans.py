"""Plans: what is refused and in which words, and that each written plan can be read again."""

from pathlib import Path

import pytest

from cluster.creation import create
from cluster.network import Ports, local_network
from laboratory.plan import Runner
from laboratory.planfile import PlanError, dump_plan, parse_plan
from laboratory.sim.faults import generate_plan
from psephos.cli import main

KILL = '[[faults]]\nkind = "kill"\nnodes = ["validator-1"]\n'


@pytest.mark.parametrize(
    ("runner", "text", "complaint"),
    [
        ("sim", "validators = ", "expected TOML"),
        ("sim", "duration = 3", "unknown field 'duration'; expected one of .*duration_s"),
        ("sim", "validators = 32", "validators is 32; expected a whole number from 1 to 31"),
        ("sim", "validators = true", "validators is True"),
        ("sim", "duration_s = nan", "duration_s is nan"),
        ("sim", "[faults]", r"\[\[faults\]\]"),
        ("sim", "faults = [1]", "fault 1: found 1; expected a table"),
        ("sim", KILL.replace("kill", "meteor"), "unknown kind 'meteor'; expected one of kill, pause, partition, delay"),
        ("sim", KILL.replace("kill", "restart"), "only `psephos chaos` plays 'restart'; expected one of kill"),
        ("chaos", KILL.replace("kill", "wipe"), "only `psephos sim` plays 'wipe'; expected one of kill"),
        ("chaos", '[liars]\nvalidator-1 = "twin"', "only `psephos sim` plays `liars`"),
        ("sim", KILL + KILL + "ms = 5", "fault 2: unknown field 'ms'; expected one of kind, at_s, nodes, for_s"),
        ("sim", KILL.replace("kill", "delay"), "`ms` is missing"),
        ("sim", KILL.replace("kill", "throttle"), "`mbit_s` is missing"),
        ("sim", KILL.replace("kill", "throttle") + "mbit_s = 0", "mbit_s is 0; expected a number from 0.01"),
        ("sim", KILL + "at_s = 31", "at_s is 31; expected at most duration_s"),
        ("sim", KILL + "for_s = -1", "for_s is -1"),
        ("sim", KILL.replace("-1", "-5"), "'validator-5'; expected one of validator-1, .*validator-4, gateway$"),
        ("sim", KILL.replace('["validator-1"]', '"validator-1"'), "expected a list"),
        ("sim", 'faults = [{kind = "slow", nodes = ["gateway"]}]', "cannot act on 'gateway'.*validator-4$"),
        ("sim", "validators = 1\n" + KILL.replace("kill", "partition"), "one side of the cut"),
        ("sim", '[liars]\nvalidator-1 = "fib"', "unknown lie 'fib'; expected one of .*equivocate"),
        ("sim", '[liars]\ngateway = "twin"', "unknown validator 'gateway'"),
        ("sim", KILL.replace("kill", "lose-guard") + "amount = 3", "no longer.*after_signing, restart_others, wipe$"),
        ("sim", 'faults = [{kind = "set-change", amount = 1}]', "no longer.*slow_one$"),
        ("sim", KILL.replace("kill", "lose-guard") + "wipe = 1", "wipe is 1; expected true or false"),
        ("chaos", 'faults = [{kind = "blackout", staggered = true}]', "only `psephos sim` plays `staggered`"),
        ("sim", "[links]\nloss = 2", "links: loss is 2"),
    ],
)
def test_a_wrong_plan_is_refused_with_what_would_be_accepted(runner: Runner, text: str, complaint: str) -> None:
    with pytest.raises(PlanError, match=complaint):
        parse_plan(text, runner)


@pytest.mark.slow
def test_each_generated_plan_is_read_as_it_was_written() -> None:
    for seed in range(150):
        plan = generate_plan(seed, nodes=None if seed % 50 else 31)
        plan.machines = {name: one for name, one in plan.machines.items() if one != type(one)()}
        assert parse_plan(dump_plan(plan), "sim") == plan


@pytest.mark.slow
@pytest.mark.parametrize(
    ("runner", "text", "complaint"),
    [
        ("sim", KILL.replace("validator-1", "bootnode"), "'bootnode'"),
        ("chaos", "validators = 9\n" + KILL.replace("-1", "-4"), "'validator-4'"),
        ("chaos", KILL.replace("kill", "partition"), "development network"),
        ("chaos", "delay_ms = 5", "development network"),
    ],
)
def test_a_refusal_exits_with_2_before_anything_runs(
    runner: str,
    text: str,
    complaint: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    create(Path("data"), local_network(3, Ports(), chain_id=7, dev=False, block_interval_ms=100))
    Path("plan.toml").write_text(text)
    assert main([runner, "--plan", "plan.toml", "--out", "out"]) == 2
    assert complaint in capsys.readouterr().err
    assert not Path("out").exists()
