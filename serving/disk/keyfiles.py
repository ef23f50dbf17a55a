"""Reads and writes the private files that hold keys and secrets.

Such a file is either a line of hex or a V3 keystore. A keystore's password is in a separate file.
"""

import grp
import json
import logging
import os
import pwd
import secrets
import stat
from pathlib import Path

from chain.errors import OperatorError
from chain.secret.group import ORDER
from chain.signing import SigningKey
from serving.disk.files import write_atomically
from serving.disk.keystore import (
    KEYSTORE_BYTES_MAX,
    KeystoreError,
    looks_like_keystore,
    looks_like_secret,
    open_keystore,
    parse_keystore,
    parse_password,
)
from serving.text.encoding import as_utf8
from serving.text.shell import shell_word

log = logging.getLogger(__name__)

SECRET_BYTES = 32
_KEY_HINT = "; `psephos keys new` makes one"


class SecretError(OperatorError):
    """A key or secret file is missing, not private, or malformed. The message never shows its content."""


def read_private(path: Path, what: str, hint: str = "", *, whole: bool = False) -> bytes:
    """Read a private file. Raises SecretError if the file is missing, or if other users have access to it.

    `what` describes the file in error messages. `hint` is appended to the message if the file is missing.
    Unless `whole`, little more than the largest keystore is read.
    """
    if looks_like_secret(path.name):
        raise SecretError(f"{what}: expected a file name, but found what looks like a secret")
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        with open(descriptor, "rb") as file:
            status = os.fstat(descriptor)
            mode = stat.S_IMODE(status.st_mode)
            content = file.read(-1 if whole else KEYSTORE_BYTES_MAX + 1)
            if not as_utf8(content).strip(b"\r\n"):  # an empty password, as in /dev/null, is no secret
                return content
            if mode & 0o007 or (mode & 0o070 and not _is_own_group(status.st_gid)):
                raise SecretError(
                    f"{what} {path} is open to others: mode {mode:04o}, not 0600; run: chmod 600 {shell_word(path)}"
                )
            if mode & 0o070:
                log.warning(
                    "%s %s has mode %04o, not 0600; accepted, since no other user is in its group", what, path, mode
                )
            return content
    except FileNotFoundError:
        if not hint and os.path.ismount(path.parent):
            hint = ": if its volume was lost, restore it from a backup (docs/guides/compose.md#a-lost-volume)"
        raise SecretError(f"{what} {path} does not exist{hint}") from None
    except OSError as error:
        raise SecretError(f"{what} {path} cannot be read: {error.strerror}") from None


def _is_own_group(group: int) -> bool:
    """Whether `group` is this process's group, and no other user belongs to it.

    In that case, mode 0660 is safe. Kubernetes sets that mode on all files of a volume.
    """
    if group != os.getegid():
        return False
    try:
        others = set(grp.getgrgid(group).gr_mem)
    except KeyError:
        others = set()
    return all(user.pw_uid == os.geteuid() for user in pwd.getpwall() if user.pw_gid == group or user.pw_name in others)


def read_secret(path: Path, what: str) -> bytes:
    """Read a 32-byte secret from a file that holds one line of hex. The 0x prefix is optional. Raises SecretError."""
    return _parse_secret(read_private(path, what), path, what)


def read_master_secret(path: Path) -> bytes:
    """Like `read_secret`, for the secret that a network's gateways share. Raises SecretError."""
    what = "the master secret"
    hint = (
        ": restore it from a backup, or copy it from another gateway of this network. With a new one, no ballot can be "
        "cast in existing elections (docs/guides/restore-gateway.md)"
    )
    return _parse_secret(read_private(path, what, hint), path, what)


def read_or_make_secret(path: Path, what: str) -> bytes:
    """Like `read_secret`, but a missing file is created first, with mode 0600. Raises SecretError."""
    try:
        if not path.exists():
            write_atomically(path, f"0x{secrets.token_hex(SECRET_BYTES)}\n", mode=0o600, exist_ok=False)
            log.info("created %s in the new file %s", what, path)
    except FileExistsError:
        pass  # another process made the file meanwhile: use its secret
    except OSError as error:
        raise SecretError(f"{what} {path} does not exist and cannot be created: {error.strerror}") from None
    return read_secret(path, what)


def random_scalar() -> int:
    """Generate a secret number below the order of the group that encrypts ballots.

    Pass it as `draw` to `chain.secret`.
    """
    return secrets.randbelow(ORDER)


def _parse_secret(content: bytes, path: Path, what: str) -> bytes:
    try:
        secret = bytes.fromhex(as_utf8(content).decode("ascii").strip().lower().removeprefix("0x"))
    except ValueError:
        secret = b""
    if len(secret) != SECRET_BYTES:
        raise SecretError(f"{what} {path} does not hold {2 * SECRET_BYTES} hexadecimal digits in one line")
    return secret


def read_new_password(path: Path) -> bytes:
    """The first line of a password file, to encrypt a key with. Raises SecretError, also if that line is empty."""
    password = _read_passwords(path)[0]
    if not password:
        raise SecretError(f"the password file {path}: its first line is empty, expected a password to encrypt the key")
    return password


def _read_passwords(path: Path) -> list[bytes]:
    """The first line of a password file: as text in UTF-8, and then as the bytes in the file, if these differ.

    geth, and our releases up to 2.0.0, take even a byte order mark for a part of the password.
    """
    content = read_private(path, "the password file")
    try:
        return list(dict.fromkeys(map(parse_password, (as_utf8(content), content))))
    except KeystoreError as error:
        raise SecretError(f"the password file {path}: {error}") from None


def create_key(path: Path, password: bytes | None = None) -> SigningKey:
    """Write a new random key, and return it. With a password, the file is a keystore. Raises FileExistsError."""
    key = SigningKey(secrets.token_bytes(32))
    store_key(path, key, password)
    return key


def store_key(path: Path, key: SigningKey, password: bytes | None = None) -> None:
    """Write `key` to a new file with mode 0600. Raises FileExistsError.

    The file is a V3 keystore if a password is given, and a line of hex otherwise.
    """
    if path.exists():  # checked first, since scrypt takes a second
        raise FileExistsError(path)
    write_atomically(path, key_text(key, password), mode=0o600, exist_ok=False)


def key_text(key: SigningKey, password: bytes | None = None) -> str:
    """Return the text of a key file: a V3 keystore (scrypt, as in geth) if a password is given, else a line of hex."""
    if password is None:
        return f"0x{key.secret.hex()}\n"
    from eth_keyfile.keyfile import create_keyfile_json  # imported here, since the import takes half a second

    document = create_keyfile_json(key.secret, password, kdf="scrypt")
    return json.dumps(document | {"address": key.address.hex()}, indent=2) + "\n"


def load_key(path: Path, password_file: Path | None = None, *, what: str = "the key file") -> SigningKey:
    """Read a key file. Raises SecretError if the file is missing, is not private, or holds no valid key.

    Only a keystore needs `password_file`, unless its password is empty. `what` describes the file in error messages,
    which never show its content.
    """
    content = as_utf8(read_private(path, what, _KEY_HINT))
    if not looks_like_keystore(content):
        secret = _parse_secret(content, path, what)
        try:
            return SigningKey(secret)
        except ValueError:
            raise SecretError(f"{what} {path} holds 64 hexadecimal digits that are not a valid secp256k1 key") from None
    passwords = [b""] if password_file is None else _read_passwords(password_file)
    log.info("opening the keystore %s, which takes a second or two …", path)
    for password in passwords:
        try:
            key = open_keystore(content, password)
        except KeystoreError as error:
            fault = f"the keystore {path}: {error}"
        else:
            log.info("opened: account 0x%s", key.address.hex())
            return key
    if password_file is None:
        fault = f"{what} {path} is a keystore: name the file with its password in key_password_file, or --password-file"
    raise SecretError(fault)


def describe_key(path: Path) -> tuple[str, str]:
    """Return a key file's address and format ("hex" or "keystore"). Needs no password. Raises SecretError.

    A keystore's address is read from the file without verification. The field is optional, so the address may be empty.
    """
    content = as_utf8(read_private(path, "the key file", _KEY_HINT))
    if not looks_like_keystore(content):
        return "0x" + load_key(path).address.hex(), "hex"
    try:
        claimed = str(parse_keystore(content).get("address") or "").lower().removeprefix("0x")
    except KeystoreError as error:
        raise SecretError(f"the keystore {path}: {error}") from None
    return f"0x{claimed}" if claimed else "", "keystore"
