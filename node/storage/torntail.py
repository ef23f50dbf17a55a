"""Cuts the torn tail off a LevelDB log file: the last batch, if a power loss interrupted its writing.

An interrupted batch was never acknowledged, so it is safe to discard. LevelDB itself accepts a file that is merely
truncated. But on some file systems, the torn part reads as zeros or as old bytes. LevelDB with paranoid checks then
refuses to open the database. Damage before the last batch is not repaired, so LevelDB still reports it as corruption.

Damage to a complete last batch looks like a torn write. So the bytes are kept, and the node fetches that block again.

Formats: github.com/google/leveldb/blob/main/doc/log_format.md, and db/version_edit.cc for what a MANIFEST holds.
"""

from collections.abc import Iterator
from pathlib import Path

from serving.disk.files import sync_file, write_atomically

_BLOCK_BYTES = 32_768
_HEADER_BYTES = 7  # masked CRC-32C (u32) ‖ length (u16) ‖ kind (u8). Integers are little-endian.
_FULL = 1
_FIRST = 2
_MIDDLE = 3
_LAST = 4
# tags of the first two fields of a version edit
_COMPARATOR = 1
_LOG_NUMBER = 2


def _crc_table() -> tuple[int, ...]:
    table = []
    for value in range(256):
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
        table.append(value)
    return tuple(table)


_CRC_TABLE = _crc_table()


def _masked_crc(data: bytes) -> int:
    """CRC-32C (RFC 3720, B.4), masked as LevelDB stores it, since the CRC of data that contains CRCs is weak."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ _CRC_TABLE[(crc ^ byte) & 0xFF]
    crc ^= 0xFFFFFFFF
    return ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF


def cut_torn_tail(path: Path) -> int:
    """Cut off a half-written last batch. `path` is one of LevelDB's write-ahead logs, or its MANIFEST.

    Returns the number of bytes cut (0 if none). These bytes are saved in a file named `*.torn`. Raises OSError.

    Nothing is cut if another batch follows the damage, since that is corruption and not a torn write.

    A MANIFEST is also left alone if its intact part refers to a deleted write-ahead log. LevelDB deletes such a log
    only after it has synced the MANIFEST's next batch. So that batch was complete once, and was corrupted later.
    Cutting it would silently lose data.
    """
    data = path.read_bytes()
    end = find_torn_tail(data)
    if end is None or (path.name.startswith("MANIFEST") and not _has_log(path.parent, data[:end])):
        return 0
    write_atomically(path.with_name(path.name + ".torn"), data[end:])
    with path.open("r+b") as file:
        file.truncate(end)
        sync_file(file.fileno())
    return len(data) - end


def without_last_edit(manifest: Path) -> bytes | None:
    """A MANIFEST's bytes before its last batch. None if the log that they need is gone. Raises OSError."""
    data = manifest.read_bytes()
    end = find_torn_tail(data[:-1])
    return data[:end] if end and _has_log(manifest.parent, data[:end]) else None


def find_torn_tail(data: bytes) -> int | None:
    """The offset of the log's last batch if it is damaged. None if the log is intact or is damaged earlier."""
    position = batch = 0
    while position < len(data):
        room = _BLOCK_BYTES - position % _BLOCK_BYTES
        if room < _HEADER_BYTES:
            position += room
            continue
        kind = _kind_at(data, position)
        if kind is None:
            return None if _batch_begins_after(data, position) else batch
        if kind in (_FULL, _FIRST):
            batch = position
        position += _HEADER_BYTES + int.from_bytes(data[position + 4 : position + 6], "little")
        if kind in (_FULL, _LAST):
            batch = position
    return None


def _has_log(folder: Path, manifest: bytes) -> bool:
    """Whether `folder` contains the MANIFEST's current log file. Also true if it names no log (log number 0)."""
    number = 0
    for edit in _records(manifest):
        number = _log_number(edit, number)
    return number == 0 or (folder / f"{number:06d}.log").exists()


def _records(data: bytes) -> Iterator[bytes]:
    """Yield the records of an undamaged log."""
    position = 0
    record = b""
    while (kind := _kind_at(data, position)) is not None:
        end = position + _HEADER_BYTES + int.from_bytes(data[position + 4 : position + 6], "little")
        part = data[position + _HEADER_BYTES : end]
        record = part if kind in (_FULL, _FIRST) else record + part
        if kind in (_FULL, _LAST):
            yield record
        room = _BLOCK_BYTES - end % _BLOCK_BYTES
        position = end + room if room < _HEADER_BYTES else end


def _log_number(edit: bytes, known: int) -> int:
    """The log number in a MANIFEST record (a "version edit"), or `known` if the record has none."""
    position = 0
    if edit[:1] == bytes((_COMPARATOR,)):
        length, position = _varint(edit, 1)
        position += length
    return _varint(edit, position + 1)[0] if edit[position : position + 1] == bytes((_LOG_NUMBER,)) else known


def _varint(data: bytes, position: int) -> tuple[int, int]:
    """Decode a base-128 varint. Returns its value and the position after it."""
    value = shift = 0
    while position < len(data):
        byte = data[position]
        value |= (byte & 0x7F) << shift
        position = position + 1
        shift = shift + 7
        if byte < 0x80:
            break
    return value, position


def _kind_at(data: bytes, position: int) -> int | None:
    """The kind of the record at `position`, or None if no intact record starts there."""
    header = data[position : position + _HEADER_BYTES]
    length = int.from_bytes(header[4:6], "little")
    kind = header[6] if len(header) == _HEADER_BYTES else 0
    end = position + _HEADER_BYTES + length
    if not _FULL <= kind <= _LAST or end > min(len(data), position - position % _BLOCK_BYTES + _BLOCK_BYTES):
        return None
    return kind if _masked_crc(data[position + 6 : end]) == int.from_bytes(header[:4], "little") else None


def _batch_begins_after(data: bytes, damaged: int) -> bool:
    """Whether a batch begins after the record at offset `damaged`. That record's length field is not trusted."""
    block_end = damaged - damaged % _BLOCK_BYTES + _BLOCK_BYTES
    for position in range(damaged + 1, min(block_end, len(data)) - _HEADER_BYTES + 1):
        if data[position + 6] in (_FULL, _FIRST) and _kind_at(data, position) is not None:
            return True
    for block in range(block_end, len(data), _BLOCK_BYTES):
        position = block
        while block + _BLOCK_BYTES - position >= _HEADER_BYTES and (kind := _kind_at(data, position)) is not None:
            if kind in (_FULL, _FIRST):
                return True
            position += _HEADER_BYTES + int.from_bytes(data[position + 4 : position + 6], "little")
    return False
