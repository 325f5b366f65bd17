"""Builds and removes sandboxes' namespaces, one after the other."""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping, Sequence
from pathlib import Path

from netplane.errors import NetworkError
from netplane.kernel import interfaces as ends
from netplane.kernel import netns
from netplane.kernel.fast_path import FastPath
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.kernel.shortcuts import Shortcuts
from netplane.model import Interface, Segment
from netplane.sandbox import builder

log = logging.getLogger("shoal.netplane")

Later = Callable[[Coroutine[None, None, None]], asyncio.Task[None]]
"""This callback runs a coroutine as a background task."""


class Namespaces:
    """This class serializes namespace changes: the kernel has one lock for them, so threads only wait."""

    def __init__(
        self,
        host: NetlinkSocket,
        shortcuts: Shortcuts,
        fast_path: FastPath,
        segments: Callable[[], Sequence[Segment]],
        later: Later,
        moved: Callable[[Sequence[Interface]], Awaitable[None]] | None = None,
    ) -> None:
        """Args: moved: is told of interfaces that were attached or detached."""
        self._moved = moved
        self._host = host
        self._shortcuts = shortcuts
        self._fast_path = fast_path
        self._segments = segments
        self._later = later
        self._lock = asyncio.Lock()
        self._left: set[str] = set()  # ports that are out of their networks, and still to be deleted
        self._deleting: asyncio.Task[None] | None = None
        self._doomed: list[tuple[Path, tuple[Interface, ...]]] = []

    async def build(
        self,
        path: Path,
        interfaces: tuple[Interface, ...],
        segments: Mapping[str, Segment],
        handles: builder.Handles,
        *,
        embedded: bool,
        owner: Path | None = None,
        silent: bool = False,
    ) -> None:
        """Build a namespace; `embedded`: with a DNS server and rules. On failure, call `demolish`."""
        await self._deleted(interfaces)
        async with self._lock:
            await netns.in_thread(
                functools.partial(
                    builder.build,
                    path,
                    interfaces,
                    segments,
                    self._host,
                    handles,
                    rules=embedded,
                    name_server=embedded,
                    owner=owner,
                    silent=silent,
                )
            )
        await self.enter(interfaces)

    async def enter(self, interfaces: Sequence[Interface]) -> None:
        """Add interfaces, new or adopted, to the eBPF programs' maps and the host's routes."""
        self._shortcuts.enter(interfaces)
        await self._tell(interfaces)
        if self._fast_path.wanted:
            await netns.in_thread(functools.partial(self._fast_path.enter, interfaces))

    async def _tell(self, interfaces: Sequence[Interface]) -> None:
        if self._moved is not None:
            await self._moved(interfaces)

    async def _leave(self, interfaces: Sequence[Interface]) -> None:
        if self._fast_path.wanted:
            await netns.in_thread(functools.partial(self._fast_path.leave, interfaces))

    async def demolish(self, path: Path, interfaces: tuple[Interface, ...]) -> None:
        """Remove a namespace, in one batch with all others that are waiting. Safe to repeat."""
        await self._leave(interfaces)
        remains = (path, interfaces)
        self._doomed.append(remains)
        async with self._lock:
            if remains in self._doomed:
                doomed, self._doomed = self._doomed, []
                segments = {segment.network_id: segment for segment in self._segments()}
                await netns.in_thread(functools.partial(builder.demolish, doomed, segments, self._host))
                self._left |= {each.port for _, ports in doomed for each in ports if each.port}
        if self._left and (self._deleting is None or self._deleting.done()):
            self._deleting = self._later(self._delete())
        await self._tell(interfaces)

    async def _delete(self) -> None:
        """Nobody waits for this: what has left its network is in nobody's way."""
        while left := set(self._left):
            try:
                await netns.in_thread(ends.delete_left)
            except (NetworkError, OSError) as error:
                log.warning("unused links can't be deleted yet: %s", error)
            self._left -= left

    async def _deleted(self, interfaces: Collection[Interface]) -> None:
        """But for a sandbox that is made anew, whose ports have the same names again."""
        ports = {each.port for each in interfaces}
        while not self._left.isdisjoint(ports) and self._deleting is not None and not self._deleting.done():
            await asyncio.wait((self._deleting,))

    async def plug(
        self,
        path: Path,
        interface: Interface,
        interfaces: Sequence[Interface],
        segment: Segment,
        handles: builder.Handles,
        *,
        open_sockets: bool,
    ) -> None:
        """Add an interface to a namespace. On failure, call `unplug`."""
        await self._deleted([interface])
        async with self._lock:
            await netns.in_thread(
                functools.partial(
                    builder.plug,
                    path,
                    interface,
                    interfaces,
                    segment,
                    self._host,
                    handles,
                    open_sockets=open_sockets,
                )
            )
        await self.enter([interface])

    async def unplug(self, path: Path, interface: Interface, remaining: Sequence[Interface]) -> None:
        """Remove an interface from a namespace. Safe to repeat."""
        await self._leave([interface])
        async with self._lock:
            segments = {segment.network_id: segment for segment in self._segments()}
            await netns.in_thread(
                functools.partial(builder.unplug, path, interface, remaining, segments, self._host)
            )
        await self._tell([interface])
