"""Repairs Shoal's kernel state when udev, a network manager or an admin changes it.

The kernel reports each change at once. Damage is repaired (networks.devices), with backoff if it recurs
(kernel.restoring). When idle, only three sysctls are polled, because the kernel does not report them.
"""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable, Mapping

from cluster.cancellation import cancel_and_wait
from netplane.errors import NetworkError
from netplane.kernel import sysctl
from netplane.kernel.netlink.route_events import Changes, RouteWatch
from netplane.kernel.restoring import Restorer

log = logging.getLogger("shoal.netplane")

_GATHER = 0.05  # seconds: who changes one thing mostly changes several
_SYSCTL_POLL_SECONDS = 10.0  # seconds between two looks at them
_ADVICE = (
    "have that program leave links called shoal0, shb*, sho*, shx*, shv*, shs* and shd* alone "
    "(docs/how-to/host-network.md has the setting for each)"
)


class Reconciler:
    """The reconciler watches a node's rtnetlink events and starts the repairs."""

    def __init__(
        self,
        look: Callable[[Changes], Awaitable[Mapping[str, str]]],
        restore: Callable[[str], Awaitable[None]],
        title: Callable[[str], str],
    ) -> None:
        """Args: look: returns the damage among the changes, by part (networks.devices); leaves in `changes`
        what it can't judge yet. restore: repairs a part. title: returns a part's display name.
        """
        self._look = look
        self._restore = restore
        self._title = title
        self._changes = Changes()
        self._parts: dict[str, Restorer] = {}
        self._watch: RouteWatch | None = None
        self._looking: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    def start(self, watch: RouteWatch) -> None:
        """Start reconciling; `close` closes the watch."""
        self._watch = watch
        asyncio.get_running_loop().add_reader(watch.fileno(), self._notice)
        self._poll_sysctls()

    async def close(self) -> None:
        """Stop watching and repairing."""
        if self._watch is not None:
            asyncio.get_running_loop().remove_reader(self._watch.fileno())
            self._watch.close()
            self._watch = None
        if self._timer is not None:
            self._timer.cancel()
        if self._looking is not None:
            await cancel_and_wait(self._looking)
        for each in self._parts.values():
            await each.close()

    def contested(self) -> dict[str, str]:
        """Return the parts that another program keeps changing, each with how it changes them."""
        return {part: how for part, each in self._parts.items() if (how := each.contested)}

    def _notice(self) -> None:
        assert self._watch is not None, "it is read while it is open"
        self._watch.changed(self._changes)
        self._look_soon()

    def _poll_sysctls(self) -> None:
        if sysctl.bridged():
            self._changes.switches = True
            self._look_soon()
        self._timer = asyncio.get_running_loop().call_later(_SYSCTL_POLL_SECONDS, self._poll_sysctls)

    def _look_soon(self) -> None:
        if self._changes and (self._looking is None or self._looking.done()):
            self._looking = asyncio.create_task(self._compare())

    async def _compare(self) -> None:
        while self._changes:
            await asyncio.sleep(_GATHER)
            changes, self._changes = self._changes, Changes()
            try:
                flaws = await self._look(changes)
            except (NetworkError, OSError) as error:
                log.error("Shoal's devices can't be checked for changes: %s", error)
                continue
            self._changes.links |= changes.links
            self._parts = {part: each for part, each in self._parts.items() if not each.calm}
            for part, how in flaws.items():
                if part not in self._parts:
                    restore = functools.partial(self._restore, part)
                    self._parts[part] = Restorer(self._title(part), restore, _ADVICE)
                self._parts[part].notice(how)
