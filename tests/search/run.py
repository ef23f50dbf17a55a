"""`make search`: visits every order of events at one height, within bounds, with the real engine and sign guard."""

import argparse
import gc
import time

from rich.console import Console

from tests.search.explorer import Explorer
from tests.search.scenario import Scenario

# Rounds 0 and 1. Of four validators, number 0 proposes in round 0, and number 1 in round 1.
SHORT = {
    "a restart": Scenario(restarts=1),
    "a lost guard": Scenario(lost=1),
    "a lost guard at block 1": Scenario(lost=1, head=0),
    "a resumed guard": Scenario(lost=1, resumed=True),
    "two resumed guards": Scenario(lost=2, resumed=True),
    "one of four lies, and proposes first": Scenario(validators=4, byzantine=0),
    "one of four lies, and proposes second": Scenario(validators=4, byzantine=1),
    "one of four lies, and never proposes": Scenario(validators=4, byzantine=2),
    "a Byzantine validator quotes a lost history, and proposes second": Scenario(
        validators=4, byzantine=1, recovered=True
    ),
}
FURTHER = {
    "a Byzantine validator quotes a lost history, and proposes first": Scenario(
        validators=4, byzantine=0, recovered=True
    ),
    "a Byzantine validator quotes a lost history, and never proposes": Scenario(
        validators=4, byzantine=2, recovered=True
    ),
    "two restarts": Scenario(restarts=2),
    "two resumed guards at block 1": Scenario(lost=2, resumed=True, head=0),
    "a restart, then a lost guard at block 1": Scenario(restarts=1, lost=1, head=0),
    "two validators, a resumed guard, rounds 0 to 3": Scenario(validators=2, last_round=3, lost=1, resumed=True),
    "rounds 0 to 2": Scenario(last_round=2),
    "one of four lies, and another restarts": Scenario(validators=4, byzantine=2, restarts=1),
}


def main(scenarios: dict[str, Scenario]) -> int:
    """Search each scenario, and print the results. Returns 1 if a promise is broken in any, else 0."""
    console, code = Console(markup=False, highlight=False, soft_wrap=True), 0
    gc.disable()  # a search keeps nearly all that it makes
    for name, scenario in scenarios.items():
        began_s = time.process_time()
        outcome = Explorer(scenario).run(lambda states: console.print(f"  … {states:,} states"))
        took = f"{outcome.states:9,} states {time.process_time() - began_s:5.0f} s of CPU"
        console.print(f"{name:48} {took}  {outcome.broken or 'safe'}", *outcome.trace, sep="\n  ")
        code |= bool(outcome.broken)
        gc.collect()
    console.print("This is no proof: the search merges similar states, and delivers messages in batches.")
    return code


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.search.run", description=__doc__)
    parser.add_argument("names", nargs="*", default=[""], help="only scenarios whose name contains one of these")
    parser.add_argument("--short", action="store_true", help="only rounds 0 and 1, with one fault at a time, as in CI")
    options = parser.parse_args()
    known = SHORT if options.short else SHORT | FURTHER
    chosen = {name: each for name, each in known.items() if any(part in name for part in options.names)}
    if not chosen:
        parser.error(f"no scenario matches {options.names}; expected a part of: {'; '.join(known)}")
    try:
        raise SystemExit(main(chosen))
    except KeyboardInterrupt:
        raise SystemExit(130) from None
