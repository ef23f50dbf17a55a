"""Makes the archive of test vectors anew, and the list of those that a checker skips: python -m tests.vectors.make"""

from collections.abc import Iterator

from tests.vectors.archive import ARCHIVE, Vector, write_archive
from tests.vectors.checkers import SKIPPED, skipped_text
from tests.vectors.making import ballots, blocks, products, records

GROUPS = (
    blocks.files,
    blocks.seals,
    blocks.validators,
    blocks.trust,
    blocks.heads,
    blocks.growth,
    ballots.entries,
    ballots.ballots,
    ballots.borrowed_trackers,
    products.products,
    products.labels,
    products.publications,
    records.record_files,
    records.open_records,
    records.secret_records,
    records.shuffled_records,
    records.recounts,
)


def make_vectors() -> Iterator[Vector]:
    for make in GROUPS:
        yield from make().vectors


if __name__ == "__main__":
    vectors = list(make_vectors())
    write_archive(vectors)
    SKIPPED.write_text(skipped_text(vectors))
    print(f"{ARCHIVE.name} has {len(vectors)} vectors in {ARCHIVE.stat().st_size:,} bytes")
