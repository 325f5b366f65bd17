"""Runs the relay from IPv6 to ports that are published on IPv4 (`netplane.relays.ipv4_relay`),
while there are such ports.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from pathlib import Path
from typing import TypeVar

from cluster.cancellation import whole
from netplane.errors import NetworkError
from netplane.relays.supervisor import ExitWatch, RelaySupervisor

log = logging.getLogger("shoal.netplane")

T = TypeVar("T")

RELAY = "netplane.relays.ipv4_relay"
LINGER_SECONDS = 10.0
"""The relay stays this long after the last port is gone: another container may be about to start."""


class Ipv6Relay:
    """This class starts the IPv6 relay for the first port that needs it, and stops it after the last."""

    def __init__(
        self,
        run_dir: Path,
        wanted: Callable[[], bool],
        tell: Callable[[Mapping[str, int]], Awaitable[None]],
        do_later: Callable[[Coroutine[None, None, None]], asyncio.Task[None]],
    ) -> None:
        """Args: wanted: returns whether a port needs the relay. tell: points the rules at the relay's ports,
        by name; none if it is gone.
        """
        self._supervisor = RelaySupervisor(run_dir, RELAY)
        self._wanted = wanted
        self._tell = tell
        self._do_later = do_later
        self._end: ExitWatch | None = None
        self._lock = asyncio.Lock()
        self._lingering = False
        self.linger_seconds = LINGER_SECONDS

    def running_ports(self) -> Mapping[str, int]:
        """Return the ports of a running relay, also one from an earlier run; empty if there is none."""
        return self._supervisor.running_ports()

    @property
    def runs(self) -> bool:
        """Return whether the relay is running."""
        return self._end is not None

    async def follow(self, *, soon: bool = False) -> None:
        """Start the relay if a port needs it, or will `soon`; otherwise stop it after a delay.

        The change completes even if the caller is cancelled: there must never be two processes.
        """
        await asyncio.wait((self._do_later(self._change(soon=soon)),))

    async def _change(self, *, soon: bool) -> None:
        async with self._lock:
            if self._end is None and (soon or self._wanted()):
                try:
                    ports = await _in_thread(self._supervisor.ensure)
                except NetworkError as error:
                    log.warning("published ports don't answer at ::1: %s", error)
                    return
                self._watch()
                await self._redirect(ports)
            # Also if the last port went while the process came up: who took it saw none to end.
            if not soon and not self._wanted() and not self._lingering:
                self._lingering = True
                self._do_later(self._retire(self.linger_seconds if self.running_ports() else 0.0))

    def _watch(self) -> None:
        self._let_go()
        self._end = ExitWatch(self._supervisor.pid, lambda: self._do_later(self._another()))

    async def outdated(self) -> tuple[str, ...]:
        """Return the replaced files that the relay still runs."""
        async with self._lock:
            return await _in_thread(self._supervisor.outdated) if self.runs else ()

    async def renew(self) -> None:
        """Lead new clients to a new relay. Raises NetworkError, and then the running one goes on."""
        async with self._lock:
            if self.runs:
                await whole(self._renew())

    async def _renew(self) -> None:
        former = self.running_ports()
        ports = await _in_thread(self._supervisor.replace)
        try:
            await self._tell(ports)
        except NetworkError:
            await _in_thread(self._supervisor.revert)
            await self._redirect(former)
            raise
        self._watch()

    async def end_former(self) -> None:
        """Have the relays that were replaced exit."""
        async with self._lock:
            await _in_thread(lambda: self._supervisor.end_former(time.monotonic()))

    async def _retire(self, after: float) -> None:
        """End the process if it is still not needed after so many seconds, and clear what one left."""
        await asyncio.sleep(after)
        async with self._lock:
            self._lingering = False
            if not self._wanted():
                await self._finish()

    async def close(self, *, leave: bool) -> None:
        """Leave the relay running for the next daemon if `leave` is set; otherwise stop it."""
        async with self._lock:
            if leave:
                self._let_go()
                self._supervisor.forget()
            else:
                await self._finish()

    async def _finish(self) -> None:
        self._let_go()
        await self._redirect({})  # first: what is left of a port that nobody has could lead to anybody
        await _in_thread(self._supervisor.release)

    async def _redirect(self, ports: Mapping[str, int]) -> None:
        try:
            await self._tell(ports)
        except NetworkError as error:
            log.warning("the rules for published ports at ::1 follow with the next change: %s", error)

    def _let_go(self) -> None:
        if self._end is not None:
            self._end.close()
            self._end = None

    async def _another(self) -> None:
        log.warning("the IPv6 relay for published ports exited: restarting it")
        self._let_go()
        await self.follow()


async def _in_thread(work: Callable[[], T]) -> T:
    """Do it to its end, even if the caller is cancelled: the supervisor is not thread-safe."""
    future = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        await asyncio.wait((future,))
        raise
