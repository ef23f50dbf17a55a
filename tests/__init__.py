"""The tests. Without this file, any package `tests` on PYTHONPATH would take the place of this folder."""
