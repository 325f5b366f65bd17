"""Puts rules back that others took away: `nft flush ruleset`, a firewall's restart, a container's root.

The kernel tells of each change at once.
"""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from netplane.errors import NetworkError
from netplane.kernel.netlink.nft_events import ALL, RulesWatch
from netplane.kernel.restoring import Restoring

log = logging.getLogger("shoal.netplane")

HOST = ""
"""Stands for the host's own tables among the sandboxes' ids."""

_TABLES = frozenset({"shoal", "shoal_encryption", "shoal_policy"})
"""Ours: in a sandbox there are the first and the last."""
_LOOK = 1.0  # seconds until others' rules are looked at, so that who changes them all the time costs little
_ADVICE = (
    "find the service or script that loads its rules again and again, and have it leave tables called shoal"
)


@dataclass(frozen=True)
class _Watched:
    watch: RulesWatch
    rules: Restoring


class Watching:
    """The subscriptions of a node, one for the host and one for each sandbox that has rules."""

    def __init__(
        self, restore: Callable[[str], Awaitable[None]], look: Callable[[], Awaitable[None]]
    ) -> None:
        """Args: restore: puts back the rules of a sandbox or HOST; look: others changed rules of their own on
        the host, which may be in our way."""
        self._restore = restore
        self._look = look
        self._watched: dict[str, _Watched] = {}
        self._others = False  # others' rules on the host changed, and are to be looked at
        self._looking: asyncio.Task[None] | None = None

    def add(self, name: str, watch: RulesWatch) -> None:
        """Watch from now on; the watch is closed by `remove`."""
        what = f"Shoal's rules of {f'sandbox {name}' if name else 'this host'}"
        self._watched[name] = _Watched(
            watch, Restoring(what, functools.partial(self._restore, name), _ADVICE)
        )
        asyncio.get_running_loop().add_reader(watch.fileno(), self._notice, name)

    def remove(self, name: str) -> None:
        """Watch no more; None there is no error."""
        watched = self._watched.pop(name, None)
        if watched is not None:
            asyncio.get_running_loop().remove_reader(watched.watch.fileno())
            watched.watch.close()
            watched.rules.cancel()

    async def close(self) -> None:
        """Watch nothing any more."""
        ending = [each.rules for each in self._watched.values()]
        for name in list(self._watched):
            self.remove(name)
        for each in ending:
            await each.close()
        if self._looking is not None:
            self._looking.cancel()
            await asyncio.gather(self._looking, return_exceptions=True)

    def _notice(self, name: str) -> None:
        watched = self._watched[name]
        changed = watched.watch.changed()
        if not changed.isdisjoint({*_TABLES, ALL}):
            watched.rules.notice()
        self._others |= name == HOST and not changed <= _TABLES
        if self._others and (self._looking is None or self._looking.done()):
            self._looking = asyncio.create_task(self._look_soon())

    async def _look_soon(self) -> None:
        while self._others:
            await asyncio.sleep(_LOOK)
            self._others = False
            try:
                await self._look()
            except NetworkError as error:
                log.error("the host's other rules can't be read: %s", error)
