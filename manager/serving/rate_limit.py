"""The cluster port limits how often one address may connect: a TLS handshake costs more than asking for
it."""

from collections import OrderedDict

from cluster.values.addresses import is_loopback

RATE = 50
"""Connections a second from one address, in the long run. A node needs a few when its leader changes."""
BURST = 100
REMEMBERED = 4096
"""Addresses of which it is known how often they came lately."""


class Sources:
    """This rate limiter keeps a token bucket for each address. Loopback, whose users can do worse, is not
    counted."""

    def __init__(self, rate: int = RATE, burst: int = BURST) -> None:
        self._rate, self._burst = rate, burst
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()  # address → tokens, at that time

    def admit(self, address: str, now: float) -> bool:
        """Return whether that address may connect once more. `now` in seconds, monotonic."""
        if is_loopback(address):
            return True
        tokens, then = self._buckets.pop(address, (float(self._burst), now))
        tokens = min(float(self._burst), tokens + (now - then) * self._rate)
        admitted = tokens >= 1
        self._buckets[address] = (tokens - 1 if admitted else tokens, now)
        if len(self._buckets) > REMEMBERED:
            self._buckets.popitem(last=False)
        return admitted
