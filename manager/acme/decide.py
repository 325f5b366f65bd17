"""These functions choose the certificate to get next. Pure: decides by the state and the time."""

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlsplit
from zlib import crc32

from cluster.errors import InvalidArgument
from cluster.extensions.http import acme_secret, http_routes
from cluster.objects import Cluster, Node, Secret, Service
from cluster.objects.ingress import Ingress
from cluster.pki.http_certificates import certificate_of
from cluster.rbac import CERTIFICATE_OF, DIRECTORY
from cluster.seams import SECOND
from cluster.spec.payload import payload_bytes
from cluster.values.stack_label import STACK
from manager.certificate_status import Validity
from manager.store import View

PAUSE_UNANSWERED = 5 * SECOND
"""The first pause after an attempt that reached nobody."""
FIRST_PAUSE, MAX_PAUSE = 120 * SECOND, 6 * 3600 * SECOND
"""Between attempts that fail: each pause is twice as long as the one before. Authorities bound how many may
fail in an hour."""
MAX_ORDERS, MAX_BY_DNS, MAX_FAILING = 16, 8, 4
"""So many attempts are under way at most. Slow ones have a share only, so they hold up no others."""
MAX_BEGUN = 4
"""So many attempts begin in one round."""


class Candidate(NamedTuple):
    """A name is due since `at`, 0 if it has no certificate. The least is the most urgent."""

    failures: int
    at: int
    host: str
    by_dns: bool = False
    placed: bool = False
    """It has an order already."""


class RenewalInfo(NamedTuple):
    """The authority suggests renewal between these Unix times, and the next question after a pause (ns)."""

    begin: int
    end: int
    retry_after: int = 0


class Failure(NamedTuple):
    """A failure counts the failed attempts for a host name in a row, with the last one's time and reason."""

    times: int
    at: int
    reason: str
    answered: bool = True
    """Whether the authority said so itself."""

    @property
    def over(self) -> int:
        """Return when the next attempt is due."""
        first = FIRST_PAUSE if self.answered else PAUSE_UNANSWERED
        return self.at + min(first << min(self.times - 1, 20), MAX_PAUSE)


def hosts_of(service: Service) -> tuple[str, ...]:
    """Return the host names for which a service wants certificates from the authority."""
    routes = (route for spec in service.served_specs for route in http_routes(spec))
    return tuple(dict.fromkeys(host for route in routes for host in route.acme_hosts))


def renewal(secret: Secret) -> int:
    """Return when a certificate is to be renewed: after two thirds of its time, in ns; 0 for none."""
    try:
        certificate = certificate_of(payload_bytes(secret.spec.data))
    except (InvalidArgument, ValueError):
        return 0
    begin, end = certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()
    return int(begin + (end - begin) * 2 / 3) * SECOND


def labels_for(secret: Secret | None, team: str, teams: Container[str]) -> dict[str, str]:
    """Return the labels of a certificate's secret, which no team but this one may read; "" for none."""
    labels = (secret.spec.labels if secret is not None else None) or {}
    kept = {
        key: value
        for key, value in labels.items()
        if key != CERTIFICATE_OF and not (key == STACK and value != team and value in teams)
    }
    return {**kept, CERTIFICATE_OF: team} if team else kept


def changed_hands(secret: Secret, team: str, teams: Container[str]) -> bool:
    """Tell whether a key was made for others than this team ("" for none), so that the name needs a new one.

    A key gets its team when it is made, and never another.
    """
    return labels_for(secret, team, teams) != (secret.spec.labels or {})


def team_of(host: str, secret: Secret | None, teams: Mapping[str, str], ingress: Ingress) -> str:
    """Return the team that may read a name's key, or "". `teams`: by host name.

    DNS-01 also works for names that lead elsewhere, such as the mail server's, so an admin has to agree.
    """
    team, labels = teams.get(host, ""), (secret.spec.labels if secret is not None else None) or {}
    return team if not by_dns(host, ingress) or labels.get(STACK) == team else ""


def by_dns(host: str, ingress: Ingress) -> bool:
    """Return whether a name is checked by DNS-01."""
    return host.startswith("*.") or ingress.checks_by_dns(host)


def answers_http(view: View) -> bool:
    """Return whether HTTP-01 can succeed. HTTPS may be enough, as authorities follow a redirect."""
    return any(node.description.http_port or node.description.https_port for node in view.all(Node))


def issuer_of(secret: Secret, cluster: Cluster) -> str:
    """Return the directory that issued a certificate. One that names none counts as the first's."""
    noted = (secret.spec.labels or {}).get(DIRECTORY)
    return noted or cluster.acme_state.first_directory or cluster.acme.directory


def supplants(directory: str, issuer: str) -> bool:
    """Return whether another authority's certificates are replaced at once: not by untrusted ones."""
    return issuer not in ("", directory) and "staging" not in (urlsplit(directory).hostname or "")


def suggested(info: RenewalInfo, life: Validity, id: str) -> int:
    """Return a time in the authority's window, by the secret's id, but at most after 3/4 of the life."""
    at = info.begin + ((info.end - info.begin) * crc32(id.encode()) >> 32)
    return max(1, min(at, life.begin + (life.end - life.begin) * 3 // 4))


def chosen(candidates: Iterable[Candidate], running: Sequence[Candidate], room: int) -> list[Candidate]:
    """Return the attempts to begin now. `room`: for so many new orders, by the authority's limit."""
    busy = list(running)
    for each in sorted(candidates):
        if len(busy) >= min(MAX_ORDERS, len(running) + MAX_BEGUN):
            break
        if not (
            (each.failures and sum(other.failures > 0 for other in busy) >= MAX_FAILING)
            or (each.by_dns and sum(other.by_dns for other in busy) >= MAX_BY_DNS)
            or (not each.placed and sum(not other.placed for other in busy) >= room)
        ):
            busy.append(each)
    return busy[len(running) :]


def due(view: View, renewals: Mapping[str, int], hosts: Iterable[str], now: int) -> str:
    """Return the most urgent of these names, or "" if none is due. `renewals`: by the id of the secret."""
    secrets = {host: view.by_name(Secret, acme_secret(host)) for host in hosts}
    times = ((renewals.get(secret.id, 0) if secret else 0, host) for host, secret in secrets.items())
    return min((each for each in times if each[0] <= now), default=(0, ""))[1]
