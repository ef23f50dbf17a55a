"""Installs a lock file into the Python that runs this: `install_lock.py LOCK [OPTION…]`, with options of `pip install`.

pip installs uv and a current pip (requirements-installer.lock, beside LOCK). Then uv installs the lock, in a fraction
of pip's time. If either step fails, pip installs the lock. Every file must have one of its lock's hashes. No bytecode
is written: Python compiles a module when it is first imported. Only the standard library is needed.
"""

import ast
import os
import subprocess  # nosec B404 # it runs pip and uv
import sys
import sysconfig
from importlib import invalidate_caches
from importlib.util import find_spec
from pathlib import Path

INSTALL = ("install", "--disable-pip-version-check", "--no-input", "--require-hashes", "--no-compile")
# uv does not read pip's configuration. These are uv's variables for pip's settings. Unlike a command line, a variable
# does not show a URL's password to other users.
UV_VARIABLES = {
    "index-url": ("UV_INDEX_URL",),
    "extra-index-url": ("UV_EXTRA_INDEX_URL",),
    "trusted-host": ("UV_INSECURE_HOST",),
    "proxy": ("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"),
    "cert": ("SSL_CERT_FILE",),
    "client-cert": ("SSL_CLIENT_CERT",),
}
YES = ("1", "y", "yes", "t", "true", "on")


def own_pip() -> list[str]:
    """The command of this environment's pip, which is installed first if it is missing. Raises CalledProcessError."""
    invalidate_caches()  # pip may have been installed since the last look
    if find_spec("pip") is None:
        subprocess.check_call([sys.executable, "-m", "ensurepip", "--default-pip"])  # nosec B603 # no shell
    return [sys.executable, "-m", "pip"]


def quickest_pip() -> list[str]:
    """A pip for this environment. A new one borrows that of the Python that made it, since `ensurepip` is slow."""
    if find_spec("pip") is None:
        borrowed = [os.path.realpath(sys.executable), "-m", "pip", "--python", sys.executable]
        if subprocess.run([*borrowed, "--version"], capture_output=True).returncode == 0:  # nosec B603 # no shell
            return borrowed
    return own_pip()


def pip_settings(pip: list[str]) -> dict[str, str]:
    """The settings that `pip install` takes from its files and variables, by the names of its options."""
    listed = subprocess.check_output([*pip, "config", "list"], text=True)  # nosec B603 # no shell
    settings = {}
    for section in ("global.", "install.", ":env:."):  # a later one wins
        for line in listed.splitlines():
            name, _, quoted = line.partition("=")
            if name.startswith(section) and (value := ast.literal_eval(quoted)):
                settings[name.removeprefix(section)] = value
    return settings


def uv_environment(settings: dict[str, str]) -> dict[str, str]:
    """The variables with which uv uses the same indexes, proxy and certificates as pip."""
    environment = dict(os.environ)
    if bundle := os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE"):
        environment["SSL_CERT_FILE"] = bundle
    for name, variables in UV_VARIABLES.items():
        if name in settings:
            value = os.path.expanduser(settings[name].strip().replace("\n", " "))
            environment.update(dict.fromkeys(variables, value))
    if "find-links" in settings:
        # pip ignores a folder that does not exist, and uv fails.
        places = map(os.path.expanduser, settings["find-links"].split())
        if usable := [place for place in places if "://" in place or os.path.exists(place)]:
            environment["UV_FIND_LINKS"] = ",".join(usable)
    return environment


def install_with_uv(lock: Path, options: list[str]) -> None:
    """Install uv, and let it install the lock. Raises CalledProcessError or OSError."""
    pip = quickest_pip()
    settings = pip_settings(pip)
    installer = lock.with_name("requirements-installer.lock")
    subprocess.check_call([*pip, *INSTALL, "--only-binary=:all:", "-r", str(installer)])  # nosec B603 # no shell
    uv = os.path.join(sysconfig.get_path("scripts"), "uv")
    command = [uv, "pip", "install", "--python", sys.executable, "--require-hashes", "--no-config"]
    command += ["--system-certs", "--index-strategy", "unsafe-best-match"]  # both as pip; the hashes make it safe
    if settings.get("no-index", "").lower() in YES:
        command.append("--no-index")
    command += [*options, "-r", str(lock)]
    subprocess.check_call(command, env=uv_environment(settings))  # nosec B603 # no shell


def main(lock: Path, options: list[str]) -> int:
    """Install the lock, and return the exit code: 0, or that of pip."""
    try:
        install_with_uv(lock, options)
    except (subprocess.CalledProcessError, OSError):
        print("psephos: installing with uv failed, so pip takes over, which is slower", flush=True)  # noqa: T201
        return subprocess.call([*own_pip(), *INSTALL, *options, "-r", str(lock)])  # nosec B603 # no shell
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
