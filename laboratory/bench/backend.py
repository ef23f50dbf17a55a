"""A backend that casts votes through psephos-client, as the README shows it. `through_client` runs it as a process.

Its arguments are a gateway's URL, `threads` or `tasks`, and their number. Its input has two lines: the bodies of the
calls as JSON, and an empty one when the clock starts. It answers the first with an empty line, and the second with a
row for each call: when it began and ended, how many of its votes are confirmed, and why the others are not.
Each answer stands between two NUL bytes, since a usercustomize.py may print, too.
It uses only the public methods of the client, so it also runs with that of another release.
"""

import asyncio
import json
import sys
import threading
import time
from typing import Any

from psephos_client import AsyncClient, Client, PsephosError

TIMEOUT_S = 600

Body = dict[str, Any]  # of `POST /api/votes/submit` or `POST /api/votes/batch`
Row = tuple[float, float, int, str]


def _call(client: Client | AsyncClient, body: Body) -> Any:
    options: dict[str, Any] = {"wait": True, "timeout_s": TIMEOUT_S}
    if "votes" in body:
        return client.submit_votes(body["votes"], **options)
    if "encrypted_vote" in body:
        return client.submit_vote(**body, **options)
    return client.submit_choice(**body, **options)


def _row(began_s: float, end: Body | PsephosError) -> Row:
    ended_s = time.perf_counter()
    if isinstance(end, PsephosError):
        return began_s, ended_s, 0, str(end)
    outcomes = end.get("results", [end])
    others = [outcome for outcome in outcomes if outcome["status"] != "confirmed"]
    return began_s, ended_s, len(outcomes) - len(others), str(others[0]) if others else ""


def in_threads(url: str, callers: int, bodies: list[Body]) -> list[Row]:
    """Make the calls with one `Client`. Each thread takes the next call when its last one has ended."""
    rows: list[Row] = []
    unsent = iter(bodies)

    def work() -> None:
        for body in unsent:
            began_s = time.perf_counter()
            try:
                rows.append(_row(began_s, _call(client, body)))
            except PsephosError as error:
                rows.append(_row(began_s, error))

    with Client(url) as client:
        threads = [threading.Thread(target=work, daemon=True) for _ in range(callers)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    return rows


async def in_tasks(url: str, callers: int, bodies: list[Body]) -> list[Row]:
    """Make the calls with one `AsyncClient`. Each task takes the next call when its last one has ended."""
    rows: list[Row] = []
    unsent = iter(bodies)

    async def work() -> None:
        for body in unsent:
            began_s = time.perf_counter()
            try:
                rows.append(_row(began_s, await _call(client, body)))
            except PsephosError as error:
                rows.append(_row(began_s, error))

    async with AsyncClient(url) as client:
        await asyncio.gather(*(work() for _ in range(callers)))
    return rows


def main(url: str, way: str, callers: str) -> None:
    """Serve one run. The process stays until its input ends, so that its CPU time can be read."""
    bodies = json.loads(sys.stdin.readline())
    _say("")
    if not sys.stdin.readline():
        return
    arguments = url, int(callers), bodies
    _say(json.dumps(in_threads(*arguments) if way == "threads" else asyncio.run(in_tasks(*arguments))))
    sys.stdin.read()


def _say(line: str) -> None:
    sys.stdout.write(f"\0{line}\0\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
