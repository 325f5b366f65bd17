"""The process for published ports by IPv6 follows what is published, however quickly that changes."""

import asyncio
import os
import threading
from collections.abc import Coroutine, Mapping
from pathlib import Path

from netplane.relays.datagrams import DATAGRAMS
from netplane.relays.ipv6 import Ipv6Relay
from netplane.relays.supervisor import RelaySupervisor


class Supervisor(RelaySupervisor):
    """Its process comes up when the test lets it."""

    def __init__(self, run_dir: Path) -> None:
        super().__init__(run_dir)
        self.starting, self.up = threading.Event(), threading.Event()

    def running_ports(self) -> Mapping[str, int]:
        return {DATAGRAMS: 5} if self.pid else {}

    def ensure(self) -> Mapping[str, int]:
        self.starting.set()
        self.up.wait(30)
        self.pid = os.getpid()
        return self.running_ports()

    def release(self) -> None:
        self.pid = 0


async def test_a_port_that_goes_while_the_process_comes_up(tmp_path: Path) -> None:
    """Nobody would end it otherwise, and the way to it would stay until another port comes and goes."""
    published, told, tasks = [8080], list[Mapping[str, int]](), list[asyncio.Task[None]]()

    async def tell(ports: Mapping[str, int]) -> None:
        told.append(ports)

    def do_later(work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        tasks.append(asyncio.create_task(work))
        return tasks[-1]

    relaying = Ipv6Relay(tmp_path, lambda: bool(published), tell, do_later)
    relaying._supervisor = keeper = Supervisor(tmp_path)
    relaying.linger_seconds = 0.0
    following = asyncio.create_task(relaying.follow())
    await asyncio.to_thread(keeper.starting.wait, 30)
    published.clear()
    assert not relaying.runs, "so who took the port away sees nothing to do"
    keeper.up.set()
    await following
    while not all(task.done() for task in tasks):
        await asyncio.wait(tasks)
    assert told == [{DATAGRAMS: 5}, {}]
    assert not relaying.runs
