"""What `psephos genesis --ipv6` writes works on machines without any IPv4 address, with real nginx and Prometheus."""

import json
import shutil
from pathlib import Path

import pytest

from tests.netns.machines import TOOLS, running_machines
from tests.support.cluster.processes import until

LACKING = [name for name in TOOLS if not shutil.which(name)]
pytestmark = [
    pytest.mark.netns,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(LACKING), reason=f"NOT RUN: {', '.join(LACKING)} not installed"),
]

ADDRESSES = {"host-1": "fd01::1", "host-2": "fd01::2", "host-5": "fd01::5", "admin": "fd01::9"}
INSTALL = """
ip -4 address flush dev eth0
ip -4 address flush dev lo
ip address add {address}/64 dev eth0 nodad
printf '::1 localhost\\nfd01::2 host-2\\n' > /etc/hosts
ln -sf /opt/psephos/.venv/bin/psephos /usr/local/bin/
useradd --system psephos
cp /opt/psephos/deploy/systemd/* /etc/systemd/system/
"""
START = """
ssh host-5 ip address add fd01::55/64 dev eth0 nodad
openssl req -x509 -newkey ed25519 -nodes -subj /CN=six -addext subjectAltName=IP:fd01::5,IP:fd01::55 \\
    -keyout key.pem -out chain.pem
scp *.pem host-5:/etc/ssl/psephos/
cat chain.pem >> /etc/ssl/certs/ca-certificates.crt
key() { ssh $1 psephos keys new --folder /srv/psephos/$2 --kind $2; }
psephos genesis --data-dir network --chain-id 4711 --ipv6 --open-metrics --bootnode '[fd01::1]' \\
    --validator "$(key host-1 validator)@[fd01::1]" --validator "$(key host-2 validator)@host-2" \\
    --gateway "$(key host-5 gateway)@[fd01::5]" --public-url 'https://[fd01::5]' --shared-url 'https://[fd01::55]'
psephos api-key backend --scope vote --data-dir network > api.key
start() { scp network/$3/* $1:/srv/psephos/$2/ && ssh $1 systemctl enable --now psephos-$2; }
ssh host-1 mkdir /srv/psephos/bootnode
start host-1 bootnode bootnode
start host-1 validator validator-1
start host-2 validator validator-2
start host-5 gateway gateway
scp network/gateway/nginx.conf host-5:/etc/nginx/conf.d/psephos.conf
ssh host-5 'nft -f /opt/psephos/deploy/proxy/connections.nft && systemctl restart nginx'
ip address add 127.0.0.1/8 dev lo  # without it, Prometheus and its exporter listen on IPv4 only
cp network/prometheus.yml /opt/psephos/deploy/helm/alerts.yml /etc/prometheus/
systemctl restart prometheus prometheus-blackbox-exporter
curl -fsS --retry 90 --retry-delay 2 --retry-all-errors 'https://[fd01::5]/ready?max_level=1'
"""
VOTE = """
post() { curl -fsS "$1" -H "X-API-Key: $(cat api.key)" -H 'Prefer: wait=60' --json "$2"; }
post 'https://[fd01::5]/api/elections' '{"election_id": 9, "title": "Trial", "options": ["yes", "no"]}' > /dev/null
post 'https://[fd01::55]/api/votes/submit' '{"election_id": 9, "voter_id": "ada", "choice": "yes"}'
"""
BACKUP = """
cp /run/machines/host-1.pid /run/machines/fd01::1.pid  # our ssh knows machines by these files
VALIDATORS='fd01::1 host-2' GATEWAYS=host-5 /opt/psephos/deploy/backup/backup.sh
"""
COUNTED_CALLERS = "exec 3<> /dev/tcp/fd01::5/443; ssh host-5 nft list set inet psephos callers6"
STATUS = "SSL_CERT_FILE=chain.pem psephos status --json --data-dir network"
ALL_ARE_UP = 'sum(up{job=~"psephos-(node|gateway|bootnode)"}) == 4 and sum(probe_success) == 3'


def test_a_network_runs_without_ipv4(tmp_path: Path) -> None:
    with running_machines(tmp_path) as machines:
        for name, address in ADDRESSES.items():
            machines.run(name, INSTALL.format(address=address))
        machines.run("admin", START)
        assert json.loads(machines.run("admin", VOTE))["status"] == "confirmed"
        assert [row["state"] for row in json.loads(machines.run("admin", STATUS))["processes"]] == ["running"] * 4
        machines.run("host-1", "psephos status --once")
        assert "/chain.tgz" in machines.run("admin", BACKUP)
        assert "fd01:: ct count" in machines.run("admin", COUNTED_CALLERS)
        query = f"curl -s http://localhost:9090/api/v1/query --data-urlencode 'query={ALL_ARE_UP}' || true"
        until(lambda: '"value"' in machines.run("admin", query), 120, "Prometheus reaches all processes and URLs")
