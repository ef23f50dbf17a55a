"""Bundles a page with its style and scripts into one HTML file that can be opened from disk and works offline."""

import base64
import hashlib
import re
from collections.abc import Mapping, Sequence

_IMPORT = re.compile(r"^import \{\s([^}]*)\s\} from '\.(?:\./lib)?/(\w+)\.js'\n", re.MULTILINE)
_EXPORT = re.compile(r"^export ((?:async )?(?:function\*?|const|class) (\w+))", re.MULTILINE)


def bundle_script(name: str, sources: Mapping[str, str]) -> str:
    """Bundle the module `name` (like "pages/check") and its imports, which are all in `lib/`, into one script.

    Each module becomes a function that returns its exports.
    """
    done: dict[str, str] = {}

    def add(path: str) -> None:
        source = sources[f"{path}.js"]
        module = path.rpartition("/")[2]
        for _, needed in _IMPORT.findall(source):
            if needed not in done:
                add(f"lib/{needed}")
        exported = ", ".join(name for _, name in _EXPORT.findall(source))
        source = _IMPORT.sub(lambda found: f"const {{ {found[1]} }} = of_{found[2]}\n", source)
        source = _EXPORT.sub(r"\1", source)
        done[module] = f"const of_{module} = (() => {{\n{source}return {{ {exported} }}\n}})()\n"

    add(name)
    return "".join(done.values())


def bundle_page(
    title: str, content: str, style: str, scripts: Sequence[str], facts: Mapping[str, str]
) -> tuple[str, str]:
    """Return the page's HTML and its Content-Security-Policy. The policy allows only the inline style and scripts."""
    policy = (
        f"default-src 'none'; script-src {' '.join(map(_digest, scripts))}; style-src {_digest(style)}; "
        "img-src data:; base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    )
    named = "".join(f'<meta name="{name}" content="{value}">\n' for name, value in facts.items())
    modules = "".join(f'<script type="module">{script}</script>\n' for script in scripts)
    page = (
        '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        f'<meta http-equiv="Content-Security-Policy" content="{policy}">\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
        f'{named}<title>{title} · Psephos</title>\n<link rel="icon" href="data:,">\n'
        f"<style>{style}</style>\n</head>\n<body>\n"
        '<main>\n<noscript><p class="notice warn">This page needs JavaScript.</p></noscript>\n'
        f"{content}</main>\n{modules}</body>\n</html>\n"
    )
    return page, policy


def _digest(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"
