"""Checks the web pages' scripts, then runs the JavaScript clients against a network of real processes."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.clients import generated, responses
from tests.support.cluster.processes import Cluster

FOLDER = Path(__file__).resolve().parent
NODE_MAJOR_MIN = 20
INSTALL_WITHIN_S = 600
TESTS_WITHIN_S = 900


def say(text: str) -> None:
    """Print a line for the person who runs the tests."""
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def node_major() -> int:
    """The major version of the installed Node.js, or 0 without Node.js."""
    if shutil.which("node") is None or shutil.which("npm") is None:
        return 0
    shown = subprocess.run(["node", "--version"], capture_output=True, text=True, check=True, timeout=60).stdout
    return int(shown.lstrip("v").partition(".")[0])


def install() -> None:
    """Install exactly the packages of the lock file, once, without running their install scripts."""
    lock, stamp = FOLDER / "package-lock.json", FOLDER / "node_modules" / ".installed-lock.json"
    if stamp.is_file() and stamp.read_bytes() == lock.read_bytes():
        return
    subprocess.run(["npm", "ci", "--ignore-scripts"], cwd=FOLDER, check=True, timeout=INSTALL_WITHIN_S)
    shutil.copyfile(lock, stamp)


def types() -> int:
    """Lint the web pages' scripts, and type-check them against the gateway's API. Returns the exit code."""
    responses.write()
    commands = (["npm", "run", script, "--silent"] for script in ("lint", "types"))
    return any(subprocess.run(one, cwd=FOLDER, check=False, timeout=TESTS_WITHIN_S).returncode for one in commands)


def test(script: str, *options: str) -> int:
    """Start a network with `options`, and run a script from package.json against it. Returns the exit code."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder) / "data")
        try:
            cluster.up(*options)
            node = cluster.data_dir / "validator-1"
            environment = {
                **os.environ,
                "PSEPHOS_RPC_URL": cluster.rpc_url(1),
                "PSEPHOS_GATEWAY_URL": cluster.gateway_url,
                "PSEPHOS_OPERATORS_URL": (node / "operators.url").read_text().strip(),
                "PSEPHOS_JWT_SECRET": (node / "jwt.hex").read_text().strip(),
                "PSEPHOS_TRANSACTIONS_MIN": "20",
            }
            command = ["npm", "run", script, "--silent"]
            done = subprocess.run(command, cwd=FOLDER, env=environment, check=False, timeout=TESTS_WITHIN_S)
            if done.returncode:
                say(cluster.logs())
            elif not options:  # the ordinary network serves the generated clients, too
                generated.test(cluster.gateway_url)
            return done.returncode
        finally:
            cluster.destroy()


def main() -> int:
    """Run the clients' tests, and return the exit code. `--short` leaves out the Solidity tools."""
    major = node_major()
    if major < NODE_MAJOR_MIN:
        found = f"version {major}" if major else "none"
        say(f"test-clients: NOT RUN: they need Node.js {NODE_MAJOR_MIN} or newer with npm, and found {found}")
        return 0
    install()
    return types() or test("test") or (0 if "--short" in sys.argv else test("contracts", "--evm"))


if __name__ == "__main__":
    sys.exit(main())
