"""Runs the commands of docs/guides/compose.md as they are written, but with other ports and names of projects."""

import re
import subprocess  # nosec B404 # it runs the guide's commands
from pathlib import Path

GUIDE = Path(__file__).resolve().parent.parent / "docs/guides/compose.md"
PROJECT = "psephos-check"
SECOND_PORTS = 10  # the guide's ports from 9000 on become those that begin this far above the first
CONFIRMED = '"status":"confirmed"'
# For each section with commands: regular expressions that their output must match.
EXPECTED = {
    "Start": (CONFIRMED, r"validator-3 .* ready", r"gateway .* ready, level [12]"),
    "Settings": ('"status":401', CONFIRMED),
    "A CI job": (r"127\.0\.0\.1:[1-9]", CONFIRMED),
    "A second cluster": ('"ready":true',),
    "Four validators": (CONFIRMED,),
    "Breaking it": (
        r"validator-2 .* not answering",
        "it does not reach validator-2",
        "a partition cuts validator-3 off",
        "sends COMMIT",
        "no link is cut",
        "reports/dead-proposer/report.html",
    ),
    "Acknowledging a fork": ("the fork is acknowledged",),
    "A lost volume": ("validator-2/node.key",),
    "A backup of a volume": ("validator-2/node.key",),
    "A backup of the chain": ("backed up validator-1",),
}


def blocks(language: str) -> dict[str, str]:
    """The guide's code in this language, by the title of its section."""
    found = {}
    for section in re.split(r"\n##+ ", GUIDE.read_text()):
        if code := re.findall(rf"^```{language}\n(.*?)^```$", section, re.MULTILINE | re.DOTALL):
            found[section.partition("\n")[0]] = "".join(code)
    return found


def run_script(script: str, folder: Path = Path()) -> str:
    """Run commands in one shell, in `folder`, and return their output. Raises AssertionError if one fails."""
    done = subprocess.run(  # nosec B603, B607 # the commands of our own documents
        ["bash", "-ec", script], cwd=folder, input="", capture_output=True, text=True, timeout=900, check=False
    )
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def filled_in(script: str) -> str:
    """The script with a reader's values: validator 2, and the newest backup in the current folder."""

    def newest(name: re.Match[str]) -> str:
        return str(max(Path().glob(name[0].replace("DATE", "[0-9]*[0-9]"))))

    return re.sub(r"backups/\S+-DATE\S*", newest, script.replace("validator-N", "validator-2"))


def run_section(title: str, folder: Path, first_port: int) -> None:
    """Run a section's commands in one shell, in `folder`. Raises AssertionError on a failure, or on wrong output.

    The host's port 8000 becomes `first_port`, and so on.
    """
    script = filled_in(blocks("sh")[title])
    script = re.sub(r"(?<=127\.0\.0\.1:)800(\d)\b", lambda port: str(first_port + int(port[1])), script)
    script = re.sub(r"\b900(\d)\b", lambda port: str(first_port + SECOND_PORTS + int(port[1])), script)
    script = re.sub(r"COMPOSE_PROJECT_NAME=|--project-name ", rf"\g<0>{PROJECT}-", script)
    output = run_script(script, folder)
    for pattern in EXPECTED[title]:
        assert re.search(pattern, output), f"{title} does not print {pattern}: {output}"
