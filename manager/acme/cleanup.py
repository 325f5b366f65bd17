"""The leader notes each TXT record in the cluster's state before it sets it, and until it has deleted it.

So a record is deleted even if its cleanup fails, or its attempt ends with the leader.
"""

import logging
from collections.abc import Awaitable, Callable, Container, Iterable
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.objects.acme import AcmeState, TxtRecord
from cluster.seams import SECOND, Clock
from manager.acme.dns import Dns
from manager.acme.errors import NotPublished

log = logging.getLogger("shoal.acme")

FIRST_DELAY, MAX_DELAY = 30 * SECOND, 3600 * SECOND
"""Before each cleanup, doubling. The first lets a new leader take up the orders that need their records."""
MAX_AGE = 7 * 24 * 3600 * SECOND
"""A cleanup that fails after so long is the last."""
MAX_CLEANUPS = 4
"""So many are under way at most."""

Write = Callable[[Callable[[AcmeState], AcmeState]], Awaitable[None]]


class NotedDns(NamedTuple):
    """This client changes the records for one host name, and keeps the cluster's state in step."""

    dns: Dns
    host: str
    clock: Clock
    write: Write

    async def change(self, name: str, value: str, *, present: bool) -> None:
        """Add or delete one value of a TXT record. Raises NotPublished, or the store's errors."""
        record = TxtRecord(host=self.host, name=name, value=value, set_at=self.clock.now())
        if present:
            await self.write(lambda state: replace(state, txt_records=(*_others(state, record), record)))
        await self.dns.change(name, value, present=present)
        if not present:
            await _forget(record, self.write)


class Cleanups:
    """This class deletes the records that attempts have left. A new leader begins the delays anew."""

    def __init__(self, clock: Clock, write: Write) -> None:
        self._clock = clock
        self._write = write
        self._next: dict[TxtRecord, tuple[int, int]] = {}
        """When a record's cleanup is due on the monotonic clock, and the delay before it."""
        self._running = 0

    def due(self, records: Iterable[TxtRecord], busy: Container[str]) -> list[TxtRecord]:
        """Return the records to delete now: one for a host name, and none for those that are `busy`."""
        now = self._clock.monotonic()
        self._next = {each: self._next.get(each, (now + FIRST_DELAY, FIRST_DELAY)) for each in records}
        ready = (each for each, (at, _) in self._next.items() if at <= now and each.host not in busy)
        by_host = {each.host: each for each in sorted(ready, key=self._next.__getitem__)}
        return list(by_host.values())[: MAX_CLEANUPS - self._running]

    async def delete(self, record: TxtRecord, dns: Dns | None) -> None:
        """Try to delete a record that is due."""
        delay = min(2 * self._next[record][1], MAX_DELAY)
        self._running += 1
        try:
            if dns is None:
                raise NotPublished("neither a DNS server nor a DNS command is set")
            await dns.change(record.name, record.value, present=False)
        except NotPublished as error:
            about = {"record": record.name, "value": record.value, "reason": str(error)}
            if self._clock.now() < record.set_at + MAX_AGE:
                log.warning("a challenge's DNS record stays for now", extra=about)
                return
            log.error("a challenge's DNS record stays for good: delete it yourself", extra=about)
        finally:
            self._running -= 1
            self._next[record] = self._clock.monotonic() + delay, delay
        await _forget(record, self._write)


def _others(state: AcmeState, record: TxtRecord) -> tuple[TxtRecord, ...]:
    return tuple(each for each in state.txt_records if (each.name, each.value) != (record.name, record.value))


async def _forget(record: TxtRecord, write: Write) -> None:
    try:
        await write(lambda state: replace(state, txt_records=_others(state, record)))
    except ShoalError as error:
        log.debug("a DNS record will be deleted again", extra={"record": record.name, "reason": str(error)})
