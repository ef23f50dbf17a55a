"""Puts the standard library, our code and the locked packages before the other folders that PYTHONPATH names.

A shell that is set up for a backend may have `PYTHONPATH=/backend`, with a package `gateway` of its own. Python would
import that package instead of ours. So if PYTHONPATH is set, `.venv/bin/psephos` and `make` put this folder at its
front. Python then runs this file at its start, also in each child process. Plain `python -m psephos` does not run it,
so there PYTHONPATH still chooses the release.

This file takes the place of any other `sitecustomize`, such as a profiler's, and so it runs that one afterwards.
"""

# Python has loaded these modules already. Any other import must wait until the path is in order.
import os
import site
import sys

HERE = os.path.dirname(__file__)


def put_ours_first() -> None:
    checkout = os.path.dirname(os.path.dirname(HERE))
    library = os.path.dirname(os.__file__)
    folders = [library, os.path.join(library, "lib-dynload"), *site.getsitepackages()]
    folders += [checkout, os.path.join(checkout, "client")]
    ours = set(map(os.path.realpath, folders))
    sys.path.sort(key=lambda folder: os.path.realpath(folder) not in ours)


def run_next_sitecustomize(path: list[str]) -> None:
    """Run the `sitecustomize` that Python would have found in these folders, if there is one."""
    from importlib.machinery import PathFinder
    from importlib.util import module_from_spec

    spec = PathFinder.find_spec("sitecustomize", path)
    if spec is not None and spec.loader is not None:
        module = module_from_spec(spec)
        sys.modules["sitecustomize"] = module
        spec.loader.exec_module(module)


sys.path.remove(HERE)
path_as_given = list(sys.path)
put_ours_first()
run_next_sitecustomize(path_as_given)
