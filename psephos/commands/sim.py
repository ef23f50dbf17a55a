"""`psephos sim`: simulates whole networks with random faults. A seed determines each run."""

import argparse

from cluster.sim.run import main

EXAMPLES = ("psephos sim --seeds 20 --from 1000",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Simulates one network for each seed, on all cores. The nodes run the real code, but their clocks, network "
        "and disks are simulated, with injected faults. A failed run prints its seed and a minimal list of faults "
        "that reproduces the failure. Exit code 0: every invariant held; "
        "1: an invariant failed."
    )
    parser.add_argument("--seeds", type=int, default=100, metavar="N", help="the number of seeds (default: 100)")
    parser.add_argument("--from", dest="first", type=int, default=0, metavar="K", help="the first seed (default: 0)")
    parser.add_argument(
        "--nodes", type=int, choices=range(1, 8), metavar="N", help="1 to 7 validators (default: depends on the seed)"
    )
    parser.add_argument("--twins", action="store_true", help="in every run, two nodes have the same key (twins)")


def run(options: argparse.Namespace) -> int:
    """Simulate the seeds."""
    return main(options.seeds, options.first, options.nodes, options.twins)
