"""Names our own program in hints, so that they can be pasted into a shell that lacks `psephos` on its PATH."""

import os
import shlex
import shutil
import sys
from pathlib import Path


def program() -> str:
    """The words that the user types to run `psephos`, quoted for a shell."""
    if given := os.environ.get("PSEPHOS_COMMAND"):  # by the service `tools`, whose host may have no Python
        return given
    path = Path(sys.argv[0])
    if path.name != "psephos":  # as with `python -m psephos`
        path = Path(sys.executable).with_name("psephos")
    is_off_path = path.exists() and shutil.which("psephos") is None  # as after `make up`
    return shlex.quote(str(path.absolute())) if is_off_path else "psephos"
