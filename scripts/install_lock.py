"""Installs a lock file into the Python that runs this: `install_lock.py LOCK [OPTION…]`, with options of `pip install`.

pip installs uv (requirements-installer.lock, beside LOCK), and uv installs the lock, in a fraction of pip's time. If
either step fails, pip installs the lock. Every file must have one of its lock's hashes. No bytecode is written: Python
compiles a module when it is first imported. Only the standard library and pip are needed.
"""

import ast
import os
import subprocess  # nosec B404 # it runs pip and uv
import sys
import tempfile
from pathlib import Path

PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--no-input")
PIP_INSTALL = (*PIP, "install", "--require-hashes", "--no-compile")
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


def pip_settings() -> dict[str, str]:
    """The settings that `pip install` takes from its files and variables, by the names of its options."""
    listed = subprocess.check_output([*PIP, "config", "list"], text=True)  # nosec B603 # no shell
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
    """Install uv into a temporary folder, and let it install the lock. Raises CalledProcessError or OSError."""
    settings = pip_settings()
    with tempfile.TemporaryDirectory(dir=sys.prefix) as folder:  # /tmp may forbid running programs
        installer = lock.with_name("requirements-installer.lock")
        get_uv = [*PIP_INSTALL, "--quiet", "--only-binary=:all:", "--target", folder, "-r", str(installer)]
        subprocess.check_call(get_uv)  # nosec B603 # no shell
        command = [f"{folder}/bin/uv", "pip", "install", "--python", sys.executable, "--require-hashes", "--no-config"]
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
        return subprocess.call([*PIP_INSTALL, *options, "-r", str(lock)])  # nosec B603 # no shell
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
