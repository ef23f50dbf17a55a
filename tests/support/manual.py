"""Reads the commands of OPERATIONS.md, for the tests that follow them."""

import re

from tests.support.processes import ROOT

TEXT = (ROOT / "docs" / "OPERATIONS.md").read_text()


def commands(title: str) -> list[tuple[str, str]]:
    """Return (host, command) for each shell prompt in the section `title`. Joins continued lines, drops comments."""
    (section,) = re.findall(rf"^## {re.escape(title)}\n(.*?)(?=^## )", TEXT, re.MULTILINE | re.DOTALL)
    fences = "\n".join(re.findall(r"^```\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)).replace("\\\n", " ")
    found = re.findall(r"^(host-\d|anywhere)\$ +(.*)$", fences, re.MULTILINE)
    return [(host, re.sub(r"\s{2,}#.*", "", line).strip()) for host, line in found]
