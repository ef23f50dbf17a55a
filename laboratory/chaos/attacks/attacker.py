"""Runs attacks in processes of their own, with the lowest priority and a time limit."""

import asyncio
import logging
import multiprocessing
import os
import signal
from collections.abc import Callable
from multiprocessing.connection import Connection

from chain.errors import CommandError
from laboratory.chaos.attacks.catalogue import ATTACKS
from laboratory.chaos.attacks.target import AttackTarget
from serving.http.connections import raise_file_limit

NICE = 19  # the lowest priority, since attackers share the cores with the attacked network
REPORT_INTERVAL_S = 0.1  # how often an attacker reports its message counts
START_S_MAX = 20.0  # how long an attacker may take to send its first message; a busy machine delays it
# In case the parent process dies, each attacker kills itself by SIGALRM this many seconds after its time limit.
ALARM_MARGIN_S = 5


def _attack(name: str, target: AttackTarget, seconds: float, counts: Connection) -> None:
    """Run an attack until this process is killed, and regularly report how many messages have been sent."""
    signal.alarm(int(START_S_MAX + seconds) + ALARM_MARGIN_S)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the main process handles Ctrl-C
    logging.disable()  # otherwise, asyncio would log each connection that the network ends
    os.nice(NICE)
    raise_file_limit()

    async def send_counts() -> None:
        while True:
            counts.send(dict(target.sent))
            await asyncio.sleep(REPORT_INTERVAL_S)

    async def work() -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(send_counts())
            await ATTACKS[name](target)
            raise RuntimeError(f"the attack {name} ended too early")

    asyncio.run(work())


class Attackers:
    """Starts a process for each attack on one network."""

    def __init__(self, target: AttackTarget) -> None:
        self._target = target
        # Use a fork server, so that attackers do not inherit this process's threads and sockets.
        self._context = multiprocessing.get_context("forkserver")
        self._context.set_forkserver_preload([__name__])
        # Run a process that does nothing, so that the fork server starts before anything is measured.
        first = self._context.Process(target=int)
        first.start()
        first.join()

    async def attack(self, name: str, seconds: float, on_begin: Callable[[], None]) -> dict[str, int]:
        """Run one attack for `seconds`, counted from its first message. Calls `on_begin` at that moment.

        Returns the number of sent messages by kind. Raises CommandError if the attack ends too early.
        """
        reader, writer = self._context.Pipe(duplex=False)
        process = self._context.Process(target=_attack, args=(name, self._target, seconds, writer), daemon=True)
        sent: dict[str, int] = {}
        try:
            await asyncio.to_thread(process.start)
            writer.close()
            now_s = asyncio.get_running_loop().time
            until_s = now_s() + START_S_MAX
            while (left_s := until_s - now_s()) > 0:
                await asyncio.sleep(min(REPORT_INTERVAL_S, left_s))
                while reader.poll():
                    before, sent = sent, reader.recv()
                    if sent and not before:
                        until_s = now_s() + seconds
                        on_begin()
        except EOFError:
            raise CommandError(f"the attack {name} failed: see above") from None
        finally:
            if process.pid is not None:
                process.kill()  # faster than letting the attacker close its thousands of connections
                await asyncio.to_thread(process.join)
            reader.close()
        return sent
