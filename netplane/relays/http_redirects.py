"""Decides which host names of routes with TLS are not redirected to HTTPS yet. It does no I/O."""

from collections.abc import Container, Iterable

from cluster.extensions.http import ACME, HttpRoute, acme_secret
from netplane.relays.http_edge import HOST

DELAY_SECONDS = 2.0
"""A redirect may lead to another node. By then all have loaded a certificate that this one has got."""
PLAIN = "/plain"
"""In the map STATE, a host name with this suffix has 1 while it is served by plain HTTP."""

# The exact name overrides its wildcard. A trusted proxy that writes headers has a certificate of its own.
LOOK_UP = "".join(
    f'  http-request set-var(txn.plain) {name},concat({PLAIN}),map_str("${{STATE}}") '
    "if !secure !{ var(txn.trusted) -m found }\n"
    for name in (f"{HOST},regsub(^[^.]+,*)", HOST)
)
UNLESS_PLAIN = " !{ var(txn.plain) -m str 1 }"


class Redirects:
    """A name's redirect begins soon after its first certificate, and lasts while a route has TLS for it."""

    def __init__(self) -> None:
        self._begins: dict[str, float] = {}
        self._delay = 0.0  # the certificates that a restarted daemon finds are not new
        self.pending = False
        """If set, the mere passing of time will change the `flags`."""

    def flags(self, routes: Iterable[HttpRoute], secrets: Container[str], now: float) -> dict[str, str]:
        """Return entries of the map STATE. `secrets` names the node's certificates; `now` is in seconds."""
        needed = [
            (host, acme_secret(host) if route.tls == ACME else route.tls.lower())
            for route in routes
            if route.tls
            for host in route.hosts
        ]
        self._begins = {
            host: self._begins.get(host, now + self._delay)
            for host, secret in needed
            if secret in secrets or host in self._begins
        }
        self._delay = DELAY_SECONDS
        secure = {host for host, begin in self._begins.items() if begin <= now}
        self.pending = len(secure) < len(self._begins)
        plain = {host for host, _ in needed} - secure
        exempt = {host + PLAIN: "0" for host in secure if f"*.{host.partition('.')[2]}" in plain}
        return exempt | {host + PLAIN: "1" for host in plain}
