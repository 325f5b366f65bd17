"""Adapters for the manager's API, store, admission and explanations."""

from collections.abc import Callable, Set
from datetime import datetime
from typing import Any

from cryptography import x509
from msgspec.structs import replace

from cluster.extensions.autoscaling import with_scaled_replicas
from cluster.objects import AcmeAccount, Config, ReplicatedVolume, Secret, Service
from cluster.protocol.diagnosis import ClusterDiagnosis
from cluster.rbac import UserRole
from cluster.spec import ServiceSpec
from manager.acme import decide
from manager.acme.controller import Authority, CertificateController
from manager.admission import revisions
from manager.admission.lookup import find
from manager.admission.payloads import check_payload
from manager.admission.services import _replica_warnings
from manager.api.access import Access
from manager.controller.board import AUTOSCALER, CERTIFICATES, Board
from manager.dispatcher.queries.observed import Observed
from manager.explain import http
from manager.explain import service as explaining
from manager.overview.overview import Overviews
from manager.rbac.allowed import needs_of
from manager.replicated_volumes.failover import newest_copy
from manager.replicated_volumes.nodes import Nodes, reached
from manager.store import View
from manager.store.entry import Action, Change, decode_object
from manager.store.events import Event, Watch
from manager.store.transaction import Transaction, applied

Trouble = Callable[[str], str]


def find_config(view: View, what: str) -> Config:
    return find(view, Config, what)


def find_secret(view: View, what: str) -> Secret:
    return find(view, Secret, what)


def scaled_by_load(
    service: Service, spec: ServiceSpec, given: ServiceSpec
) -> tuple[ServiceSpec, list[str] | None]:
    kept = with_scaled_replicas(spec, service.spec)
    return kept, _replica_warnings(given, kept) or None


def respecified(service: Service, spec: ServiceSpec, now: int) -> Service:
    return revisions.respecified(View.empty(), service, spec, now)


def goes_on_at(nodes: Nodes, volume: ReplicatedVolume) -> str:
    if reached(nodes, volume.node_id):
        return volume.node_id
    copy = newest_copy(nodes, volume)
    return copy.node_id if copy is not None else ""


payload_check = property(lambda _: check_payload)

# --- what a manager knew itself, and now its dispatcher or its board knows ----------------------------------


async def diagnose(access: Access, asker: str = "") -> ClusterDiagnosis:
    return await access.agents.diagnose(asker)


def observed(access: Access) -> Observed:
    return access.agents.observed()._replace(trouble=access.error())


def certificate_trouble(access: Access, host: str) -> str:
    return access.board.reasons[CERTIFICATES].get(host, "") if access.leading() else ""


def scaled_because(access: Access, service_id: str) -> str:
    return access.board.reasons[AUTOSCALER].get(service_id, "") if access.leading() else ""


# --- certificates -------------------------------------------------------------------------------------------


async def certificate(authority: Authority, account: AcmeAccount, host: str) -> str:
    return await authority.complete(account, host, await authority.order(account, host, b""), dns=None)


def trouble(controller: CertificateController, host: str) -> str:
    return controller.reasons.get(host, "")


def due(view: View, renewals: dict[str, int], paused: Set[str], now: int) -> str:
    return decide.due(view, renewals, [host for host in wanted_hosts(view) if host not in paused], now)


# --- explanations -------------------------------------------------------------------------------------------


def _board(service: Service, trouble: Trouble | None) -> Board:
    board = Board()
    if trouble is not None:
        board.reasons[CERTIFICATES] = {
            host: why for host in decide.hosts_of(service) if (why := trouble(host))
        }
    return board


def unreached(view: View, service: Service, trouble: Trouble | None = None) -> tuple[list[str], list[str]]:
    return http.unreached(view, service, _board(service, trouble))


def explain_service(
    view: View,
    service: Service,
    now: int,
    nodes: Any = None,
    scaled_because: str = "",
    certificate_trouble: Trouble | None = None,
) -> Any:
    board = _board(service, certificate_trouble)
    board.reasons[AUTOSCALER] = {service.id: scaled_because} if scaled_because else {}
    return explaining.explain_service(view, service, now, nodes, board)


async def overview(
    overviews: Overviews,
    view: View,
    seen: View,
    observed: Observed,
    leader: str,
    now: int,
    logs: Callable[..., Any],
    who: tuple[str, ...] = (),
    service: str = "",
    load_of: Callable[[str], str] = lambda _: "",
) -> Any:
    board = Board()
    board.reasons[AUTOSCALER] = {each.id: load_of(each.id) for each in seen.all(Service)}
    return await overviews.make(view, seen, observed, leader, now, logs, who, service, board)


# --- the store ----------------------------------------------------------------------------------------------


def publish(watch: Watch, events: tuple[Event, ...]) -> None:
    watch.publish(events, {type(event.object) for event in events})


def apply(tx: Transaction, change: Change) -> None:
    _, (event,) = applied(tx._base, tx.index, 0, [change])  # raises if it is out of sequence
    if change.action is Action.CREATE:
        tx.create(decode_object(change.kind, change.data))
    elif change.action is Action.UPDATE:
        tx.update(replace(decode_object(change.kind, change.data), version=change.base))
    else:
        tx.delete(type(event.object), change.id)


def fork(tx: Transaction) -> Transaction:
    other = Transaction(tx._base)
    for (kind, id), (new, _) in tx._changed.items():
        other._put(kind, id, new)
    other._named = {key: list(ids) for key, ids in tx._named.items()}
    return other


def expires(certificate: x509.Certificate) -> datetime:
    """Return when the certificate expires."""
    return certificate.not_valid_after_utc


def wanted_hosts(view: View) -> list[str]:
    """Return the host names for which the cluster should have certificates."""
    return sorted({host for service in view.all(Service) for host in decide.hosts_of(service)})


def node_power(view: View, spec: ServiceSpec) -> list[str]:
    """Name the settings that give the service privileges on its nodes."""
    return [need.what for need in needs_of(view, spec) if need.power and need.role is UserRole.ADMIN]
