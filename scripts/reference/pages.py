"""Generates pages of docs/reference from the code. `make reference` writes them, and a test keeps them true.

A page must not depend on Python's version, the machine, the terminal or the date. So the modules use neither argparse's
formatter nor the `repr` of a type.
"""

from scripts.reference import commands, errors, http_api, python_client, settings
from scripts.reference.markdown import ROOT

FOLDER = ROOT / "docs/reference"
PAGES = {
    "http-api.md": http_api.render,
    "python-client.md": python_client.render,
    "errors.md": errors.render,
    "commands.md": commands.render,
    "settings.md": settings.render,
}
