"""Old receipts, kept as files in tests/data."""

from pathlib import Path

from chain.domain import Domain

ROOT = Path(__file__).resolve().parents[3]


DATA = ROOT / "tests" / "data" / "receipts"


GENESIS_HASHES = {
    "changing-validators": "0xea5e3b8162f35595856df5014b22cc612a20bc99c1f1f3571b2d018c9f559193",
    "meeting": "0x5df08a504b3c61fed859f8ce2515175d83feae6734f34e071b2e6a4a243b40ce",
    "network-1": "0x9b09f310ed645fab61fea86019cbcfe24686bcb8c938828bf67732b4bc4feac4",
}


OLD = sorted(DATA.glob("*/*.json"))


def named(path: Path) -> str:
    return f"{path.parent.name}/{path.stem}"


def domain(folder: Path) -> Domain:
    return Domain(7770, bytes.fromhex(genesis_hash(folder)[2:]))


def genesis_hash(folder: Path) -> str:
    return GENESIS_HASHES[folder.name]
