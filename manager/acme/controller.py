"""The certificate controller keeps a certificate for each host name of a service that asks for ACME. Leader
only.

Each is a secret of the cluster, which nodes that take HTTPS are told of. Orders, failures and pauses are in
the cluster object, so another leader completes the same orders and keeps the same pauses.
"""

import asyncio
import base64
import contextlib
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.extensions.http import acme_secret
from cluster.ids import new_id
from cluster.objects import AcmeAccount, Cluster, Secret, Service
from cluster.objects.acme import AcmeName, AcmeOrder, AcmeState
from cluster.objects.ingress import Ingress
from cluster.rbac import DIRECTORY, Caller
from cluster.seams import SECOND, Clock, Random
from cluster.spec import SecretSpec
from manager.acme import limits, records
from manager.acme.cleanup import Cleanups, NotedDns
from manager.acme.decide import (
    Candidate,
    RenewalInfo,
    answers_http,
    by_dns,
    changed_hands,
    chosen,
    hosts_of,
    issuer_of,
    labels_for,
    renewal,
    supplants,
    team_of,
)
from manager.acme.dns import Dns
from manager.acme.early_retries import DnsWatch
from manager.acme.errors import NotPublished, OrderLost, Refused
from manager.acme.leftovers import LeftoverCollector
from manager.acme.renewals import Suggestions
from manager.acme.web_port import wanted_hosts
from manager.allocator.shared_ports import withheld_ports
from manager.certificate_status import ACCOUNT, is_for_another, public_part
from manager.controller.board import CERTIFICATES
from manager.controller.loop import PeriodicController
from manager.rbac import record_changes
from manager.rbac.owners import Owners
from manager.store import Event, Store, Transaction, View
from manager.store.service_keys import ACME
from manager.versions.payloads import replaced

log = logging.getLogger("shoal.acme")

PERIOD = 2 * SECOND
PROPAGATION_DELAY = 3 * SECOND
"""By then nodes know of a new service or account, so that they can answer the authority."""
CALLER = Caller(name="acme")
NO_DIRECTORY = "no ACME authority is set: see `shoal ingress update --acme-directory`"
NO_DNS = "it needs DNS-01: see `shoal ingress update --acme-dns-server` and `--acme-dns-command`"
NO_INGRESS = "no node takes HTTP requests, so the authority could not check it: see `shoal ingress status`"
PORT_PUBLISHED = "it is ordered once no service publishes the HTTP port: see `shoal ingress status`"
_QUESTIONS = 4
"""The authority is asked for the renewal information of so many certificates in a period."""
_ASKING = "?"
"""The key of the task that does so, beside host names."""
_RESOLVING = "?dns"
"""The key of the task that looks up failed names."""


class Authority(Protocol):
    """An authority issues certificates, as `manager.acme.authority.Acme` does. Raises Refused."""

    @property
    def directory(self) -> str:
        """Return the authority's URL; empty when there is none."""

    @property
    def dns(self) -> Dns | None:
        """Return what sets the records of DNS-01 challenges, if anything does."""

    def within(self, ingress: Ingress) -> "Authority":
        """Return the authority as the cluster's settings complete it."""

    async def register(self) -> AcmeAccount:
        """Register a new account."""

    async def order(self, account: AcmeAccount, host: str, replaces: bytes) -> AcmeOrder:
        """Place an order for a name, whose present certificate is `replaces`."""

    async def complete(self, account: AcmeAccount, host: str, order: AcmeOrder, *, dns: Dns | None) -> str:
        """Return an order's certificate, with its key; without `dns`, by HTTP-01. Safe to repeat."""

    async def renewal_info(self, certificate: bytes) -> RenewalInfo | None:
        """Return when the authority wants a certificate renewed; None if it does not say."""

    async def addresses(self, host: str) -> set[str] | None:
        """Return the addresses at which the authority would check a name; None if the DNS does not answer."""


class CertificateController(PeriodicController):
    """This controller gets and renews certificates, several at a time and at a bounded pace."""

    name = CERTIFICATES
    watches = (Service, Cluster)

    def __init__(self, store: Store, clock: Clock, rng: Random, authority: Authority) -> None:
        super().__init__(store, clock)
        self._rng = rng
        self._own = authority
        self._hosts: dict[str, int] = {}
        """Since when each name is, as far as this leader knows."""
        self._renewals: dict[str, int] = {}
        self._handed_over: set[str] = set()
        self._suggestions = Suggestions(clock)
        self._cleanups = Cleanups(clock, self._write_any)
        self._dns_watch = DnsWatch(clock, self._write_any)
        self._leftovers = LeftoverCollector(store, clock, CALLER)
        self._pauses: dict[str, tuple[int, int]] = {}
        """A name's next attempt as it is stored, and on the monotonic clock."""
        self._unstored: dict[str, tuple[AcmeName, AcmeName]] = {}
        """A name's record as it is stored, and with the failures that could not be written."""
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._running: dict[str, Candidate] = {}
        self._writing = asyncio.Lock()

    def wanted(self, event: Event) -> bool:
        """Return whether a first certificate may be asked for. From then on, the timer is enough."""
        if isinstance(event.new, Cluster):
            return not self._hosts and bool(event.new.ingress.domain)
        return not self._hosts and isinstance(event.new, Service) and bool(hosts_of(event.new))

    async def session(self) -> None:
        """Work as any controller does, and end the attempts that are under way with it."""
        try:
            await super().session()
        finally:
            tasks, self._tasks, self._running = self._tasks, {}, {}
            await cancel_and_wait(*tasks.values())

    async def reconcile(self) -> int | None:
        """Begin the attempts that are due, as far as there is room for them."""
        for key in [key for key, task in self._tasks.items() if task.done()]:
            self._running.pop(key, None)
            self._tasks.pop(key).result()
        view = self.store.view()
        secrets = self._look(view)
        if (cluster := view.cluster()) is None:
            return None
        authority = self._own.within(cluster.ingress)
        if not authority.directory:
            self.reasons.clear()
            self.reasons.update(dict.fromkeys(self._hosts, NO_DIRECTORY))
        else:
            self._follow_owners(view, cluster, secrets)
            await self._work(authority, cluster, secrets)
            await self._tidy(authority, cluster)
        left = cluster.acme_state.txt_records
        for each in self._cleanups.due(left, self._tasks):  # as the name's task: an attempt may set it again
            self._tasks[each.host] = asyncio.create_task(self._cleanups.delete(each, authority.dns))
        await self._collect_leftovers(authority.directory)
        has_work = self._hosts or authority.directory or left or self._leftovers.has_work(cluster)
        return self.clock.monotonic() + PERIOD if has_work else None

    async def _collect_leftovers(self, directory: str) -> None:
        if not self._leftovers.is_due():
            return
        try:
            async with self._writing:
                await self._leftovers.collect(self._hosts, directory)
        except ShoalError as error:
            log.debug("unused certificates stay for now", extra={"reason": str(error)})

    def _look(self, view: View) -> dict[str, Secret]:
        """Note the names that want a certificate, and return the secrets of those that have one."""
        asked = self.each(self.ready(view.services_with(ACME)), hosts_of)
        cluster, now = view.cluster(), self.clock.monotonic()
        own = wanted_hosts(cluster.ingress, self.board, now) if cluster is not None else set()
        names = sorted(own | {host for _, hosts in asked for host in hosts})
        self._hosts = {host: self._hosts.get(host, now) for host in names}
        secrets = {host: stored for host in names if (stored := view.by_name(Secret, acme_secret(host)))}
        fitting = (
            secret
            for host, secret in secrets.items()
            if secret.id in self._renewals or not is_for_another(public_part(secret), host)
        )
        renewals = self.each(fitting, lambda each: self._renewals.get(each.id) or renewal(each))
        self._renewals = {secret.id: at for secret, at in renewals}
        return secrets

    def _follow_owners(self, view: View, cluster: Cluster, secrets: dict[str, Secret]) -> None:
        """Note the names that need a new key, as they have changed hands."""
        self._handed_over = set()
        if not secrets:
            return
        owners = Owners(view)
        teams = owners.teams_of_hosts()
        for host, secret in secrets.items():
            if changed_hands(secret, team_of(host, secret, teams, cluster.ingress), owners.teams):
                self._handed_over.add(host)

    async def _work(self, authority: Authority, cluster: Cluster, secrets: dict[str, Secret]) -> None:
        state, now = _state(cluster, authority.directory), self.clock.now()
        stored = {each.host: each for each in state.names}
        names = {
            host: self._record(stored.get(host) or AcmeName(host=host)) for host in (ACCOUNT, *self._hosts)
        }
        self._pauses = {host: self._pause(name) for host, name in names.items()}
        self._unstored = {host: each for host, each in self._unstored.items() if each[1] is names.get(host)}
        due = self._due(authority, cluster, secrets, names)
        if self._waits(ACCOUNT):
            return
        needed = due or (self._hosts and names[ACCOUNT].failures)
        if needed and cluster.acme.directory != authority.directory:
            await self._register(authority, names[ACCOUNT])
            return
        room = limits.ORDERS.room(names[ACCOUNT].orders, now)
        for each in chosen(due, list(self._running.values()), room):
            old = secrets.get(each.host)
            same = old is not None and issuer_of(old, cluster) == authority.directory
            attempt = self._get(authority, cluster.acme, names[each.host], each, old if same else None)
            self._tasks[each.host], self._running[each.host] = asyncio.create_task(attempt), each
        ours = (each for each in secrets.values() if issuer_of(each, cluster) == authority.directory)
        if (unasked := self._suggestions.due(ours)) and _ASKING not in self._tasks:
            self._tasks[_ASKING] = asyncio.create_task(self._ask(authority, unasked[:_QUESTIONS]))
        if _RESOLVING not in self._tasks and (failed := self._dns_watch.due(state.names)):
            self._tasks[_RESOLVING] = asyncio.create_task(self._dns_watch.check(failed, authority.addresses))

    async def _tidy(self, authority: Authority, cluster: Cluster) -> None:
        state = _state(cluster, authority.directory)
        if self._tidied(state) != cluster.acme_state and cluster.acme_state.names:
            try:
                await self._write(authority, self._tidied)
            except ShoalError as error:
                log.debug("old records of certificates stay for now", extra={"reason": str(error)})

    def _due(
        self, authority: Authority, cluster: Cluster, secrets: dict[str, Secret], names: dict[str, AcmeName]
    ) -> list[Candidate]:
        """Return the names that need a certificate and may be tried now, and post why others have none."""
        due, now, account = [], self.clock.now(), names[ACCOUNT]
        answered = answers_http(self.store.view())
        withheld = cluster.ingress.http_port in withheld_ports(self.store.view())
        self.reasons.clear()
        for host, since in self._hosts.items():
            name, secret, dns = names[host], secrets.get(host), by_dns(host, cluster.ingress)
            at = 0
            if secret is not None and self._renewals.get(secret.id):  # else it can't serve this name
                at = self._suggestions.times.get(secret.id) or self._renewals[secret.id]
                at = max(at, now + 1) if self._suggestions.is_new(secret) else at
                if host in self._handed_over or supplants(authority.directory, issuer_of(secret, cluster)):
                    at = 1
            if at > now and name.order is None and not name.failures:
                continue
            if dns and authority.dns is None:
                self.reasons[host] = NO_DNS
                continue
            if not dns and (withheld or not answered):
                self.reasons[host] = PORT_PUBLISHED if withheld else NO_INGRESS
                continue
            if reason := name.reason or account.reason:
                self.reasons[host] = reason
            elif max(limits.allowed_at(name), limits.ORDERS.allowed_at(account.orders)) > now:
                self.reasons[host] = "it waits for its turn under the authority's rate limits"
            known = self.clock.monotonic() >= since + PROPAGATION_DELAY
            if known and not (self._waits(host) or host in self._tasks or self.retries.backing_off(host)):
                due.append(Candidate(name.failures, at, host, dns, placed=name.order is not None))
        return due

    def _record(self, stored: AcmeName) -> AcmeName:
        before, with_failures = self._unstored.get(stored.host, (stored, stored))
        return with_failures if before == stored else stored

    def _pause(self, name: AcmeName) -> tuple[int, int]:
        """A pause is as long whatever happens to this machine's clock, and no longer than it was meant."""
        at, now = limits.next_attempt(name), self.clock.now()
        if (known := self._pauses.get(name.host)) is not None and known[0] == at:
            return known
        return at, self.clock.monotonic() + at - max(now, name.failed_at)

    def _waits(self, host: str) -> bool:
        return self.clock.monotonic() < self._pauses[host][1]

    def _tidied(self, state: AcmeState) -> AcmeState:
        return records.tidied(state, self._hosts, self.clock.now())

    async def _ask(self, authority: Authority, secrets: Sequence[Secret]) -> None:
        for secret in secrets:
            with self.reading(secret):
                await self._suggestions.ask(secret, authority.renewal_info)

    async def _register(self, authority: Authority, name: AcmeName) -> None:
        def keep(tx: Transaction, account: AcmeAccount) -> None:
            cluster = _cluster(tx)
            state = records.registered(_state(cluster, authority.directory))
            tx.update(replace(cluster, acme=account, acme_state=state))

        try:
            await self.store.update_retrying(partial(keep, account=await authority.register()))
        except Exception as error:  # noqa: BLE001 - a bug pauses, too: authorities limit new accounts
            await self._failed(authority, name, error)
        else:
            self._unstored.pop(ACCOUNT, None)
            self.reasons.clear()
            await self.clock.sleep(PROPAGATION_DELAY - PERIOD)

    async def _get(
        self, authority: Authority, account: AcmeAccount, name: AcmeName, how: Candidate, old: Secret | None
    ) -> None:
        host, chain, dns = name.host, None, authority.dns if how.by_dns else None
        noted = NotedDns(dns, host, self.clock, self._write_any) if dns is not None else None
        try:
            if name.order is not None:
                with contextlib.suppress(OrderLost):
                    chain = await authority.complete(account, host, name.order, dns=noted)
            if chain is None:
                new = await authority.order(account, host, public_part(old))
                await self._write(authority, lambda state: records.placed(state, host, new, self.clock.now()))
                name = replace(name, order=new)
                chain = await authority.complete(account, host, new, dns=noted)
            async with self._writing:
                keep = partial(self._keep, host=host, certificate=chain, directory=authority.directory)
                await self.store.update_retrying(keep)
        except Exception as error:  # noqa: BLE001 - a bug pauses the name, too: authorities limit attempts
            await self._failed(authority, name, error)
        else:
            self._unstored.pop(host, None)
            self.reasons.pop(host, None)
            self._suggestions.issued(self.store.view().by_name(Secret, acme_secret(host)))
            log.info("a new certificate", extra={"host": host})

    async def _failed(self, authority: Authority, name: AcmeName, error: Exception) -> None:
        host, reason, now = name.host, _reason(error), self.clock.now()
        log.warning("no certificate", extra={"host": host, "reason": reason})
        failed = partial(records.failed, host=host, error=error, reason=reason, now=now)
        after = records.record_of(failed(AcmeState(directory=authority.directory, names=(name,))), host)
        try:
            await self._write(authority, failed)
        except ShoalError:  # such as a full disk: this leader keeps the pause all the same
            state = _state(_cluster(self.store.view()), authority.directory)
            self._unstored[host] = records.record_of(state, host), after
        if not isinstance(error, ShoalError):
            self.retries.fail(host, error, until=self.clock.monotonic() + after.retry_at - now)

    async def _write(self, authority: Authority, change: Callable[[AcmeState], AcmeState]) -> None:
        async with self._writing:
            await self.store.update_retrying(lambda tx: _change(tx, authority.directory, change))

    async def _write_any(self, change: Callable[[AcmeState], AcmeState]) -> None:
        """Change the state, whichever authority it concerns."""
        async with self._writing:
            await self.store.update_retrying(
                lambda tx: _change(tx, _cluster(tx).acme_state.directory, change)
            )

    def _keep(self, tx: Transaction, host: str, certificate: str, directory: str) -> None:
        name, data = acme_secret(host), base64.b64encode(certificate.encode()).decode()
        old, owners, now = tx.by_name(Secret, name), Owners(tx), self.clock.now()
        team = team_of(host, old, owners.teams_of_hosts(), _cluster(tx).ingress)
        labels = {**labels_for(old, team, owners.teams), DIRECTORY: directory}
        spec = SecretSpec(name=name, labels=labels, data=data)
        if old is None:
            tx.create(Secret(id=new_id(self._rng), spec=spec))
        else:  # services that have it, too, get the new one
            replaced(tx, old, spec, new_id(self._rng), now)
        record_changes(tx, CALLER, self._rng)
        _change(tx, directory, lambda state: records.issued(state, host, now))


def _cluster(view: View) -> Cluster:
    cluster = view.cluster()
    assert cluster is not None, "a leader has one"
    return cluster


def _state(cluster: Cluster, directory: str) -> AcmeState:
    """Another authority's orders and pauses count for nothing."""
    state = cluster.acme_state
    if state.directory == directory:
        return state
    first = state.first_directory or cluster.acme.directory
    return replace(state, directory=directory, first_directory=first, names=())


def _change(tx: Transaction, directory: str, change: Callable[[AcmeState], AcmeState]) -> None:
    cluster = _cluster(tx)
    if (state := change(_state(cluster, directory))) != cluster.acme_state:
        tx.update(replace(cluster, acme_state=state))


def _reason(error: Exception) -> str:
    if isinstance(error, NotPublished):
        return str(error)
    if isinstance(error, Refused):
        return f"the authority gives no certificate: {error}"
    if isinstance(error, ShoalError):
        return f"it can't be stored: {error}"
    return f"an internal error: {type(error).__name__}: {error}"
