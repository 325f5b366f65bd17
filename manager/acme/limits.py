"""The leader keeps within Let's Encrypt's rate limits, and within the pauses that any authority asks for.

Each limit is a token bucket, of which one number is stored: the time at which it is full again. Pure.
"""

from typing import NamedTuple
from urllib.parse import urlsplit

from cluster.objects.acme import AcmeName
from cluster.seams import SECOND

_LETS_ENCRYPT = "acme-v02.api.letsencrypt.org"


class Limit(NamedTuple):
    """A limit allows `burst` events at once, and then one in each `interval`."""

    burst: int
    interval: int

    def allowed_at(self, full_at: int) -> int:
        """Return from when on there is room for one more."""
        return max(0, full_at - (self.burst - 1) * self.interval)

    def room(self, full_at: int, now: int) -> int:
        """Return for how many there is room now."""
        return max(0, self.burst + (now - max(full_at, now)) // self.interval)

    def spent(self, full_at: int, now: int) -> int:
        """Return when the bucket is full again after one more."""
        return max(full_at, now) + self.interval

    def redated(self, full_at: int, now: int) -> int:
        """Return a time that leaves room for one more, if only a wrong clock can have given `full_at`."""
        impossible = full_at > now + (self.burst + 1) * self.interval
        return now + (self.burst - 1) * self.interval if impossible else full_at


ORDERS = Limit(300, 36 * SECOND)
"""This limit counts the new orders of an account."""
VALIDATIONS = Limit(5, 12 * 60 * SECOND)
"""This limit counts the failed validations of a name."""
CERTIFICATES = Limit(5, 34 * 3600 * SECOND)
"""This limit counts the certificates for a name."""
MAX_FAILURES, PAUSE_AT_MAX_FAILURES = 1000, 24 * 3600 * SECOND
"""Let's Encrypt suspends a name after 1,152 failed validations in a row, and forgives one a day."""
MAX_RETRY_AFTER = 8 * 24 * 3600 * SECOND
"""No longer pause is taken, whatever the authority asks for."""
EARLY_RETRY_STEP = 60 * SECOND


def is_limited(directory: str) -> bool:
    """Return whether these limits hold. A private authority may well issue a certificate a day."""
    return urlsplit(directory).hostname == _LETS_ENCRYPT


def allowed_at(name: AcmeName) -> int:
    """Return from when on the authority takes another attempt; no user can bring that forward."""
    return max(
        name.retry_after, VALIDATIONS.allowed_at(name.validations), CERTIFICATES.allowed_at(name.certificates)
    )


def early_retry_at(name: AcmeName) -> int:
    """Return when a name's back-off ends if there is a sign that its cause is gone.

    The pause still grows with each failure, so that neither a busy CI nor a DNS server that rotates its
    answers uses up the failures that an authority allows in a row.
    """
    if not 0 < name.failures < MAX_FAILURES:
        return name.retry_at
    return min(name.retry_at, name.failed_at + (name.failures - 1) * EARLY_RETRY_STEP)


def next_attempt(name: AcmeName) -> int:
    """Return when the next attempt is due."""
    return max(name.retry_at, allowed_at(name))
