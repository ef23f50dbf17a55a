"""Checks the Helm chart in deploy/helm with files from `psephos genesis` and with the real settings loaders."""

import os
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]

from bootnode.config import load_config as load_bootnode
from gateway.config import load_config as load_gateway
from node.config import load_config as load_node
from psephos.cli import main
from serving.version import VERSION

CHART = Path(__file__).resolve().parents[2] / "deploy" / "helm"
FILES = {
    "genesis": "genesis.json",
    "nodeConfig": "validator-1/node.toml",
    "bootnodeConfig": "bootnode/bootnode.toml",
    "gatewayConfig": "gateway-1/gateway.toml",
}
LOADERS: dict[str, Callable[[Path], Any]] = {
    "node": load_node,
    "gateway": load_gateway,
    "bootnode": load_bootnode,
}

pytestmark = pytest.mark.skipif(shutil.which("helm") is None, reason="NOT RUN: helm is not installed")

Objects = dict[tuple[str, str], dict[str, Any]]


def helm(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run helm; the commands used here need no cluster."""
    return subprocess.run(["helm", *arguments], capture_output=True, text=True, timeout=60, check=False)


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files of a network of three validators and two gateways."""
    folder = tmp_path_factory.mktemp("chart") / "network"
    hosts = [f"--validator=0x{n:040x}@validator-{n}" for n in (1, 2, 3)]
    hosts += [f"--gateway=0x{n + 8:040x}@gateway-{n}" for n in (1, 2)]
    assert main(["genesis", f"--data-dir={folder}", *hosts, "--bootnode=bootnode"]) == 0
    return folder


def render(network: Path, *values: str) -> Objects:
    """The objects that the chart would install, by kind and name."""
    files = ",".join(f"{value}={network / name}" for value, name in FILES.items())
    done = helm(
        "template", "psephos", str(CHART), "--namespace", "polls", "--set-file", files, "--set", ",".join(values)
    )
    assert done.returncode == 0, done.stderr
    return {(found["kind"], found["metadata"]["name"]): found for found in yaml.safe_load_all(done.stdout) if found}


def pod_of(workload: dict[str, Any]) -> dict[str, Any]:
    pod: dict[str, Any] = workload["spec"]["template"]
    return pod


def settings_in(pod: dict[str, Any], name: str, objects: Objects, folder: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Load the settings as the process in pod `name` would. Raises ConfigError if they are invalid."""
    container = pod["spec"]["containers"][0]
    fields = {"metadata.name": name, "metadata.namespace": "polls"}
    known: dict[str, str] = {}
    for variable in container["env"]:
        field = variable["valueFrom"]["fieldRef"]["fieldPath"] if "valueFrom" in variable else None
        text = fields[field] if field else variable["value"]
        assert variable["name"] not in known
        known[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: known[found[1]], text)
    for variable_name, value in known.items():
        monkeypatch.setenv(variable_name, value)
    kind, option, path = container["args"]
    assert option == "--config"
    mounted = {mount["mountPath"]: mount.get("subPath") for mount in container["volumeMounts"]}
    file = folder / Path(path).name
    file.write_text(objects["ConfigMap", "psephos"]["data"][mounted[path]])
    return LOADERS[kind](file)


@pytest.mark.parametrize(
    "value", ["gateway.replicas=5", "validators.storage.sise=1Gi", "monitor=1", "gateway.count=-1"]
)
def test_chart_schema_refuses_invalid_values(network: Path, value: str) -> None:
    files = ",".join(f"{one}={network / name}" for one, name in FILES.items())
    done = helm("template", "psephos", str(CHART), "--set-file", files, "--set", value)
    assert (done.returncode, "values don't meet the specifications" in done.stderr) == (1, True), done.stderr


def test_chart_passes_helm_lint() -> None:
    done = helm("lint", "--strict", str(CHART))
    assert done.returncode == 0, done.stdout + done.stderr
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION


def test_settings_of_all_pods_are_valid_and_consistent(
    network: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    anonymous = "gateway.env.PSEPHOS_GATEWAY_ALLOW_ANONYMOUS=true"  # without this, the gateway needs API keys
    objects = render(network, "validators.domain=example.org", "validators.hosts={rpc.example.org}", anonymous)
    with monkeypatch.context() as patch:
        pod = pod_of(objects["StatefulSet", "validator"])
        node = settings_in(pod, "validator-2", objects, tmp_path, patch)
    assert (node.name, node.p2p.advertise) == ("validator-2", "validator-2.example.org:30303")
    assert {"validator-2.polls", "validators", "validator-2.example.org", "rpc.example.org"} <= set(node.rpc.hosts)
    with monkeypatch.context() as patch:
        pod = pod_of(objects["StatefulSet", "gateway"])
        gateway = settings_in(pod, "gateway-2", objects, tmp_path, patch)
    assert gateway.name == "gateway-2"
    with monkeypatch.context() as patch:
        settings_in(pod_of(objects["Deployment", "bootnode"]), "bootnode", objects, tmp_path, patch)
    for validator in gateway.validators:
        host, port = re.fullmatch(r"http://(.+):(\d+)", str(validator.rpc_url).rstrip("/")).groups()  # type: ignore[union-attr]
        service = objects["Service", host]["spec"]
        assert service["selector"] == {"statefulset.kubernetes.io/pod-name": host}
        assert int(port) in {entry["port"] for entry in service["ports"]}


def test_user_variables_override_the_charts_defaults(network: Path) -> None:
    objects = render(network, "validators.env.PSEPHOS_NODE_METRICS__BIND=127.0.0.1:9700")
    container = pod_of(objects["StatefulSet", "validator"])["spec"]["containers"][0]
    binds = [variable["value"] for variable in container["env"] if variable["name"] == "PSEPHOS_NODE_METRICS__BIND"]
    assert binds == ["127.0.0.1:9700"]


@pytest.mark.slow
def test_gateways_take_the_callback_secret_of_the_keys_only_if_it_is_there(
    network: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec = pod_of(render(network, "gateway.keys=ours")["StatefulSet", "gateway"])["spec"]
    (container,) = spec["containers"]
    (volume,) = (one for one in spec["volumes"] if one.get("secret", {}).get("optional"))
    (mount,) = (one for one in container["volumeMounts"] if one["name"] == volume["name"])
    (item,) = volume["secret"]["items"]
    assert (volume["secret"]["secretName"], item["key"]) == ("ours", "callback.secret")
    assert "subPath" not in mount, "Kubernetes would make a folder of a missing key"
    (tmp_path / "psephos").write_text('#!/bin/sh\necho "$@"; env\n')
    (tmp_path / "psephos").chmod(0o755)
    config = tmp_path / "gateway.toml"
    config.write_text((network / FILES["gatewayConfig"]).read_text() + '[callbacks]\nhosts = ["factory"]\n')
    monkeypatch.setenv("PSEPHOS_GATEWAY_ALLOW_ANONYMOUS", "true")

    def secret_in_use() -> Path:
        words = [word.replace(mount["mountPath"], str(tmp_path / "mounted")) for word in container["command"]]
        path = {"PATH": f"{tmp_path}:{os.defpath}"}
        arguments, *variables = subprocess.check_output(words + container["args"], env=path, text=True).splitlines()
        assert arguments.split() == container["args"]
        for variable in (one for one in variables if one.startswith("PSEPHOS")):
            monkeypatch.setenv(*variable.split("="))
        callbacks = load_gateway(config).callbacks
        assert callbacks.hosts == ("factory",)
        return callbacks.secret

    (tmp_path / "mounted").mkdir()
    assert secret_in_use() == tmp_path / "callback.secret"
    (tmp_path / "mounted" / item["path"]).touch()
    assert secret_in_use() == tmp_path / "mounted" / item["path"]


def test_every_pod_is_locked_down(network: Path) -> None:
    workloads = [found for (kind, _), found in render(network).items() if kind in ("StatefulSet", "Deployment")]
    assert len(workloads) == 3
    for workload in workloads:
        spec = pod_of(workload)["spec"]
        assert spec["automountServiceAccountToken"] is False
        assert spec["securityContext"]["runAsNonRoot"] is True
        (container,) = spec["containers"]
        security = container["securityContext"]
        assert security["readOnlyRootFilesystem"] is True
        assert security["allowPrivilegeEscalation"] is False
        assert security["capabilities"] == {"drop": ["ALL"]}
        assert container["resources"]["limits"]["memory"]


def test_a_changed_file_restarts_only_the_pods_that_read_it(network: Path, tmp_path: Path) -> None:
    other = tmp_path / "network"
    shutil.copytree(network, other)
    with (other / FILES["gatewayConfig"]).open("a") as file:
        file.write("# another API key\n")
    before, after = render(network), render(other)
    workloads = [key for key in before if key[0] in ("StatefulSet", "Deployment")]
    assert [key for key in workloads if pod_of(before[key]) != pod_of(after[key])] == [("StatefulSet", "gateway")]


def test_organisation_can_install_only_its_own_validator(network: Path) -> None:
    objects = render(network, "validators.first=2", "validators.count=1", "gateway.count=0", "bootnode.enabled=false")
    assert {name for kind, name in objects if kind in ("StatefulSet", "Deployment")} == {"validator"}
    assert objects["StatefulSet", "validator"]["spec"]["ordinals"] == {"start": 2}
    assert {name for kind, name in objects if kind == "Service"} == {"validators", "validator-2"}
    assert set(objects["ConfigMap", "psephos"]["data"]) == {"genesis.json", "node.toml"}


def test_prometheus_operator_gets_the_alerts_and_the_dashboard(network: Path) -> None:
    objects = render(network, "monitoring.operator=true")
    alerts = CHART / "alerts.yml"
    assert objects["PrometheusRule", "psephos"]["spec"] == yaml.safe_load(alerts.read_text())
    assert '"Psephos"' in objects["ConfigMap", "psephos-dashboard"]["data"]["psephos.json"]
    assert ("PodMonitor", "psephos") in objects


def test_error_names_the_missing_file() -> None:
    done = helm("template", "psephos", str(CHART))
    assert done.returncode != 0
    assert "genesis is missing: --set-file genesis=network/genesis.json" in done.stderr


def test_guards_are_resumed_only_on_request_and_on_the_validators_own_volume(network: Path) -> None:
    assert "initContainers" not in pod_of(render(network)["StatefulSet", "validator"])["spec"]
    pod = pod_of(render(network, "validators.resumeGuards=true")["StatefulSet", "validator"])["spec"]
    (resume,), (validator,) = pod["initContainers"], pod["containers"]
    assert f"psephos guard resume {Path(validator['args'][-1]).parent} --yes ||" in resume["command"][-1]
    assert validator["image"] == f"psephos:{VERSION}"
    for field in ("image", "securityContext", "volumeMounts"):
        assert resume[field] == validator[field]
    assert resume["env"] == validator["env"][:1], "the pod's name selects its key"
    above = render(network, "validators.resumeGuards=true,validators.resumeAbove=12345678")["StatefulSet", "validator"]
    assert "--yes --above 12345678 ||" in pod_of(above)["spec"]["initContainers"][0]["command"][-1]


@pytest.mark.slow
def test_network_policies_open_the_pods_ports_and_keep_untrusted_clients_from_json_rpc(network: Path) -> None:
    objects = render(network, "networkPolicy.rpcFrom[0].ipBlock.cidr=192.0.2.0/24")
    policies = [found["spec"] for (kind, _), found in objects.items() if kind == "NetworkPolicy"]
    sources: dict[int, object] = {}
    for pod in (pod_of(found) for (kind, _), found in objects.items() if kind in ("StatefulSet", "Deployment")):
        (policy,) = (one for one in policies if one["podSelector"]["matchLabels"] == pod["metadata"]["labels"])
        opened = {port["port"]: rule.get("from") for rule in policy["ingress"] for port in rule["ports"]}
        assert set(opened) == {port["containerPort"] for port in pod["spec"]["containers"][0]["ports"]}
        sources |= opened
    assert {port for port, allowed in sources.items() if not allowed} == {8000, 30300, 30303}
    gateways = {"namespaceSelector": {}, "podSelector": objects["StatefulSet", "gateway"]["spec"]["selector"]}
    assert sources[8001] == [{"podSelector": {}}, gateways, {"ipBlock": {"cidr": "192.0.2.0/24"}}]
    for off in ("networkPolicy.enabled=false", "networkPolicy=null"):  # null: `--reuse-values` of release 1.0.0
        assert "NetworkPolicy" not in {kind for kind, _ in render(network, off)}


@pytest.mark.slow
def test_gateways_are_rewound_only_on_request_and_on_their_own_volume(network: Path) -> None:
    assert "initContainers" not in pod_of(render(network)["StatefulSet", "gateway"])["spec"]
    pod = pod_of(render(network, "gateway.rewind=true")["StatefulSet", "gateway"])["spec"]
    (rewind,), (gateway,) = pod["initContainers"], pod["containers"]
    assert rewind["args"] == ["rewind", str(Path(gateway["args"][-1]).parent), "--yes"]
    for field in ("image", "securityContext", "volumeMounts", "env"):
        assert rewind[field] == gateway[field]


@pytest.mark.slow
def test_a_journal_is_repaired_on_request_and_before_a_rewind(network: Path) -> None:
    pod = pod_of(render(network, "gateway.repair=true", "gateway.rewind=true")["StatefulSet", "gateway"])["spec"]
    repair, rewind = pod["initContainers"]
    assert repair == rewind | {"name": "repair", "args": ["journal", "repair", rewind["args"][1]]}


def test_a_recovery_point_restarts_every_pod(network: Path, tmp_path: Path) -> None:
    recovered = shutil.copytree(network, tmp_path / "network")
    assert main(["recovery", str(recovered / "genesis.json"), "--height=1", "--timestamp=1", "--yes"]) == 0
    before, after = render(network), render(recovered)
    workloads = [name for name in before if name[0] in ("StatefulSet", "Deployment")]
    assert len(workloads) == 3
    for name in workloads:
        assert pod_of(before[name])["metadata"]["annotations"] != pod_of(after[name])["metadata"]["annotations"]


OBSERVERS = [f"0x{number:040x}" for number in (21, 22, 23)]
ADMITTED = f"observers.addresses={{{','.join(OBSERVERS)}}}"


@pytest.mark.slow
def test_observers_are_admitted_once_and_scaling_changes_nothing_else(
    network: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert render(network) == render(network, "observers=null"), "as with `--reuse-values` of an earlier release"
    none = render(network, ADMITTED)
    assert set(none) == set(render(network))
    fixed = render(network, ADMITTED, "observers.count=2")
    scaled = render(network, ADMITTED, "observers.autoscaling.enabled=true")
    assert all(none[name] == fixed[name] == scaled[name] for name in none)
    assert fixed["StatefulSet", "observer"]["spec"]["replicas"] == 2
    assert "replicas" not in scaled["StatefulSet", "observer"]["spec"]
    assert set(scaled) - set(fixed) == {("HorizontalPodAutoscaler", "observer")}
    assert scaled["HorizontalPodAutoscaler", "observer"]["spec"]["scaleTargetRef"]["name"] == "observer"
    assert set(scaled["StatefulSet", "observer"]["spec"]["persistentVolumeClaimRetentionPolicy"].values()) == {"Retain"}
    with monkeypatch.context() as patch:
        validator = settings_in(pod_of(none["StatefulSet", "validator"]), "validator-1", none, tmp_path, patch)
    assert validator.p2p.observers == OBSERVERS
    observer = settings_in(pod_of(fixed["StatefulSet", "observer"]), "observer-2", fixed, tmp_path, monkeypatch)
    assert not observer.sign
    assert observer.rpc.limits.reading_share > validator.rpc.limits.reading_share
    assert {"rpc", "rpc.polls"} <= set(observer.rpc.hosts)


def test_observers_have_their_own_services_secret_and_policy(network: Path) -> None:
    objects = render(network, ADMITTED, "observers.count=1", "networkPolicy.rpcFrom[0].ipBlock.cidr=192.0.2.0/24")
    pod = pod_of(objects["StatefulSet", "observer"])
    selecting = set()
    for (kind, name), found in objects.items():
        if kind in ("Service", "PodDisruptionBudget", "NetworkPolicy"):
            selector = found["spec"].get("selector") or found["spec"]["podSelector"]
            if selector.get("matchLabels", selector).items() <= pod["metadata"]["labels"].items():
                selecting.add(name)
    assert selecting == {"rpc", "observers", "psephos-observer"}
    assert objects["Service", "rpc"]["spec"]["sessionAffinity"] == "ClientIP"
    assert "publishNotReadyAddresses" not in objects["Service", "rpc"]["spec"]
    assert pod["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/ready"
    assert [volume["secret"]["secretName"] for volume in pod["spec"]["volumes"] if "secret" in volume] == [
        "observer-keys"
    ]
    own, validators = (objects["NetworkPolicy", f"psephos-{name}"]["spec"]["ingress"] for name in ("observer", "node"))
    assert own == validators


def test_chart_refuses_to_leave_an_observer_out(network: Path, tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="has 3 addresses, expected one for each of up to 4"):
        render(network, ADMITTED, "observers.autoscaling.enabled=true", "observers.autoscaling.maxReplicas=4")
    other = shutil.copytree(network, tmp_path / "network")
    config = other / FILES["nodeConfig"]
    config.write_text(config.read_text().replace("# observers =", "observers ="))
    with pytest.raises(AssertionError, match="move those addresses"):
        render(other, ADMITTED)
