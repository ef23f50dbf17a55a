"""The built-in texts for voters."""

import re

import pytest

from gateway.messages.texts import ENGLISH, our_texts


@pytest.mark.parametrize(("tag", "lang"), [("de", "de"), ("fr-CA", "fr"), ("es-419", "es"), ("est", "en")])
def test_each_language_has_every_text_with_its_placeholders(tag: str, lang: str) -> None:
    texts = our_texts(tag)
    assert (texts["lang"], texts.keys()) == (lang, ENGLISH.keys())
    for name, english in ENGLISH.items():
        assert set(re.findall("{.*?}", texts[name])) == set(re.findall("{.*?}", english)), name
