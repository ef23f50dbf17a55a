"""The page `/docs` shows all that the OpenAPI document says of fields, and its `curl` lines work."""

import asyncio
import html
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from gateway.extensions.reference.docs_page import page, with_url, without_front_page
from gateway.extensions.reference.documentation import openapi
from gateway.messages.requests import ElectionBody
from tests.support.gateway.network import OPERATIONS, Network, key_for


def descriptions(value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        if isinstance(value.get("description"), str):
            yield value["description"]
        value = [one for name, one in value.items() if name != "examples"]
    for one in value if isinstance(value, list) else ():
        yield from descriptions(one)


def test_every_field_is_shown_with_its_type_default_and_description() -> None:
    document = openapi(OPERATIONS, body_bytes_max=1)
    shown = page(document)
    text = html.unescape(re.sub(r"</?code>", "`", shown).replace("</td><td>", "|"))
    for description in descriptions(document["components"]["schemas"]):
        assert description.partition("(default: `")[0].strip() in text
    (creation,) = (one for one in text.split("<details>") if "POST</span> `/api/elections` " in one)
    assert all(f"<td>`{name}`|" in creation.partition("<b>200")[0] for name in ElectionBody.model_fields)
    assert "`revote`|a boolean|`false`|whether a voter's last ballot counts, instead of the first<" in creation
    assert set(re.findall(r'href="#(\w+)"', shown)) <= set(re.findall(r'id="(\w+)"', shown))
    assert with_url(shown, "http://a';reboot;'") == shown


def test_votes_and_anchors_come_first_and_types_are_folded_and_in_plain_words() -> None:
    shown = page(openapi(OPERATIONS, body_bytes_max=1))
    chapters = re.findall(r'<h2 id="(\w+)"', shown)
    assert chapters[:2] == ["votes", "anchors"]
    assert re.findall(r'<li><a href="#(\w+)"', shown) == chapters
    assert "<table" not in re.sub(r"<details>.*?</details>", "", shown, flags=re.DOTALL)
    answers = (
        "a list in which each item is either a list of integers or strings, or an object whose values are integers"
    )
    assert f"<td>null, or {answers}</td>" in shown
    assert "Front page" in shown
    assert "Front page" not in without_front_page(shown)


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("curl") is None, reason="there is no curl here")
async def test_each_curl_line_reaches_its_call_on_this_gateway(network: Network) -> None:
    key, entry = key_for("admin")
    async with network.gateway(api_keys=[entry]) as (_, api):
        lines = list(map(html.unescape, re.findall(r'<pre class="curl">(.*?)</pre>', (await api.get("/docs")).text)))
        assert len(lines) == len(OPERATIONS) - 1  # but the WebSocket
        script = "\n".join(f"{line} -s --noproxy '*' -o /dev/null -w '%{{http_code}} '" for line in lines)
        said = await asyncio.to_thread(subprocess.check_output, ["sh", "-c", script], env=os.environ | {"KEY": key})
    unfit = {"/ballot'": 422, "/publications'": 422, "/retry'": 400}  # a made-up code and proof; nothing has failed
    for status, line in zip(map(int, said.split()), lines, strict=True):
        expected = [one for path, one in unfit.items() if path in line]
        assert status in (200, 201, 202, 404, 409, *expected), line  # the examples' ids may name nothing, or conflict
