"""Reads the commands of the operator's manual, for the tests that follow them."""

import re
import shlex

from tests.support.docs.documents import ROOT, section


def commands(title: str) -> list[tuple[str, str]]:
    """Return (host, command) for each shell prompt in the section `title`. Joins continued lines."""
    fences = "\n".join(re.findall(r"^```\n(.*?)^```$", section(title), re.MULTILINE | re.DOTALL)).replace("\\\n", " ")
    found = re.findall(r"^(host-\d|admin)\$ +(.*)$", fences, re.MULTILINE)
    return [(host, line.strip()) for host, line in found]


def script(title: str) -> list[str]:
    """The blocks of commands, without prompts, in the section `title`."""
    return re.findall(r"(?ms)^```sh\n(.*?)^```$", section(title))


def backup_command() -> str:
    """A command that writes an archive of what the backup selects in the current folder to standard output."""
    return f"ls -d */* | grep -Ef {shlex.quote(str(ROOT / 'deploy/backup.patterns'))} | tar -czT -"
