"""Restores rules that `nft flush ruleset`, a firewall or a container's root removed.

The kernel reports each change at once.
"""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from cluster.cancellation import cancel_and_wait
from netplane.errors import NetworkError
from netplane.kernel.netlink.nft_events import ALL, RulesWatch
from netplane.kernel.restoring import Restorer

log = logging.getLogger("shoal.netplane")

HOST = ""
"""This id stands for the host's own tables among the sandboxes' ids."""

_TABLES = frozenset({"shoal", "shoal_encryption", "shoal_policy"})
"""Ours: in a sandbox there are the first and the last."""
_LOOK = 1.0  # seconds until others' rules are looked at, so that who changes them all the time costs little
_ADVICE = (
    "find the service or script that loads its rules again and again, and have it leave tables called shoal"
)


@dataclass(frozen=True)
class _Watched:
    watch: RulesWatch
    rules: Restorer


class RulesMonitor:
    """This class holds a node's nftables subscriptions: the host's, and one for each sandbox with rules."""

    def __init__(
        self, restore: Callable[[str], Awaitable[None]], look: Callable[[], Awaitable[None]]
    ) -> None:
        """Args: restore: restores the rules of a sandbox or HOST; look: is called when others changed their
        own rules on the host, which may block Shoal's traffic."""
        self._restore = restore
        self._look = look
        self._watched: dict[str, _Watched] = {}
        self._others = False  # others' rules on the host changed, and are to be looked at
        self._looking: asyncio.Task[None] | None = None

    def add(self, name: str, watch: RulesWatch) -> None:
        """Start watching the rules of a sandbox or HOST; `remove` closes the watch."""
        what = f"Shoal's rules of {f'sandbox {name}' if name else 'this host'}"
        self._watched[name] = _Watched(watch, Restorer(what, functools.partial(self._restore, name), _ADVICE))
        asyncio.get_running_loop().add_reader(watch.fileno(), self._notice, name)

    def remove(self, name: str) -> None:
        """Stop watching the rules of a sandbox or HOST; an unknown name is no error."""
        watched = self._watched.pop(name, None)
        if watched is not None:
            asyncio.get_running_loop().remove_reader(watched.watch.fileno())
            watched.watch.close()
            watched.rules.cancel()

    async def close(self) -> None:
        """Stop all watches and repairs."""
        ending = [each.rules for each in self._watched.values()]
        for name in list(self._watched):
            self.remove(name)
        for each in ending:
            await each.close()
        if self._looking is not None:
            await cancel_and_wait(self._looking)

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
