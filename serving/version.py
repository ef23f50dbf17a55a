"""The version of this software, as shown by `psephos --version`, by `web3_clientVersion` and in the metrics.

tests/repository/test_release.py holds that pyproject.toml, the Dockerfile and the chart name the same.
"""

VERSION = "2.5.4"
