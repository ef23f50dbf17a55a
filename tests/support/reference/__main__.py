"""Writes all generated pages of docs/reference."""

import asyncio

from tests.support import metrics_document, rpc_document
from tests.support.reference.pages import FOLDER, PAGES

for name, render in PAGES.items():
    (FOLDER / name).write_text(render(), encoding="utf-8")
metrics_document.PATH.write_text(metrics_document.page(), encoding="utf-8")
rpc_document.PATH.write_text(asyncio.run(rpc_document.render()), encoding="utf-8")
