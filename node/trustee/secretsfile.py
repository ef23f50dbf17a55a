"""The file with a trustee's secrets (JSON, mode 0600). New secrets are saved before a transaction uses them."""

import json
from pathlib import Path
from typing import Any

from chain.secret.ceremony import Secrets
from chain.secret.group import ORDER
from node.trustee.duties import TrusteeSecrets
from serving.disk.files import exists, write_atomically
from serving.disk.keyfiles import SecretError, read_private


def read_trustee_secrets(path: Path) -> TrusteeSecrets:
    """Read the secrets. A missing file means no secrets. Raises SecretError, whose message never contains a secret."""
    if not exists(path):
        return TrusteeSecrets()
    content = read_private(path, "the trustee's secrets", whole=True)
    try:
        document = json.loads(content)
        secrets = {int(number): _read_secrets(secrets) for number, secrets in document["ceremonies"].items()}
        shares = {int(number): _read_scalar(share) for number, share in document["shares"].items()}
        lists = {
            int(number): {int(id_): bytes.fromhex(hash_) for id_, hash_ in hashes.items()}
            for number, hashes in document["lists"].items()
        }
    except (ValueError, KeyError, TypeError, AttributeError):
        raise SecretError(f"the trustee's secrets in {path} are damaged: restore the latest backup") from None
    return TrusteeSecrets(secrets, shares, lists)


def write_trustee_secrets(path: Path, kept: TrusteeSecrets) -> None:
    """Replace the file atomically, so that a crash leaves either the old or the new content. Raises OSError."""
    document = {
        "ceremonies": {str(number): _secrets_document(secrets) for number, secrets in kept.secrets.items()},
        "shares": {str(number): hex(share) for number, share in kept.shares.items()},
        "lists": {
            str(number): {str(id_): hash_.hex() for id_, hash_ in hashes.items()}
            for number, hashes in kept.lists.items()
        },
    }
    write_atomically(path, json.dumps(document, indent=2) + "\n", mode=0o600)


def _secrets_document(secrets: Secrets) -> dict[str, Any]:
    keys = {"signer": hex(secrets.signer), "decrypter": hex(secrets.decrypter)}
    return {"number": secrets.number, "size": secrets.size, **keys, "polynomial": list(map(hex, secrets.polynomial))}


def _read_secrets(document: dict[str, Any]) -> Secrets:
    keys = _read_scalar(document["signer"]), _read_scalar(document["decrypter"])
    return Secrets(document["number"], document["size"], *keys, tuple(map(_read_scalar, document["polynomial"])))


def _read_scalar(text: str) -> int:
    scalar = int(text, 16)
    if not 0 <= scalar < ORDER:
        raise ValueError("not a scalar")
    return scalar
