"""An ACME authority in memory."""

import asyncio
import contextlib
from collections import Counter
from datetime import timedelta

from cluster.objects import AcmeAccount
from cluster.objects.acme import AcmeOrder
from manager.acme.decide import RenewalInfo
from manager.acme.dns import Dns
from manager.acme.errors import NotPublished, OrderLost, Refused
from tests.fakes.clock import ManualClock
from tests.support.certificates import certificate


class Zone:
    """Holds the names of TXT records."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self.deletes = True
        self.cleanups = 0

    async def change(self, name: str, value: str, *, present: bool) -> None:
        if present:
            self.names.add(name)
            return
        self.cleanups += 1
        if not self.deletes:
            raise NotPublished("ended with status 1")
        self.names.discard(name)


class Authority:
    """Gives certificates for three hours, or says why not."""

    def __init__(self, clock: ManualClock, directory: str = "https://ca/directory") -> None:
        self.directory = directory
        self.dns: Zone | None = None
        self.lost: set[str] = set()
        self.trouble: Refused | None = None
        self.silent_for: set[str] = set()
        self.info: dict[bytes, RenewalInfo] = {}
        self.asked: Counter[str] = Counter()
        self.orders: Counter[str] = Counter()
        self.replaced: list[bytes] = []
        self.by_dns: set[str] = set()
        self.records: dict[str, set[str] | None] = {}
        self.accounts = 0
        self._clock = clock

    def within(self, ingress: object) -> "Authority":
        return self

    async def register(self) -> AcmeAccount:
        self.accounts += 1
        return AcmeAccount(directory=self.directory, key=b"key", thumbprint=f"print{self.accounts}")

    async def order(self, account: AcmeAccount, host: str, replaces: bytes) -> AcmeOrder:
        assert account.directory == self.directory
        self.orders[host] += 1
        self.replaced.append(replaces)
        return AcmeOrder(url=f"{self.directory}/{host}")

    async def complete(self, account: AcmeAccount, host: str, order: AcmeOrder, *, dns: Dns | None) -> str:
        assert order.url == f"{self.directory}/{host}"
        self.asked[host] += 1
        if host in self.lost:
            self.lost.remove(host)
            raise OrderLost("status 404")
        if dns is not None:
            self.by_dns.add(host)
            await dns.change(host, "value", present=True)
        if host in self.silent_for:
            await asyncio.Event().wait()
        if dns is not None:
            with contextlib.suppress(NotPublished):
                await dns.change(host, "value", present=False)
        if self.trouble is not None:
            raise self.trouble
        return certificate(host, self._clock.now(), timedelta(hours=3))

    async def addresses(self, host: str) -> set[str] | None:
        return self.records.get(host, set())

    async def renewal_info(self, certificate: bytes) -> RenewalInfo | None:
        return self.info.get(certificate)
