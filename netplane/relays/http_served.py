"""Decides for which host names each certificate is served. It does no I/O.

The names in a certificate don't decide: whoever makes one can list the names of another team in it.
"""

from collections.abc import Iterable, Mapping

from cryptography import x509

from cluster.extensions.http import ACME, HttpRoute, acme_secret
from cluster.pki.http_certificates import covering, listed_names


def served_hosts(
    routes: Iterable[HttpRoute], certificates: Mapping[str, x509.Certificate], *, teams: bool
) -> dict[str, tuple[str, ...]]:
    """Return the host names of each secret that has some: those of the routes that name it.

    Args:
        certificates: by the names of their secrets, in lower case.
        teams: the cluster has teams. Without them, a host name that has no certificate of its own gets the
            ones that cover it.
    """
    served: dict[str, set[str]] = {}
    bare: set[str] = set()
    for route in routes:
        for host in route.hosts:
            secret = acme_secret(host) if route.tls == ACME else route.tls.lower()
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
