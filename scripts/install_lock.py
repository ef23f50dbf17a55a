"""Installs a lock file into the Python that runs this: `install_lock.py LOCK [OPTION…]`, with options of `pip install`.

pip installs uv and a current pip (requirements-installer.lock, beside LOCK). Then uv installs the lock, in a fraction
of pip's time. If either step fails, pip installs the lock. Every file must have one of its lock's hashes. No bytecode
is written: Python compiles a module when it is first imported. Only the standard library is needed.

The user's settings of pip apply, such as index, proxy and certificates. Only those that say where to install, or which
versions, are ignored.
"""

import json
import os
import subprocess  # nosec B404 # it runs pip and uv
import sys
import sysconfig
from importlib import invalidate_caches
from importlib.util import find_spec
from pathlib import Path

INSTALL = ("install", "--disable-pip-version-check", "--no-input", "--require-hashes", "--no-compile")
# uv does not read pip's configuration. These are uv's variables for those of pip. Unlike a command line, a variable
# does not show a URL's password to other users.
UV_VARIABLES = {
    "PIP_INDEX_URL": ("UV_INDEX_URL",),
    "PIP_EXTRA_INDEX_URL": ("UV_EXTRA_INDEX_URL",),
    "PIP_TRUSTED_HOST": ("UV_INSECURE_HOST",),
    "PIP_PROXY": ("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"),
    "PIP_CERT": ("SSL_CERT_FILE",),
    "PIP_CLIENT_CERT": ("SSL_CLIENT_CERT",),
}
YES = ("1", "y", "yes", "t", "true", "on")


# These settings of pip are meant for the user's own projects, so they are ignored. All others apply.
WHERE_TO_INSTALL = ("user", "target", "prefix", "root", "python", "dry-run")
WHICH_VERSIONS = (
    *("constraint", "build-constraint", "uploaded-prior-to", "all-releases", "only-final", "no-require-hashes"),
    *("requirement", "requirements-from-script", "editable", "group", "only-deps"),
    *("platform", "python-version", "implementation", "abi"),
)
# `pip config list` cannot tell the settings of `pip install`: with `quiet` it prints nothing, with `user` it leaves out
# files, and it sorts the files by their names, not by precedence. So we ask pip's parser, though it is not public.
# The answer stands between two NUL bytes, since a usercustomize.py may print, too.
PRINT_SETTINGS = """
import json
from pip._internal.commands import create_command
parser = create_command("install").parser
parser.config.load()
print("", json.dumps(dict(parser._get_ordered_configuration_items())), "", sep=chr(0))
"""


def own_pip() -> str:
    """This environment's Python, into which pip is installed first if it is missing. Raises CalledProcessError."""
    invalidate_caches()  # pip may have been installed since the last look
    if find_spec("pip") is None:
        subprocess.check_call([sys.executable, "-m", "ensurepip", "--default-pip"])  # nosec B603 # no shell
    return sys.executable


def quickest_pip() -> str:
    """A Python with a pip for this environment. A new one borrows the Python that made it: `ensurepip` is slow."""
    if find_spec("pip") is None:
        lender = os.path.realpath(sys.executable)
        probe = [lender, "-m", "pip", "--python", sys.executable, "--version"]
        if subprocess.run(probe, capture_output=True).returncode == 0:  # nosec B603 # no shell
            return lender
    return own_pip()


def variable_of(setting: str) -> str:
    """The variable for one of pip's settings, such as PIP_INDEX_URL for `index-url`."""
    return "PIP_" + setting.upper().replace("-", "_")


def pip_environment(python: str) -> dict[str, str]:
    """The variables that give the pip of `python` all of the user's settings, except the ignored ones.

    A variable cannot undo every setting of a file. So the files' settings become variables, and pip reads no file.
    """
    environment = dict(os.environ)
    asked = subprocess.run([python, "-c", PRINT_SETTINGS], capture_output=True)  # nosec B603 # no shell
    if asked.returncode == 0:  # or else pip reads its files itself, and reports what is wrong with them
        environment = {name: value for name, value in environment.items() if not name.startswith("PIP_")}
        settings = json.loads(asked.stdout.split(b"\0")[-2])
        environment |= {variable_of(name): value for name, value in settings.items()}
        environment["PIP_CONFIG_FILE"] = os.devnull
    for name in (*WHERE_TO_INSTALL, *WHICH_VERSIONS):
        environment.pop(variable_of(name), None)
    return environment


def uv_environment(for_pip: dict[str, str]) -> dict[str, str]:
    """The variables with which uv uses the same indexes, proxy and certificates as pip does with `for_pip`."""
    environment = dict(os.environ)
    environment.pop("UV_CONFIG_FILE", None)  # uv reads this file despite --no-config, and it may say where to install
    if bundle := os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE"):
        environment["SSL_CERT_FILE"] = bundle
    for name, variables in UV_VARIABLES.items():
        if value := for_pip.get(name, "").strip():
            environment.update(dict.fromkeys(variables, os.path.expanduser(value.replace("\n", " "))))
    # pip ignores a folder that does not exist, and uv fails.
    places = map(os.path.expanduser, for_pip.get("PIP_FIND_LINKS", "").split())
    if usable := [place for place in places if "://" in place or os.path.exists(place)]:
        environment["UV_FIND_LINKS"] = ",".join(usable)
    return environment


def install_with_uv(lock: Path, options: list[str]) -> None:
    """Install uv, and let it install the lock. Raises CalledProcessError or OSError."""
    python = quickest_pip()
    for_pip = pip_environment(python)
    installer = lock.with_name("requirements-installer.lock")
    command = [python, "-m", "pip", "--python", sys.executable, *INSTALL, "--only-binary=:all:", "-r", str(installer)]
    subprocess.check_call(command, env=for_pip)  # nosec B603 # no shell
    uv = os.path.join(sysconfig.get_path("scripts"), "uv")
    command = [uv, "pip", "install", "--python", sys.executable, "--require-hashes", "--no-config"]
    command += ["--system-certs", "--index-strategy", "unsafe-best-match"]  # both as pip; the hashes make it safe
    if for_pip.get("PIP_NO_INDEX", "").lower() in YES:
        command.append("--no-index")
    command += [*options, "-r", str(lock)]
    subprocess.check_call(command, env=uv_environment(for_pip))  # nosec B603 # no shell


def main(lock: Path, options: list[str]) -> int:
    """Install the lock, and return the exit code: 0, or that of pip."""
    try:
        install_with_uv(lock, options)
    except (subprocess.CalledProcessError, OSError):
        print("psephos: installing with uv failed, so pip takes over, which is slower", flush=True)  # noqa: T201
        python = own_pip()
        command = [python, "-m", "pip", *INSTALL, *options, "-r", str(lock)]
        return subprocess.call(command, env=pip_environment(python))  # nosec B603 # no shell
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
