"""The leader asks the authority when each certificate should be renewed (ARI, RFC 9773).

The answers are in memory only: a new leader asks again, and comes to the same times.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable

from cluster.objects import Secret
from cluster.seams import SECOND, Clock
from manager.acme.decide import RenewalInfo, suggested
from manager.acme.errors import Refused
from manager.certificate_status import public_part, validity_of

log = logging.getLogger("shoal.acme")

MIN_INTERVAL, INTERVAL, MAX_INTERVAL = 60 * SECOND, 6 * 3600 * SECOND, 24 * 3600 * SECOND
AFTER_ERROR = 3600 * SECOND


class Suggestions:
    """This class holds the authority's suggestions, by the id of a certificate's secret."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.times: dict[str, int] = {}
        self._ask_at: dict[str, int] = {}  # on the monotonic clock
        self._new_until: dict[str, int] = {}  # likewise

    def issued(self, secret: Secret | None) -> None:
        """Note a new certificate. If it seems due already, this clock is ahead and the next would be, too."""
        life = validity_of(public_part(secret))
        if secret is not None and life is not None and self._clock.now() > (life.begin + life.end) // 2:
            self._new_until[secret.id] = self._clock.monotonic() + (life.end - life.begin) // 3

    def is_new(self, secret: Secret) -> bool:
        """Return whether a certificate is too new for a renewal, whatever the wall clock says."""
        return secret.id in self._new_until and self._clock.monotonic() < self._new_until[secret.id]

    def due(self, secrets: Iterable[Secret]) -> list[Secret]:
        """Return the certificates to ask about now, and forget all but those that are given."""
        known, now = {each.id: each for each in secrets}, self._clock.monotonic()
        self.times = {id: at for id, at in self.times.items() if id in known}
        self._new_until = {id: at for id, at in self._new_until.items() if now < at}
        self._ask_at = {id: self._ask_at.get(id, now) for id in known}
        return [known[id] for id in sorted(known, key=self._ask_at.__getitem__) if self._ask_at[id] <= now]

    async def ask(self, secret: Secret, ask: Callable[[bytes], Awaitable[RenewalInfo | None]]) -> None:
        """Ask about one certificate. Without an answer it is renewed by its age."""
        pem, now = public_part(secret), self._clock.monotonic()
        self._ask_at[secret.id] = now + INTERVAL
        life = validity_of(pem)
        if life is None or life.end <= self._clock.now():
            return
        try:
            info = await ask(pem)
        except Refused as error:
            log.info("no renewal information", extra={"secret": secret.spec.name, "reason": str(error)})
            self._ask_at[secret.id] = now + max(AFTER_ERROR, min(error.retry_after, MAX_INTERVAL))
            return
        if info is not None:
            self.times[secret.id] = suggested(info, life, secret.id)
            self._ask_at[secret.id] = now + min(max(info.retry_after or INTERVAL, MIN_INTERVAL), MAX_INTERVAL)
