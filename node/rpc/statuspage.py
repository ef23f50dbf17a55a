"""The status page that a node shows to a browser, for times when the gateway is down."""

import base64
import hashlib
import html
from collections.abc import Mapping
from typing import Any

from chain.finality import quorum
from serving.text.plural import counted

REFRESH_S = 2  # seconds between reloads, which the HTTP `Refresh` header triggers (the page has no script)
_STYLE = (
    ":root{color-scheme:light dark;background:#fff;color:#1a2430}"
    "body{font:1rem/1.6 system-ui,sans-serif;max-width:42rem;margin:2rem auto;padding:0 1rem}"
    "h1{font-size:1.5rem;overflow-wrap:anywhere}dl{display:grid;grid-template-columns:max-content 1fr;gap:.3rem 1.5rem}"
    "dt{opacity:.7}dd{margin:0;overflow-wrap:anywhere}p{padding:.8rem 1rem;border-left:5px solid;border-radius:8px}"
    ".good{color:#0a7040}.warn{color:#9a5b00}@media(prefers-color-scheme:dark){"
    ":root{background:#0e1319;color:#e4eaf1}.good{color:#57d396}.warn{color:#f3b651}}"
)
_DIGEST = base64.b64encode(hashlib.sha256(_STYLE.encode()).digest()).decode()
HEADERS = {
    "Content-Security-Policy": f"default-src 'none'; style-src 'sha256-{_DIGEST}'; img-src data:; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "Refresh": str(REFRESH_S),
}


def _peer(peer: Mapping[str, Any]) -> str:
    return str(peer["name"]) if peer["height"] is None else f"{peer['name']} (block {int(peer['height'], 16):,})"


def _describe_state(status: Mapping[str, Any], validators: Mapping[str, Any]) -> tuple[str, str]:
    """The tone ("good" or "warn") and a sentence on the node's state."""
    deciding = validators["next"]
    needed = quorum(len(deciding))
    here = {status["address"], *(peer["address"] for peer in status["peers"])}.intersection(deciding)
    if status["syncing"]:
        return "warn", "This node is fetching the blocks that it missed."
    if len(here) < needed:
        return "warn", (
            f"The network waits: this node can reach only {len(here)} of {len(deciding)} validators, but {needed} are "
            "needed. Nothing is lost. Check that the other validators are running and that their ports are reachable."
        )
    everybody = counted(len(deciding), "validator")
    return "good", f"This node is running. From here, {len(here)} of {everybody} can be reached."


def status_page(status: Mapping[str, Any], validators: Mapping[str, Any]) -> str:
    """The page that shows the results of `poa_status` and `poa_getValidators`."""
    peers = status["peers"]
    name = html.escape(str(status["name"]))
    tone, words = _describe_state(status, validators)
    facts = {
        "Last final block": f"{int(status['height'], 16):,}",
        "Its hash": status["blockHash"],
        "Round": int(status["round"], 16),
        "Role": "validator" if status["validator"] else "observer",
        "Reaches": ", ".join(map(_peer, peers)) or "nobody",
        "Transactions waiting": int(status["mempool"], 16),
        "Chain": int(status["chainId"], 16),
        "Genesis": status["genesisHash"],
    }
    rows = "".join(f"<dt>{name}</dt><dd>{html.escape(str(value))}</dd>" for name, value in facts.items())
    return (
        '<!doctype html><html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, '
        f'initial-scale=1"><title>{name} · Psephos</title><link rel="icon" href="data:,"><style>{_STYLE}</style></head>'
        f'<body><main><h1>{name}</h1><p class="{tone}">{words}</p><dl>{rows}</dl>'
        "<div>Programs can call JSON-RPC at this address. For more details, open the gateway’s pages.</div>"
        "</main></body></html>"
    )
