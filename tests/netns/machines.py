"""The empty machines that docs/guides/production.md begins with, each a network namespace with a disk of its own.

A machine's disk is a copy-on-write view of ours, in memory, so commands use their real paths, users and ports. Only
`ssh`, `systemctl` and `journalctl` are stand-ins, from `bin/`. To try the page by hand, run this module as root.
"""

import os
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.netns.namespaces import Namespaces, space, tool
from tests.support.cluster.processes import ROOT

NAMES = (*(f"host-{number}" for number in range(1, 9)), "admin")
PUBLIC = {"vote-1.example": "host-5", "vote-2.example": "host-6", "vote-3.example": "host-7"}
SHARED = "vote.example"  # it has a record for host-5, and then one for host-6
EXPORTERS = ("prometheus-blackbox-exporter", "prometheus-node-exporter")
TOOLS = ("nginx", "nft", "prometheus", *EXPORTERS, "openssl", "curl", "scp", "make", "nsenter", "setpriv", "useradd")

# The arguments: the machine's name, the folder that all machines share, this checkout, its Python, and that Python's
# file of certificate authorities. A Python from conda has its own, and does not read the system's.
_BOOT = """
disk=$2/disk root=$2/disk/root
mount -t tmpfs -o size=16g disk "$disk"
overlay() {
    mkdir -p "$disk/$1/upper" "$disk/$1/work" "$root$2"
    mount -t overlay disk -o "lowerdir=$2,upperdir=$disk/$1/upper,workdir=$disk/$1/work" "$root$2"
}
overlay system /
for folder in /root /home /run /srv /opt /tmp /var/lib/prometheus; do
    mount -t tmpfs -o size=16g disk "$root$folder"
done
overlay python "$4"
overlay checkout "$3"
for folder in /proc /dev; do mount --rbind $folder "$root$folder"; done
mkdir -p "$root/run/machines" "$root/home/operator" "$root/var/lib/prometheus/node-exporter"
mount --bind "$2" "$root/run/machines"
hostname "$1"
exec chroot "$root" sh -ec '
    [ -e /opt/psephos ] || ln -s "$0" /opt/psephos
    for name in ssh scp systemctl journalctl; do ln -sf /run/machines/$name /usr/local/bin/; done
    cp /run/machines/hosts /etc/hosts
    : > /etc/resolv.conf
    mkdir -p /etc/ssl/psephos
    cp /run/machines/*.pem /etc/ssl/psephos
    cat /run/machines/chain.pem >> /etc/ssl/certs/ca-certificates.crt
    [ ! -f "$1" ] || cat /run/machines/chain.pem >> "$1"
    cd /home/operator
    echo booted
    exec cat' "$3" "$5"
"""


class Machines:
    """The running machines. `folder` has the `ssh` that enters them, and their certificate `chain.pem`."""

    def __init__(self, folder: Path, addresses: dict[str, str], stack: ExitStack) -> None:
        self.folder = folder
        self.addresses = addresses
        self._stack = stack

    def boot(self, name: str) -> None:
        """Start a machine with a new disk. It runs until `stack` closes."""
        tool("ip", "-n", space(name), "link", "set", "eth0", "up")
        line = ["ip", "netns", "exec", space(name), "unshare", "--mount", "--uts", "sh", "-ec", _BOOT, "boot"]
        line += [name, str(self.folder), str(ROOT), sys.base_prefix, ssl.get_default_verify_paths().openssl_cafile]
        init = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, umask=0o022)
        self._stack.enter_context(init)
        self._stack.callback(self.destroy, name)
        assert init.stdout is not None
        assert init.stdout.readline() == b"booted\n", f"{name} does not boot: it needs overlayfs"
        (self.folder / f"{name}.pid").write_text(str(init.pid))

    def run(self, name: str, script: str, code: int = 0) -> str:
        """Run commands as root, up to the first that fails. Checks the exit code, and returns their standard output."""
        line = [str(self.folder / "ssh"), name, f"set -euo pipefail\n{script}"]
        done = subprocess.run(line, input="", capture_output=True, text=True, timeout=600, check=False)
        assert done.returncode == code, f"{name}$ {script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def destroy(self, name: str) -> None:
        """Unplug a machine, and kill all its processes. Its disk is lost with them."""
        tool("ip", "-n", space(name), "link", "set", "eth0", "down")
        (self.folder / f"{name}.pid").unlink(missing_ok=True)
        while pids := subprocess.check_output(["ip", "netns", "pids", space(name)]).split():
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)


@contextmanager
def running_machines(folder: Path) -> Iterator[Machines]:
    """Boot all machines, with their names, the checkout, and a certificate that they trust."""
    namespaces = Namespaces(NAMES)
    shutil.copytree(Path(__file__).with_name("bin"), folder, dirs_exist_ok=True)
    (folder / "disk").mkdir()
    public = {name: namespaces.addresses[host] for name, host in PUBLIC.items()}
    names = {"localhost": "127.0.0.1", "factory.example": namespaces.addresses["admin"]} | namespaces.addresses | public
    records = [*names.items(), *((SHARED, namespaces.addresses[host]) for host in ("host-5", "host-6"))]
    (folder / "hosts").write_text("".join(f"{address} {name}\n" for name, address in records))
    subjects = f"subjectAltName=DNS:{SHARED}," + ",".join(
        f"DNS:{name},IP:{address}" for name, address in public.items()
    )
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext"
    tool(*request.split(), subjects, "-keyout", f"{folder}/key.pem", "-out", f"{folder}/chain.pem")
    with ExitStack() as stack:
        stack.callback(namespaces.destroy)
        namespaces.build()
        machines = Machines(folder, namespaces.addresses, stack)
        for name in NAMES:
            machines.boot(name)
        yield machines


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), tempfile.TemporaryDirectory() as shared, running_machines(Path(shared)):
        print(f"Enter with: {shared}/ssh admin [COMMAND]. End with Ctrl-C, or: kill {os.getpid()}", flush=True)  # noqa: T201
        signal.pause()
