"""The texts that voters see: ours in each language, and the checks of an organiser's own."""

import json
import re
from collections.abc import Iterable, Mapping
from importlib import resources
from typing import Any

from chain.election.definition import TEXTS_BYTES_MAX
from chain.secret.group import compact_json

_FILES = resources.files("gateway.messages")
ENGLISH: Mapping[str, str] = json.loads((_FILES / "texts.json").read_bytes())
TRANSLATIONS: Mapping[str, Mapping[str, str]] = json.loads((_FILES / "translations.json").read_bytes())
UNEQUAL_WEIGHTS = (  # the organiser's version of the voters' text `unequal_weights`
    "voters have unequal weights. So the result alone can reveal how a voter chose, even if the ballots are encrypted"
)
NO_TRUSTEES = (  # for organisers
    "this network has no trustees, so nobody can vote in a secret election until its operators appoint some "
    "(docs/guides/trustees.md)"
)
_RETIRED = ("resend", "resend_not", "resend_other", "resend_unknown", "not_resent")  # only release 2.2 shows these
_ALLOWED = {**ENGLISH, **dict.fromkeys(_RETIRED, "no longer shown")}
TEXT_CHARS_MAX = 300
_LANGUAGE = "[a-z]{2,3}(-[A-Z][a-z]{3})?(-([A-Z]{2}|[0-9]{3}))?"  # the common forms of BCP 47 language tags

TEXTS_SCHEMA: dict[str, Any] = {
    "type": "object",
    "description": "the language of voters' pages and slips (`lang`: en, de, fr and es are built in; else English), "
    "and your own texts. Those on secrecy and a ballot's fate stand below the built-in ones, marked as yours. "
    f"Plain text only, at most {TEXTS_BYTES_MAX:,} bytes of JSON in total. The page inserts values in place of {{…}}",
    "properties": {
        name: {"type": "string", "minLength": 1, "maxLength": TEXT_CHARS_MAX, "description": english}
        for name, english in _ALLOWED.items()
    }
    | {"lang": {"type": "string", "pattern": f"^{_LANGUAGE}$", "description": "the language (BCP 47): de, pt-BR"}},
    "additionalProperties": False,
}


def our_texts(lang: str) -> Mapping[str, str]:
    """The built-in texts by name, for a BCP 47 tag like de-CH. They are English if we lack that language."""
    return TRANSLATIONS.get(lang.partition("-")[0], ENGLISH)


def check_texts(texts: dict[str, str]) -> dict[str, str]:
    """Check that an election can have these texts, and return them. Raises ValueError."""
    for name, text in texts.items():
        if name not in _ALLOWED:
            raise ValueError(f"unknown text {name[:TEXT_CHARS_MAX]!r}; expected {', '.join(ENGLISH)}")
        if name == "lang" and not re.fullmatch(_LANGUAGE, text):
            raise ValueError(f"lang: expected a language as in BCP 47, like de or pt-BR, not {text[:20]!r}")
        if not 1 <= len(text) <= TEXT_CHARS_MAX:
            raise ValueError(f"{name}: expected 1 to {TEXT_CHARS_MAX} characters, not {len(text)}")
    if (size := len(compact_json(texts).encode())) > TEXTS_BYTES_MAX:
        raise ValueError(f"expected at most {TEXTS_BYTES_MAX} bytes as JSON, not {size}")
    return texts


def known_texts(texts: Iterable[tuple[str, str]]) -> dict[str, str]:
    """The texts of a definition that pages know. Returns an empty dict if one of them is invalid."""
    try:
        return check_texts({name: text for name, text in texts if name in _ALLOWED})
    except ValueError:
        return {}
