"""The files in `portal/static`, and the receipt checker that is made of them."""

import json
import re
from importlib import resources

from chain.domain import Domain
from gateway.messages.texts import ENGLISH, TRANSLATIONS
from portal.onefile import bundle_page, bundle_script


def read_sources() -> dict[str, bytes]:
    """The files of `portal/static` by their paths in that folder, and a module with the voters' built-in texts."""
    static = resources.files("portal") / "static"
    sources = {f"{part}/{one.name}": one.read_bytes() for part in ("pages", "lib") for one in (static / part).iterdir()}
    module = f"export const ENGLISH = {json.dumps(ENGLISH)}\nexport const TRANSLATIONS = {json.dumps(TRANSLATIONS)}\n"
    return sources | {"lib/languages.js": module.encode()}


def checker(domain: Domain) -> tuple[bytes, str]:
    """Build the receipt checker as a single HTML file. Returns the file and its Content-Security-Policy.

    All gateways of a network that have the same recovery points serve the same bytes.
    """
    sources = {name: body.decode() for name, body in read_sources().items()}
    title, _, content = sources["pages/check.html"].partition("\n")
    content = re.sub(r'\n<p id="offline">.*</p>', "", content)
    facts = {"genesis": "0x" + domain.genesis_hash.hex()}
    if domain.recoveries:
        facts["recoveries"] = " ".join(f"{point.height}:{point.timestamp}" for point in domain.recoveries)
    scripts = sources["lib/failure.js"], bundle_script("pages/check", sources)
    page, policy = bundle_page(title, content, sources["lib/base.css"], scripts, facts)
    return page.encode(), policy
