"""The archive of test vectors for checkers. docs/reference/receipt-format.md describes it for other implementations."""

import io
import json
import lzma
import tarfile
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ARCHIVE = Path(__file__).resolve().parents[1] / "data" / "vectors.tar.xz"
DESCRIPTION = "vector.json"
VALID = "valid"
NOT_VALID = "not valid"
NO_VERDICT = "no verdict"


@dataclass(frozen=True)
class Vector:
    """Some files, what the user names, and the right verdict on them.

    `shows` are texts that a checker's output must contain. `needs` are abilities that not every checker has.
    """

    name: str
    why: str
    verdict: str
    named: Mapping[str, Any]
    shows: tuple[str, ...]
    needs: tuple[str, ...]
    files: Mapping[str, bytes]

    @property
    def inputs(self) -> set[str]:
        """All that a checker must take to run this vector. `genesis.json` only repeats what is named."""
        return {*self.named, *self.needs, *self.files} - {"genesis.json"}


def files_of(vectors: Iterable[Vector]) -> dict[str, bytes]:
    """The archive's files by their paths: a folder for each vector."""
    files: dict[str, bytes] = {}
    for vector in vectors:
        assert f"{vector.name}/{DESCRIPTION}" not in files, f"two vectors are called {vector.name}"
        fields = {name: getattr(vector, name) for name in ("why", "verdict", "named", "shows", "needs")}
        files[f"{vector.name}/{DESCRIPTION}"] = json.dumps(fields, indent=1).encode() + b"\n"
        files |= {f"{vector.name}/{name}": content for name, content in vector.files.items()}
    return files


def write_archive(vectors: Iterable[Vector]) -> None:
    """Replace the archive. The same vectors give the same bytes."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for path, content in files_of(vectors).items():
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    ARCHIVE.write_bytes(lzma.compress(packed.getvalue()))


def read_archive() -> list[Vector]:
    """All vectors of the archive."""
    folders: dict[str, dict[str, bytes]] = {}
    packed = lzma.decompress(ARCHIVE.read_bytes())
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        for entry in tar:
            folder, _, name = entry.name.rpartition("/")
            folders.setdefault(folder, {})[name] = packed[entry.offset_data : entry.offset_data + entry.size]
    return [Vector(name, **json.loads(files.pop(DESCRIPTION)), files=files) for name, files in folders.items()]


def unpack(folder: Path) -> list[Vector]:
    """Write each vector's files into `folder`, and return the vectors."""
    vectors = read_archive()
    for path, content in files_of(vectors).items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(content)
    return vectors
