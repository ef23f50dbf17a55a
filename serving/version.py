"""The version of this software, as shown by `web3_clientVersion` and in the metrics."""

VERSION = "0.1.0"
