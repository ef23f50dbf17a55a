"""Lists what a gateway's folder holds besides its journal, so that an operator knows what deleting it would lose."""

from pathlib import Path
from typing import NamedTuple

from gateway.config import GatewayConfig
from gateway.elections.keys import KEY_FILE_NAME


class Holdings(NamedTuple):
    """The files that no other gateway can be assumed to have, and that cannot be read from the chain again."""

    callbacks_waiting: int
    callbacks_failed: int  # given up, until somebody asks for a retry
    election_keys: list[str]  # the ids of the elections that have a random key here, in decimal
    publications: int


def read_holdings(folder: Path, config: GatewayConfig | None) -> Holdings:
    """Look at the places that `config` names, or without one, at the default places in `folder`. Raises OSError.

    Files are counted by their names, so a damaged one counts, too.
    """
    callbacks = _names_in(config.callbacks.folder if config else folder / "callbacks")
    keys = _names_in(config.election_keys if config else folder / "election-keys")
    publications = _names_in(config.publications if config else folder / "publications")
    return Holdings(
        callbacks_waiting=sum(name.endswith(".json") for name in callbacks),
        callbacks_failed=sum(name.endswith(".failed") for name in callbacks),
        election_keys=sorted((match[1] for name in keys if (match := KEY_FILE_NAME.fullmatch(name))), key=int),
        publications=sum(name.endswith(".json") for name in publications),
    )


def _names_in(folder: Path) -> list[str]:
    """A folder that was never made is empty. One that cannot be read must not look so, which it would with `glob`."""
    try:
        return [path.name for path in folder.iterdir()]
    except FileNotFoundError:
        return []
