"""Reads the commands of the operator's manual, for the tests that follow them."""

import re

from tests.support.docs.documents import section


def commands(title: str) -> list[tuple[str, str]]:
    """Return (host, command) for each shell prompt in the section `title`. Joins continued lines, drops comments."""
    fences = "\n".join(re.findall(r"^```\n(.*?)^```$", section(title), re.MULTILINE | re.DOTALL)).replace("\\\n", " ")
    found = re.findall(r"^(host-\d|anywhere)\$ +(.*)$", fences, re.MULTILINE)
    return [(host, re.sub(r"\s{2,}#.*", "", line).strip()) for host, line in found]
