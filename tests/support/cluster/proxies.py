"""Runs Debian's Varnish, nginx and Caddy in front of a test network. A test that lacks its proxy is skipped."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

from tests.support.cluster.processes import free_ports, until
from tests.support.harness.system import tool

USER = "ann"
PASSWORD = "telltale"
REDIRECT = "https://login.example/start"


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def _running(line: list[str], port: int, folder: Path) -> Iterator[str]:
    """Yields the proxy's URL. Its output goes to `proxy.log` in `folder`."""
    log = folder / "proxy.log"
    environment = {"HOME": str(folder), "PATH": "/usr/bin:/bin"}
    with log.open("wb") as output, subprocess.Popen(line, env=environment, stdout=output, stderr=output) as process:
        try:
            until(lambda: _listens(port) or process.poll() is not None, 60, f"{line[0]} listens")
            assert process.poll() is None, log.read_text()
            yield f"http://127.0.0.1:{port}"
        finally:
            process.terminate()


@contextmanager
def varnish(url: str) -> Iterator[str]:
    """Varnish with its defaults, in front of `url`."""
    port = free_ports(1)
    with TemporaryDirectory() as folder:
        options = f"-F -j none -T none -n {folder} -a 127.0.0.1:{port} -b {urlsplit(url).netloc}"
        with _running([tool("varnishd"), *options.split()], port, Path(folder)) as proxy:
            yield proxy


@contextmanager
def nginx_with_password(url: str, folder: Path) -> Iterator[str]:
    """nginx in front of `url`. It demands USER and PASSWORD, but redirects all paths below /moved."""
    port = free_ports(1)
    (folder / "users").write_text(f"{USER}:{{PLAIN}}{PASSWORD}\n")
    paths = "".join(f"{one}_temp_path {one};" for one in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {paths}
            map $http_upgrade $upgrade {{ default upgrade; "" ""; }}
            server {{
                listen 127.0.0.1:{port};
                location /moved {{ return 301 {REDIRECT}?back=$request_uri; }}
                location / {{
                    auth_basic members; auth_basic_user_file users;
                    proxy_pass {url}; proxy_http_version 1.1; proxy_set_header Host $http_host;
                    proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $upgrade;
                }}
            }}
        }}""")
    with _running([tool("nginx"), "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"], port, folder) as proxy:
        yield proxy


@contextmanager
def caddy(recipe: str, url: str, folder: Path) -> Iterator[str]:
    """Caddy with a Caddyfile for vote.example, but without HTTPS, and in front of `url`."""
    port = free_ports(1)
    text = recipe.replace("vote.example", f"http://127.0.0.1:{port}").replace("127.0.0.1:8000", urlsplit(url).netloc)
    (folder / "Caddyfile").write_text(text.replace("{", "{\nadmin off", 1))  # its port is fixed
    with _running([tool("caddy"), "run", "--config", str(folder / "Caddyfile")], port, folder) as proxy:
        yield proxy


def with_password(url: str, password: str = PASSWORD) -> str:
    return url.replace("://", f"://{USER}:{password}@")
