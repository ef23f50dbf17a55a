"""Leaves the slow tests out under `--quick`, as in `make test`, and names all that a run has left out."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

import pytest

# A test is counted under the first of these marks that it has.
_COMMANDS = {
    "pages": "make test-pages",
    "states": "make test-evm",
    "netns": "make test-netns",
    "power": "make test-power",
    "upgrade": "make test-upgrade",
    "long": "make test-long",
    "slow": "make test-all",
}
_OTHERS = "test-clients, test-kubernetes, fuzz, search and mutants"
_left_out = Counter[tuple[str, str]]()  # by command and room


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="leave out the slow tests, and name what was left out")
    parser.addoption("--slow", action="store_true", help="run only the tests that --quick leaves out")


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.get_closest_marker("e2e") and not item.get_closest_marker("essential"):
        item.add_marker("slow")


def pytest_configure(config: pytest.Config) -> None:
    for option, wanted in (("quick", "not slow"), ("slow", "slow")):
        if config.getoption(option):
            config.option.markexpr = f"({config.option.markexpr or wanted}) and {wanted}"


def pytest_deselected(items: Sequence[pytest.Item]) -> None:
    for item in items:
        room = item.path.relative_to(item.config.rootpath / "tests").parts[0].removeprefix("test_").removesuffix(".py")
        if command := next((command for mark, command in _COMMANDS.items() if item.get_closest_marker(mark)), None):
            _left_out[command, room] += 1


def pytest_collection_finish(session: pytest.Session) -> None:
    getattr(session.config, "workeroutput", {})["left_out"] = dict(_left_out)


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """With several workers, only they collect tests, and each leaves out the same."""
    dict.update(_left_out, getattr(node, "workeroutput", {}).get("left_out", {}))


def pytest_unconfigure(config: pytest.Config) -> None:
    if not config.getoption("quick") or hasattr(config, "workeroutput"):
        return
    out = config.get_terminal_writer()
    out.line("\nLeft out, to be quick:")
    for command in reversed(_COMMANDS.values()):
        rooms = {room: count for (its, room), count in _left_out.most_common() if its == command}
        if rooms:
            named = ", ".join(f"{room} {count}" for room, count in rooms.items())
            out.line(f"  {command:<18}{sum(rooms.values()):>5} cases: {named}")
    out.line(f"  and the targets {_OTHERS}: see `make help`")
