"""Reads and writes a process's own files.

`files` writes files and folders so that they survive a power cut. `keyfiles` handles the private files that hold keys
and secrets, and uses `keystore` for those with a password.

Begin with `files`.
"""
