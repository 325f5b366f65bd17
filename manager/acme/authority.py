"""This client asks the ACME authority that the operator has configured for certificates."""

import asyncio
import contextlib
import importlib
import socket
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, NamedTuple

from cluster.objects import AcmeAccount
from cluster.objects.acme import AcmeOrder
from cluster.objects.ingress import Ingress
from cluster.values.quantities import duration
from manager.acme.decide import RenewalInfo
from manager.acme.dns import Dns
from manager.acme.dns_command import DnsCommand
from manager.acme.dns_update import DnsUpdate

if TYPE_CHECKING:
    from manager.acme.session import Session


class Acme(NamedTuple):
    """The client has a manager's own settings, then the cluster's. Without a directory nobody is asked."""

    directory: str = ""
    email: str = ""
    ca: str = ""
    """The certificates by which its server is trusted (PEM); empty: the usual ones."""
    dns_fd: int | None = None
    """shoald runs the DNS command when it is asked through this socket."""
    ingress: Ingress = Ingress()

    def within(self, ingress: Ingress) -> "Acme":
        """Return the client with the cluster's settings wherever this manager has none of its own."""
        directory, email = self.directory or ingress.acme_directory, self.email or ingress.acme_email
        return Acme(directory, email, self.ca or ingress.acme_ca, self.dns_fd, ingress)

    @property
    def dns(self) -> Dns | None:
        """Return what sets the records of DNS-01 challenges, if anything does."""
        ingress = self.ingress
        if ingress.acme_dns_command and self.dns_fd is not None:
            return DnsCommand(self.dns_fd, ingress.acme_dns_command)
        return DnsUpdate(ingress.acme_dns_server, ingress.acme_dns_key) if ingress.acme_dns_server else None

    async def register(self) -> AcmeAccount:
        """Register a new account. Raises Refused."""
        await _load()
        from manager.acme import orders

        key = orders.new_key()
        async with self._session(key):
            return AcmeAccount(directory=self.directory, key=key, thumbprint=orders.thumbprint(key))

    async def order(self, account: AcmeAccount, host: str, replaces: bytes) -> AcmeOrder:
        """Place an order. `replaces` is the name's present certificate (PEM), or empty. Raises Refused."""
        async with self._session(account.key) as session:
            from manager.acme import orders

            return await orders.place(session, host, self.ingress.acme_profile, replaces)

    async def complete(self, account: AcmeAccount, host: str, order: AcmeOrder, *, dns: Dns | None) -> str:
        """Return an order's certificate, with its chain and its key. Safe to repeat. Raises Refused."""
        async with self._session(account.key) as session:
            from manager.acme import orders

            wait = duration(self.ingress.acme_dns_wait)
            return await orders.complete(session, host, order, dns, wait)

    async def certificate(self, account: AcmeAccount, host: str) -> str:
        """Place an order and complete it. Raises Refused."""
        order = await self.order(account, host, b"")
        return await self.complete(account, host, order, dns=self.dns if host.startswith("*.") else None)

    async def renewal_info(self, certificate: bytes) -> RenewalInfo | None:
        """Return when the authority wants a certificate renewed; None if it does not say. Raises Refused."""
        async with self._session(b"") as session:
            from manager.acme import orders

            return await orders.renewal_info(session, certificate)

    async def addresses(self, host: str) -> set[str] | None:
        """Return the addresses at which the authority would check a name; None if the DNS does not answer."""
        try:
            answers = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except socket.gaierror as error:
            return set() if error.errno in (socket.EAI_NONAME, socket.EAI_NODATA) else None
        except (OSError, UnicodeError):
            return None
        return {str(address[0]) for *_, address in answers}

    @contextlib.asynccontextmanager
    async def _session(self, key: bytes) -> AsyncIterator["Session"]:
        await _load()
        from manager.acme import orders
        from manager.acme.session import Session

        async with Session(self.directory, self.ca, key) as session:
            if key:
                await orders.log_in(session, self.email, self.ingress.acme_eab_id, self.ingress.acme_eab_key)
            yield session


async def _load() -> None:
    """Import certbot's library in a thread, as that would hold up the loop."""
    await asyncio.to_thread(importlib.import_module, "manager.acme.orders")
