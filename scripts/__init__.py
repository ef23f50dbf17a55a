"""Our scripts. Without this file, any package `scripts` on PYTHONPATH would take the place of this folder."""
