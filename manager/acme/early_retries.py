"""A failed name is tried before its back-off ends when its DNS record changes, or its stack is deployed.

Any change of the addresses counts: behind NAT or a load balancer, the cluster can't know the right ones.
"""

import logging
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial

from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.objects import Service
from cluster.objects.acme import AcmeName, AcmeState
from cluster.seams import SECOND, Clock
from manager.acme import limits, records
from manager.acme.cleanup import Write
from manager.acme.decide import hosts_of
from manager.certificate_status import ACCOUNT
from manager.store import Store, Transaction

log = logging.getLogger("shoal.acme")

LOOKUP_INTERVAL = 60 * SECOND

LookUp = Callable[[str], Awaitable[Collection[str] | None]]


class DnsWatch:
    """This class looks up the names that wait after a failure, which costs nothing at the authority."""

    def __init__(self, clock: Clock, write: Write) -> None:
        self._clock, self._write = clock, write
        self._due_at = clock.monotonic()

    def due(self, names: Iterable[AcmeName]) -> list[AcmeName]:
        """Return the names to look up now: those whose next attempt a change would bring forward."""
        if self._clock.monotonic() < self._due_at:
            return []
        waiting = (each for each in names if limits.early_retry_at(each) < each.retry_at)
        return [each for each in waiting if each.host != ACCOUNT and not each.host.startswith("*.")]

    async def check(self, names: Iterable[AcmeName], look_up: LookUp) -> None:
        """Store the answers that have changed. One lookup runs at a time, as each takes a thread."""
        self._due_at = self._clock.monotonic() + LOOKUP_INTERVAL
        changed = {}
        for name in names:
            addresses = await look_up(name.host)
            if addresses is not None and records.dns_digest(addresses) != name.dns_digest:
                changed[name.host] = addresses
        if not changed:
            return
        try:
            await self._write(partial(records.resolved, answers=changed, now=self._clock.now()))
        except ShoalError as error:
            log.debug("changed DNS records will be looked up again", extra={"reason": str(error)})


async def retry_for_stack(store: Store, stack: str) -> None:
    """Bring forward the next attempts for a stack's failed names. A failure to do so is only logged."""
    view = store.view()
    cluster = view.cluster()
    state = cluster.acme_state if cluster is not None else AcmeState()
    if not any(each.failures for each in state.names):
        return
    hosts = {host for service in view.of_stack(Service, stack) for host in hosts_of(service)}

    def write(tx: Transaction) -> None:
        stored = tx.cluster()
        assert stored is not None, "a leader has one"
        if (after := records.retried_early(stored.acme_state, hosts)) != stored.acme_state:
            tx.update(replace(stored, acme_state=after))

    try:
        await store.update_retrying(write)
    except ShoalError as error:
        log.info("failed certificates keep their back-off", extra={"stack": stack, "reason": str(error)})
