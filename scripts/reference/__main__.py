"""Writes all generated pages of docs/reference."""

import asyncio

from scripts.reference import json_rpc, metrics
from scripts.reference.pages import FOLDER, PAGES

for name, render in PAGES.items():
    (FOLDER / name).write_text(render(), encoding="utf-8")
metrics.PATH.write_text(metrics.page(), encoding="utf-8")
json_rpc.PATH.write_text(asyncio.run(json_rpc.render()), encoding="utf-8")
