"""Holds a node's HTTPS certificates, and omits those that would keep the others from loading."""

import logging
from collections.abc import Collection, Iterable, Mapping

from cryptography import x509

from cluster.errors import InvalidArgument
from cluster.extensions.http import HttpRoute, stand_in_name
from cluster.pki.http_certificates import certificate_of, covering, listed_names, rewritten
from netplane.model import Routed

log = logging.getLogger("shoal.netplane")


class Keyring:
    """The keyring holds the certificates by secret name, and the reasons why some can't be used."""

    def __init__(self) -> None:
        self._secrets: dict[str, str] = {}
        self._read: dict[str, x509.Certificate | str] = {}
        """This maps a secret's text to its certificate, or to the reason why it is omitted."""
        self._logged: set[tuple[str, str, str]] = set()
        self._teams = False

    def take(self, secrets: Mapping[str, str], *, teams: bool) -> None:
        """Replace the certificates with these texts, by secret name. `teams`: see `served_hosts`."""
        self._teams = teams
        self._secrets = {name.lower(): _rewritten(text) for name, text in secrets.items()}

    @property
    def names(self) -> Collection[str]:
        """Return the names of the secrets, in lower case."""
        return self._secrets.keys()

    def refuse(self, text: str, reason: str) -> None:
        """Leave a certificate out until its secret has other content."""
        self._read[text] = reason

    def served(self, services: Collection[Routed]) -> dict[str, tuple[str, ...]]:
        """Return the host names of each usable certificate, by its text; log the services without one.

        Reading new certificates takes long, so this may run in a thread while `take` is called.
        """
        secrets, teams = self._secrets, self._teams
        self._read = {text: self._read.get(text) or _read(text) for text in secrets.values()}
        read = {name: self._read[text] for name, text in secrets.items()}
        self._log({name: each for name, each in read.items() if isinstance(each, str)}, services)
        usable = {name: each for name, each in read.items() if not isinstance(each, str)}
        by_name: dict[str, tuple[str, ...]] = {}
        routes = (part.route for each in services for part in each.parts)
        for name, hosts in served_hosts(routes, usable, teams=teams).items():
            text = secrets[name]
            by_name[text] = tuple(sorted({*by_name.get(text, ()), *hosts}))
        return by_name

    def _log(self, reasons: Mapping[str, str], services: Collection[Routed]) -> None:
        left_out = {
            (secret, service.name or service.service_id, reasons[secret.lower()])
            for service in services
            for part in service.parts
            for secret in part.route.secrets
            if secret.lower() in reasons
        }
        for each in sorted(left_out - self._logged):
            log.error("the certificate in secret %s is left out, and service %s has no HTTPS: %s", *each)
        self._logged = left_out


def _rewritten(text: str) -> str:
    return rewritten(text.encode()).decode(errors="replace")


def _read(text: str) -> x509.Certificate | str:
    try:
        return certificate_of(text.encode())
    except InvalidArgument as error:
        return str(error)


def served_hosts(
    routes: Iterable[HttpRoute], certificates: Mapping[str, x509.Certificate], *, teams: bool
) -> dict[str, tuple[str, ...]]:
    """Return the host names of each secret that has some: those of the routes that name it.

    Args:
        certificates: by the names of their secrets, in lower case.
        teams: the cluster has teams. Without them, a host name that has no certificate of its own gets the
            ones that cover it.

    The names in a certificate don't decide: whoever makes one can list the names of another team in it.
    """
    served: dict[str, set[str]] = {}
    bare: set[str] = set()
    for route in routes:
        for host in route.hosts:
            former = stand_in_name(host)
            secret = former if former in certificates and route.acme_hosts else route.secret_for(host)
            if secret in certificates:
                served.setdefault(secret, set()).add(host)
            else:
                bare.add(host)
    if not teams:
        by_name: dict[str, list[str]] = {}
        for host in bare.difference(*served.values()):
            for name in covering(host):
                by_name.setdefault(name, []).append(host)
        for secret, certificate in certificates.items() if by_name else ():
            for name in listed_names(certificate):
                served.setdefault(secret, set()).update(by_name.get(name, ()))
    return {secret: tuple(sorted(hosts)) for secret, hosts in sorted(served.items()) if hosts}
