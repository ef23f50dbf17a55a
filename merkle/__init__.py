"""Authenticated data structures: the RFC 6962 log, the Merkle-Patricia trie, and the RLP and keccak that they use."""
