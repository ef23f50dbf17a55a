"""Renders the configuration of the programs around a production network: nginx and Prometheus."""

import json
import re
from urllib.parse import urlsplit

from cluster.configs import metrics_port
from cluster.network import COMMANDS, NetworkLayout, Process
from serving.network.endpoint import Endpoint, bracketed

NGINX_FILE = "nginx.conf"  # in a gateway's folder
PROMETHEUS_FILE = "prometheus.yml"  # in the network's folder

_NGINX = """\
# Written by psephos, for /etc/nginx/conf.d/ on the gateway's host.
map $http_upgrade ${upstream}_connection {{ default upgrade; "" ""; }}
upstream {upstream} {{ server {bind}; keepalive 64; }}
limit_conn_zone $binary_remote_addr zone={upstream}_requests:10m;

server {{
    {listen}
    server_name {names};
    ssl_certificate /etc/ssl/psephos/chain.pem;
    ssl_certificate_key /etc/ssl/psephos/key.pem;
    ssl_protocols TLSv1.2 TLSv1.3;
    access_log off;                     # addresses, times and queries could link voters to ballots
    error_log /dev/null;                # an error of any level quotes the address and the query, too
    client_max_body_size 8m;
    large_client_header_buffers 2 32k;  # browsers send the cookies of other programs, too
    limit_conn {upstream}_requests 3000;  # open requests of one address: an HTTP/2 connection carries many
    location / {{
        proxy_pass http://{upstream};
        proxy_http_version 1.1;
        proxy_set_header Host $http_host;
        proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection ${upstream}_connection;
        proxy_request_buffering off;    # else large bodies, with their voter ids, are written to disk
        proxy_max_temp_file_size 0;     # and so are large responses, with their voting codes
        proxy_read_timeout 330s;        # above the longest `Prefer: wait`
    }}
}}
"""

_PROMETHEUS = """\
# Written by psephos. Keep the jobs' names: the alerts select by them.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]  # deploy/helm/alerts.yml of the checkout, beside this file

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["localhost:9093"]

scrape_configs:
"""

_JOB = """\
  - job_name: psephos-{command}
    static_configs:
      - targets: {targets}
"""

_PROBE_JOB = """\
  - job_name: psephos-probe  # the blackbox exporter on this machine asks for /ready, through nginx
    metrics_path: /probe
    params: {module: [http_2xx]}
    relabel_configs:
      - {source_labels: [__address__], target_label: instance}
      - {source_labels: [__address__], target_label: __param_target, replacement: $1/ready}
      - {source_labels: [hostname], target_label: __param_hostname}
      - {target_label: __address__, replacement: "localhost:9115"}
    static_configs:
"""

_PROBES = """\
      - targets: {targets}
        labels: {labels}
"""
_NODE_EXPORTER = "localhost:9100"  # it shows the time of the last backup


def render_nginx(gateway: Process, shared_url: str = "") -> str:
    """The `server` that serves a gateway at its `public_url`, and at the network's `shared_url`."""
    urls = [urlsplit(url) for url in (gateway.public_url, shared_url) if url]
    ports = sorted({url.port or 443 for url in urls})
    families = ("", "[::]:") if gateway.is_ipv6 else ("",)  # voters may have either family
    return _NGINX.format(
        upstream="psephos_" + gateway.name.replace("-", "_"),  # two gateways may share an nginx
        bind=Endpoint(gateway.bind, gateway.port),
        listen="\n    ".join(f"listen {family}{port} ssl http2;" for port in ports for family in families),
        names=" ".join(dict.fromkeys(bracketed(url.hostname or "") for url in urls)),
    )


def render_prometheus(network: NetworkLayout) -> str:
    """A configuration in which each process is a target."""
    jobs: dict[str, list[str]] = {}
    for process in network:
        jobs.setdefault(COMMANDS[process.kind], []).append(str(Endpoint(process.host, metrics_port(network, process))))
    jobs["backup"] = [_NODE_EXPORTER]
    scraped = "".join(_JOB.format(command=name, targets=json.dumps(job)) for name, job in jobs.items())
    return _PROMETHEUS + scraped + _render_probes(network)


def _render_probes(network: NetworkLayout) -> str:
    """The job that probes each public URL, the shared name at each host, and that name wherever DNS leads."""
    urls = [process.public_url for process in network if process.public_url]
    if not urls:
        return ""
    groups = [(urls, {"route": "own"})]
    if network.shared_url:
        shared = urlsplit(network.shared_url)
        port = f":{shared.port}" if shared.port else ""
        hosts = [re.sub(r":\d+$", "", url) + port for url in urls]
        groups.append((hosts, {"route": "shared", "hostname": bracketed(shared.hostname or "")}))
        groups.append(([network.shared_url], {"route": "dns"}))
    return _PROBE_JOB + "".join(
        _PROBES.format(targets=json.dumps(targets), labels=json.dumps(labels)) for targets, labels in groups
    )


def production_files(network: NetworkLayout) -> dict[str, str]:
    """The texts by their paths in the network's folder. There are none without public URLs or open metrics."""
    files = {
        f"{process.name}/{NGINX_FILE}": render_nginx(process, network.shared_url)
        for process in network
        if process.public_url
    }
    if files or network.open_metrics:
        files[PROMETHEUS_FILE] = render_prometheus(network)
    return files
