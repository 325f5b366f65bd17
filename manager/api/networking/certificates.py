"""/shoal/certificates lists the certificates of the HTTP ingress, and lets a user try again at once."""

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.extensions.http import acme_secret
from cluster.objects import Secret, Service
from cluster.spec.payload import payload_bytes
from cluster.validation.base_domain import web_host
from cluster.values.timestamps import rfc3339
from manager.acme.limits import next_attempt
from manager.acme.records import record_of, retried
from manager.acme.web_port import is_a_stacks
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.pacing import computed
from manager.api.reads import read, seen
from manager.certificate_status import ACCOUNT, CertificateStatus, public_part, statuses, validity_of
from manager.controller.board import CERTIFICATES
from manager.store import Transaction, View


class Retry(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request names the hosts to try again; without any, all that have failed."""

    names: list[str] = []


@documented(returns=list[Json])
async def list_certificates(request: web.Request) -> web.Response:
    """List the HTTPS host names and certificates of the services that the caller sees."""
    view = (await read(request)).view
    return answer(await computed(request, view, lambda: _shown(request, view, _visible(request, view))))


@documented(body=Retry, returns=list[Json])
async def retry(request: web.Request) -> web.Response:
    """Retry failed ACME requests now.

    This ends the back-off of the names, and lists them. Rate limits still hold.
    """
    names = {name.strip().lower().removesuffix(".") for name in (await body(request, Retry)).names}
    access = request.app[ACCESS]
    certificates = _visible(request, (await read(request)).view)
    if unknown := names - {each.host for each in certificates}:
        raise NotFound(f"no service has HTTPS for {min(unknown)[:253]!r}: see `shoal certificate ls`")
    if own := names - {each.host for each in certificates if each.acme}:
        raise InvalidArgument(f"{min(own)} has a certificate of your own: use `shoal secret update`")
    now = access.clock.now()
    hosts = names or {each.host for each in certificates if each.acme and each.state(now) != "valid"}

    def write(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        if (state := retried(cluster.acme_state, hosts, now)) != cluster.acme_state:
            tx.update(replace(cluster, acme_state=state))

    if hosts:  # not through `writes`, which keeps teams from the cluster object: these names are theirs
        await access.store.update_retrying(write)
    view = access.store.view()
    asked = [each for each in _visible(request, view) if each.acme and each.host in hosts]
    return answer(_shown(request, view, asked))


@documented(returns=Json)
async def for_web_port(request: web.Request) -> web.Response:
    """Give shoald the `Bundle`, certificate and key, for its web port's `Host`, or the `Reason` for none.

    Asking has the certificate ordered and renewed.
    """
    access, view = request.app[ACCESS], (await read(request)).view
    if not (host := web_host(cluster_of(view).ingress)):
        return answer({})
    access.board.web_port_asked = access.clock.monotonic()
    secret, reasons = view.by_name(Secret, acme_secret(host)), access.board.reasons[CERTIFICATES]
    if secret is None:
        return answer({"Host": host, "Reason": reasons.get(host, "")})
    if is_a_stacks(secret):
        return answer({"Host": host, "Reason": "a stack routes that name, and may read its key"})
    validity = validity_of(public_part(secret))
    if validity is None or validity.end <= access.clock.now():
        return answer({"Host": host, "Reason": reasons.get(host, "")})
    return answer({"Host": host, "Bundle": payload_bytes(secret.spec.data).decode()})


def _visible(request: web.Request, view: View) -> list[CertificateStatus]:
    reasons = request.app[ACCESS].board.reasons[CERTIFICATES]
    return statuses(view, seen(request, view).all(Service), reasons)


def _shown(request: web.Request, view: View, certificates: list[CertificateStatus]) -> list[Json]:
    now = request.app[ACCESS].clock.now()
    account = next_attempt(record_of(cluster_of(view).acme_state, ACCOUNT))
    return [_one(each, account, now) for each in certificates]


def _one(status: CertificateStatus, account: int, now: int) -> Json:
    life, record, state = status.validity, status.record, status.state(now)
    at = max(next_attempt(record), account) if status.acme and state != "valid" else 0
    return {
        "Name": status.host,
        "Secret": status.secret,
        "ACME": status.acme,
        "Services": list(status.services),
        "State": state,
        "Issuer": life.issuer if life else "",
        "NotBefore": rfc3339(life.begin) if life else None,
        "NotAfter": rfc3339(life.end) if life else None,
        "Failures": record.failures,
        "LastFailure": record.reason,
        "FailedAt": rfc3339(record.failed_at) if record.failed_at else None,
        "NextAttempt": rfc3339(at) if at > now else None,
    }
