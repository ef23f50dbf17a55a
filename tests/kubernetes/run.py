"""Installs a network on a real cluster by docs/guides/kubernetes.md, and injects failures during a vote.

    python -m tests.kubernetes.run [ENGINE]

ENGINE is a script that manages a cluster, with the commands `up`, `load IMAGE`, `run COMMAND…` and `down`.
Its command `metrics` may add metrics-server; without that, observers are scaled by hand.
The script must exit with code 3 if it cannot start a cluster. A second `up` must empty the released volumes.
If ENGINE is omitted, `kubectl` and `helm` use the current cluster.
That cluster needs three hosts and the image `psephos:VERSION`.
"""

import asyncio
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from pathlib import Path

from serving.version import VERSION
from tests.kubernetes.votes import RATE, Voting
from tests.support.chain.next_rules import NEXT
from tests.support.cluster.contained_bugs import check_log
from tests.support.docs import documents
from tests.support.docs.witness import witness

ROOT = Path(__file__).resolve().parents[2]
# Restarts the pods of $kind, one at a time, as a later release that also knows the next version of the rules.
NEXT_RELEASE = f"""
{{ cat {shlex.quote(str(ROOT / "tests/support/chain/next_rules.py"))}; echo 'know_rules(NEXT)'; }} > sitecustomize.py
kubectl create configmap next-$kind --from-file=sitecustomize.py
kubectl patch statefulset/$kind --patch "spec: {{template: {{spec: {{
  volumes: [{{name: next, configMap: {{name: next-$kind}}}}],
  containers: [{{name: $kind, env: [{{name: PYTHONPATH, value: '/app:/next'}}],
    volumeMounts: [{{name: next, mountPath: /next}}]}}]}}}}}}"
kubectl rollout status statefulset/$kind --timeout=5m
"""
NEWER_RULES = f"""
for n in 1 2; do
    kubectl exec validator-$n -- psephos rules propose --rpc http://127.0.0.1:8001 --key validator/node.key
done
until kubectl exec validator-3 -- psephos rules --rpc http://127.0.0.1:8001 | grep 'version {NEXT} .* in force'; do
    sleep 1
done
"""
DRAIN = """
host=$(kubectl get pod validator-2 -o jsonpath={.spec.nodeName})
kubectl drain $host --delete-emptydir-data --timeout=3m
sleep 10
kubectl uncordon $host
"""
# Waits until each of the pods in $pods runs again, on an empty volume. kubectl 1.34 must not do the waiting: if a pod
# was replaced before its turn came, kubectl waits for the new pod's end (kubernetes/kubernetes#135562).
LOSE_VOLUMES = """
for pod in $pods; do kubectl delete pvc data-$pod --wait=false; done
old=$(kubectl get pod $pods --no-headers -o custom-columns=:.metadata.uid)
kubectl delete pod $pods --wait=false
until now=$(kubectl get pod -o custom-columns=:.metadata.uid) && ! grep -qF "$old" <<< "$now"; do sleep 1; done
for pod in $pods; do until kubectl exec $pod -- true 2>/dev/null; do sleep 1; done; done
"""
FIRST_TOTAL = """kubectl exec -i gateway-1 -- python - "$(cat api-key)" <<'END'
import json, sys, urllib.request as web
asked = web.Request("http://127.0.0.1:8000/api/votes/results?election_id=1", headers={"x-api-key": sys.argv[1]})
print(json.load(web.urlopen(asked))["total"])
END"""
ONE_GATEWAY = """helm upgrade psephos "$CHART" --reuse-values --set gateway.count=1 --wait
kubectl wait --for=delete pod/gateway-2 --timeout=1m"""
VALIDATORS_LIVES = """kubectl get pod --selector app.kubernetes.io/component=node \
    -o jsonpath='{.items[*].metadata.uid} {.items[*].status.containerStatuses[0].restartCount}'"""
# By default, an autoscaler waits for five quiet minutes before it removes a pod.
SCALE_IN_SOON = "kubectl patch hpa observer --patch 'spec: {behavior: {scaleDown: {stabilizationWindowSeconds: 15}}}'"
FIXED_OBSERVERS = 'helm upgrade psephos "$CHART" --reuse-values --set observers.autoscaling.enabled=false'
LEFT_BEHIND = """
helm uninstall psephos --ignore-not-found --wait
kubectl delete secret --ignore-not-found validator-keys gateway-keys observer-keys
kubectl delete configmap --ignore-not-found next-validator next-gateway
kubectl delete pvc --selector app.kubernetes.io/part-of=psephos
kubectl delete namespace --ignore-not-found org-1 org-2 org-3
"""


def say(text: str) -> None:
    """Print a line for the person who runs the test."""
    print(text, flush=True)  # noqa: T201


class KubernetesHarness:
    """Runs commands against the cluster, injects failures, and casts votes. `folder` holds the network's files."""

    def __init__(self, folder: Path, engine: str | None) -> None:
        self.folder, self.engine = folder, engine
        self._elections = 0
        tools = folder / "tools"
        tools.mkdir()
        for tool in ("kubectl", "helm") if engine else ():
            (tools / tool).write_text(f'#!/bin/sh\nexec {shlex.quote(engine or "")} run {tool} "$@"\n')
            (tools / tool).chmod(0o755)
        path = f"{tools}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.environment = {**os.environ, "PATH": path, "CHART": str(ROOT / "deploy" / "helm")}

    def shell(self, commands: str, within_s: float = 900) -> str:
        """Run bash commands in the network's folder; return their output. Raises CalledProcessError if one fails."""
        return subprocess.run(
            ["bash", "-euo", "pipefail", "-c", commands],
            cwd=self.folder,
            env=self.environment,
            check=True,
            stdout=subprocess.PIPE,
            text=True,
            timeout=within_s,
        ).stdout.strip()

    def page(self, section: str) -> None:
        """Run the commands in a section of the guides to Kubernetes."""
        text = documents.section(section)
        blocks = re.findall(r"^```sh\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
        assert blocks, f"the section {section!r} has no commands"
        for block in blocks:
            say(block.rstrip())
            say(self.shell(self._filled_in(block)))

    def _filled_in(self, block: str) -> str:
        """The block with a reader's values: validator 3, and the newest backup."""
        if "backup-DATE.tar" in block:
            block = block.replace("backup-DATE.tar", max(self.folder.glob("backup-*.tar")).name)
        return block.replace("validator-N", "validator-3")

    async def votes(
        self, what: str, seconds: float, disturb: Callable[[], object] | None = None, organisation: str = ""
    ) -> None:
        """Cast votes for `seconds` seconds, and call `disturb` five seconds after the start.

        If `organisation` is given, the votes go to that organisation's gateway.
        """
        self._elections += 1
        place = f"--namespace {organisation}" if organisation else ""
        url = f"http://{self.shell(f'kubectl {place} get service gateway -o jsonpath={{.spec.clusterIP}}')}:8000"
        key = (self.folder / organisation / "api-key").read_text().strip()
        arguments = [
            str(sys.executable),
            "-m",
            "tests.kubernetes.run",
            "--votes",
            url,
            key,
            str(self._elections),
            str(seconds),
        ]
        command = self._inside(arguments)
        process = await asyncio.create_subprocess_exec(*command, cwd=ROOT, stdout=asyncio.subprocess.PIPE)
        if disturb is not None:
            await asyncio.sleep(5)
            await asyncio.to_thread(disturb)
        shown = (await process.communicate())[0].decode().strip()
        assert process.returncode == 0, f"{what}: {shown}"
        say(f"| {what} | {shown} |")
        await asyncio.to_thread(self.shell, f"kubectl {place} wait --for=condition=Ready pod --all --timeout=5m")
        logs = f"kubectl {place} logs --selector app.kubernetes.io/component=node --tail=-1"
        check_log(await asyncio.to_thread(self.shell, logs))

    def scale_observers(self, count: int, calls: int, *, by_load: bool) -> None:
        """Read in batches of `calls` until exactly `count` observers run and are ready."""
        url = f"http://{self.shell('kubectl get service rpc -o jsonpath={.spec.clusterIP}')}:8001"
        command = self._inside([sys.executable, "-m", "tests.kubernetes.reads", url, str(calls)])
        with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE) as reader:
            if not by_load:
                self.shell(f"{FIXED_OBSERVERS},observers.count={count}")
            elif count == 1:
                self.shell(SCALE_IN_SOON)  # only now, or pods could be removed while nobody reads
            for field in ("replicas", "readyReplicas"):
                self.shell(f"kubectl wait statefulset/observer --for=jsonpath={{.status.{field}}}={count} --timeout=6m")
        assert reader.returncode == 0, "the reads failed"

    def _inside(self, command: list[str]) -> list[str]:
        """The command line that runs `command` where the cluster's Services can be reached."""
        return [self.engine, "run", *command] if self.engine else command

    def lose_volumes(self, pods: str, section: str) -> None:
        """Give the pods empty volumes, and repair the network with the commands in a section of the guides."""
        self.shell(f"pods='{pods}'{LOSE_VOLUMES}")
        self.page(section)

    def reclaim_volumes(self) -> None:
        """Let the engine empty the released volumes, since it has only a few."""
        if self.engine:
            subprocess.run([self.engine, "up"], check=True)

    def cut_off(self, *, for_good: bool = False) -> None:
        """Cut a validator's host off from the network: for 20 s, or until the cluster is started again.

        The first host is never chosen, because the test sends its votes from there.
        """
        where = "kubectl get pod --no-headers -o wide validator-1 validator-2 | grep -o 'node-[2-9]' | head -1"
        host = self.shell(where)
        link = [self.engine or "", "run", "ip", "link", "set", host]
        subprocess.run([*link, "down"], check=True)
        if for_good:
            self.environment["LOST"] = host
            self.page("A permanently lost host")
        else:
            time.sleep(20)
            subprocess.run([*link, "up"], check=True)


async def scale_observers(harness: KubernetesHarness) -> None:
    """Scale the observers from one to three and back, while votes and reads go on. Then remove them."""
    if harness.engine:
        harness.shell(f"{shlex.quote(harness.engine)} metrics || true", within_s=3600)
    by_load = bool(harness.shell("kubectl get apiservice v1beta1.metrics.k8s.io --ignore-not-found"))
    how = "by load" if by_load else "by hand"
    harness.page("Observers")
    lives = harness.shell(VALIDATORS_LIVES)
    await harness.votes(
        f"observers scaled to three, {how}", 90, partial(harness.scale_observers, 3, 2_000, by_load=by_load)
    )
    await harness.votes(f"observers scaled to one, {how}", 90, partial(harness.scale_observers, 1, 1, by_load=by_load))
    assert harness.shell(VALIDATORS_LIVES) == lives, "scaling must restart no validator"
    harness.shell(f"{FIXED_OBSERVERS},observers.count=0")
    harness.shell("kubectl delete pvc data-observer-1 data-observer-2 data-observer-3")  # fails unless all were kept
    harness.reclaim_volumes()


async def run_steps(harness: KubernetesHarness) -> None:
    """Run every step of the test, in order."""
    harness.page("From nothing to a network")
    await harness.votes("in peace", 10)
    await scale_observers(harness)
    kill = "kubectl delete pod validator-2 --grace-period=0 --force --wait=false"
    await harness.votes("a validator's pod killed", 30, lambda: harness.shell(kill))
    if harness.engine:
        await harness.votes("a host cut off for 20 s, with all that it has", 45, harness.cut_off)
    await harness.votes("a validator's volume lost", 45, lambda: harness.page("When something is lost"))
    await harness.votes("a validator backed up, another restored", 60, lambda: harness.page("Backups of the chain"))
    harness.reclaim_volumes()
    lose_two = partial(harness.lose_volumes, "validator-2 validator-3", "When a quorum's volumes are lost")
    await harness.votes("two validators' volumes lost", 60, lose_two)
    harness.lose_volumes("validator-1 validator-2 validator-3 gateway-1 gateway-2", "When all volumes are lost")
    await harness.votes("all volumes lost, and a backup restored before", 10)
    assert harness.shell(FIRST_TOTAL) == f"{10 * RATE:.0f}", "the backup had all ballots of the first election"
    harness.reclaim_volumes()
    await harness.votes("rolling restart of the validators", 90, lambda: harness.shell(f"kind=validator{NEXT_RELEASE}"))
    await harness.votes("rolling restart of two gateways", 45, lambda: harness.shell(f"kind=gateway{NEXT_RELEASE}"))
    await harness.votes("newer rules decided, and in force", 45, lambda: harness.shell(NEWER_RULES))
    await harness.votes("a host drained, and back after 10 s", 45, lambda: harness.shell(DRAIN))
    harness.shell(ONE_GATEWAY)
    await harness.votes("restart of a single gateway", 45, lambda: harness.shell("kubectl delete pod gateway-1"))
    await harness.votes("a third gateway added", 45, lambda: harness.page("More gateways"))
    if harness.engine:
        await harness.votes("a host lost for good", 60, lambda: harness.cut_off(for_good=True))
    harness.shell("helm uninstall psephos --wait")
    harness.page("Several organisations")
    await harness.votes("three organisations, each with a validator", 10, organisation="org-1")


def main(arguments: list[str]) -> int:
    """Run the test, and return 0 if all steps pass. If no cluster is available, print a message and return 0 too."""
    if arguments[:1] == ["--votes"]:
        url, key, election, seconds = arguments[1:]
        voting = Voting(url, key, int(election), float(seconds)).run()
        # The timeout ends this subprocess even if the test has failed and the gateway never answers again.
        say(asyncio.run(asyncio.wait_for(voting, float(seconds) + 600)))
        return 0
    engine = str(Path(arguments[0]).resolve()) if arguments else None
    found = subprocess.run([engine, "up"] if engine else ["sh", "-c", "kubectl version"], check=False).returncode
    if found:
        say("test-kubernetes: NOT RUN: no cluster answers, and none can be started here")
        return 0 if found == 3 or not engine else 1
    try:
        if engine:
            subprocess.run([engine, "load", f"psephos:{VERSION}"], check=True)
        with tempfile.TemporaryDirectory() as folder:
            harness = KubernetesHarness(Path(folder), engine)
            if harness.shell("kubectl get secret --ignore-not-found validator-keys"):
                say("test-kubernetes: the cluster holds a network already, which is left alone")
                return 1
            try:
                # Without an engine, no host can be lost, so that section of the page is not run.
                with witness("tests/kubernetes/run.py") if engine else nullcontext():
                    asyncio.run(run_steps(harness))
            finally:
                harness.shell(LEFT_BEHIND)
    finally:
        if engine:
            subprocess.run([engine, "down"], check=False)
    say("test-kubernetes: passed")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
