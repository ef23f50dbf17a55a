"""Describes the HTTP API: `documentation` builds the OpenAPI document, and `docs_page` shows it as `/docs`.

Begin with `documentation.openapi`.
"""
