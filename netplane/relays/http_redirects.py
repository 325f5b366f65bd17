"""Decides which host names of routes with TLS are not redirected to HTTPS yet. It does no I/O."""

import math
from collections.abc import Container, Iterable

from cluster.extensions.http import HttpRoute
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
    """A route that this daemon serves by plain HTTP stays so, when it gets TLS, until it has a certificate.

    Every other route with TLS redirects. So neither a restart nor a missing certificate exposes a site.
    """

    def __init__(self) -> None:
        self._plain_until: dict[tuple[str, str], float] = {}  # by host name and path

    @property
    def pending(self) -> bool:
        """Return whether the mere passing of time will change the `flags`."""
        return any(map(math.isfinite, self._plain_until.values()))

    def flags(self, routes: Iterable[HttpRoute], secrets: Container[str], now: float) -> dict[str, str]:
        """Return entries of the map STATE. `secrets` names the node's certificates; `now` is in seconds."""
        before, self._plain_until = self._plain_until, {}
        waiting, secure = set(), set()
        for route in routes:
            for host in route.hosts:
                key = host, route.path
                if not route.tls:
                    self._plain_until[key] = math.inf
                elif (until := before.get(key, now)) > now:
                    secret = route.secret_for(host)
                    self._plain_until[key] = min(until, now + DELAY_SECONDS) if secret in secrets else until
                    waiting.add(host)
                else:
                    secure.add(host)
        plain = waiting - secure
        exempt = {host + PLAIN: "0" for host in secure if f"*.{host.partition('.')[2]}" in plain}
        return exempt | {host + PLAIN: "1" for host in plain}
