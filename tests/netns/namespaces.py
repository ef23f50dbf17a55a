"""Network namespaces for real processes, where tests cut links with iptables."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from itertools import permutations
from pathlib import Path

from cluster.network import Process
from cluster.processes import ProcessTable

TOOLS = ("ip", "iptables")
SUBNET = f"10.213.{os.getpid() % 250}"
TAG = f"ps{os.getpid() % 100_000}"  # short, because a device name is limited to 15 characters
HUB = f"{TAG}h"


def tool(*arguments: str) -> None:
    """Run ip or iptables. If it fails, raise an error with its output."""
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=30, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(arguments)}: {done.stderr.strip()}")


def missing() -> str:
    """The reason why these tests cannot run on this machine, or ""."""
    lacking = [name for name in TOOLS if shutil.which(name) is None]
    if lacking:
        return f"{' and '.join(lacking)} not installed (Debian: apt install iproute2 iptables)"
    if os.geteuid() != 0:
        return "not root"
    try:
        tool("ip", "netns", "add", f"{TAG}probe")
    except RuntimeError as error:
        return str(error)
    try:
        tool("ip", "netns", "exec", f"{TAG}probe", "iptables", "-A", "INPUT", "-s", f"{SUBNET}.1", "-j", "DROP")
    except RuntimeError as error:
        return str(error)
    finally:
        tool("ip", "netns", "del", f"{TAG}probe")
    return ""


class NamespacedTable(ProcessTable):
    """Starts each process in its own network namespace, which is named after the process."""

    def command(self, process: Process, config: Path) -> list[str]:
        """The usual command, run in the process's namespace."""
        return ["ip", "netns", "exec", space(process.name), *super().command(process, config)]


def space(name: str) -> str:
    """The name of a process's namespace."""
    return f"{TAG}-{name}"


def cable(number: int) -> str:
    """The name of the bridge-side device of the veth pair (virtual cable) for process `number`."""
    return f"{TAG}v{number}"


class Namespaces:
    """One namespace per process, each linked to a bridge by a veth pair. `addresses` maps process names to IPs."""

    def __init__(self, names: Sequence[str]) -> None:
        self.addresses = {name: f"{SUBNET}.{number}" for number, name in enumerate(names, 1)}
        self._made: list[str] = []

    def build(self) -> None:
        """Create the bridge, the namespaces, and the veth pairs that connect them. Raises RuntimeError."""
        tool("ip", "link", "add", HUB, "type", "bridge")
        tool("ip", "addr", "add", f"{SUBNET}.254/24", "dev", HUB)
        tool("ip", "link", "set", HUB, "up")
        for number, (name, address) in enumerate(self.addresses.items(), 1):
            inner, outer = "eth0", cable(number)
            tool("ip", "netns", "add", space(name))
            self._made.append(name)
            tool("ip", "link", "add", outer, "type", "veth", "peer", "name", inner, "netns", space(name))
            tool("ip", "link", "set", outer, "master", HUB, "up")
            tool("ip", "-n", space(name), "addr", "add", f"{address}/24", "dev", inner)
            tool("ip", "-n", space(name), "link", "set", inner, "up")
            tool("ip", "-n", space(name), "link", "set", "lo", "up")

    def destroy(self) -> None:
        """Remove everything that `build` has created."""
        cables = [["link", "del", cable(number)] for number in range(1, len(self.addresses) + 1)]
        spaces = [["netns", "del", space(name)] for name in self._made]
        # Delete the veth pairs explicitly, because deleting a namespace removes its pair only after a delay.
        for what in (*cables, *spaces, ["link", "del", HUB]):
            subprocess.run(["ip", *what], capture_output=True, timeout=30, check=False)

    def cut(self, sender: str, receiver: str, *, share: float = 1.0) -> None:
        """Drop the packets from `sender` to `receiver`, or only a random `share` of them."""
        some = () if share >= 1 else ("-m", "statistic", "--mode", "random", "--probability", str(share))
        at = ("ip", "netns", "exec", space(receiver), "iptables", "-A", "INPUT")
        tool(*at, "-s", self.addresses[sender], *some, "-j", "DROP")

    def split(self, *groups: Sequence[str]) -> None:
        """Cut all links between processes of different groups."""
        for one, other in permutations(groups, 2):
            for sender in one:
                for receiver in other:
                    self.cut(sender, receiver)

    def heal(self) -> None:
        """Remove all cuts."""
        for name in self.addresses:
            tool("ip", "netns", "exec", space(name), "iptables", "-F", "INPUT")
