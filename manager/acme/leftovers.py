"""The leader deletes the certificates that nothing has used for a week, such as those of removed previews.

A name that returns sooner finds its certificate. One that may be irreplaceable has to expire first.

The week is counted on the leaders' monotonic clocks and added up in the cluster object: a clock that
jumps deletes nothing, and a new leader goes on from the stored count.
"""

from collections.abc import Collection, Mapping

from cryptography import x509
from msgspec.structs import replace

from cluster.extensions.http import acme_secret, is_acme_secret
from cluster.objects import Cluster, Secret
from cluster.rbac import DIRECTORY, Caller
from cluster.seams import SECOND, Clock
from manager.acme import records
from manager.certificate_status import public_part, validity_of
from manager.rbac import record_own
from manager.store import Store, Transaction, View
from manager.store.service_keys import secret_key
from manager.versions.payloads import NUMBER, referenced

GRACE = 7 * 24 * 3600 * SECOND
"""This is also the longest window in which Let's Encrypt counts certificates."""
INTERVAL = 3600 * SECOND
_MAX_DELETIONS = 20
"""One write deletes so many certificates, which leaves room for their audit records."""


class LeftoverCollector:
    """Once an hour, this collector removes the certificates and records of host names that are gone."""

    def __init__(self, store: Store, clock: Clock, caller: Caller) -> None:
        self._store, self._clock, self._caller = store, clock, caller
        self._due_at = clock.monotonic()
        self._counted_until: dict[str, int] = {}
        """By the secret's id: the monotonic time up to which a leftover's age is stored."""
        self._clean_version: int | None = None
        """The cluster object had this version when a round found nothing. Each order changes that object."""

    def has_work(self, cluster: Cluster) -> bool:
        """Return whether the cluster may hold something that a later round has to remove."""
        return bool(cluster.acme.directory) and cluster.version != self._clean_version

    def is_due(self) -> bool:
        """Return whether it is time for the next round."""
        return self._clock.monotonic() >= self._due_at

    async def collect(self, hosts: Collection[str], directory: str = "") -> None:
        """Do one round. `hosts` want a certificate from the authority at `directory`.

        Raises the store's errors."""
        view, now = self._store.view(), self._clock.monotonic()
        self._due_at = now + INTERVAL
        cluster = view.cluster()
        assert cluster is not None, "a leader has one"
        has_account = bool(cluster.acme.directory)
        issued = [each for each in view.all(Secret) if is_issued(each)] if has_account else []
        state = cluster.acme_state
        self._clean_version = None if issued or state.names else cluster.version

        wanted = set(map(acme_secret, hosts))
        ages = {
            each.id: state.leftover_ages.get(each.id, 0) + now - self._counted_until.get(each.id, now)
            for each in issued
            if each.spec.name not in wanted and is_leftover(view, each, self._clock.now(), directory)
        }
        # Noted before the write, so that one with an unknown outcome never counts its hour twice.
        self._counted_until = dict.fromkeys(ages, now)
        if ages != state.leftover_ages or records.tidied(state, hosts, self._clock.now()) != state:
            await self._store.update_retrying(lambda tx: self._write(tx, ages, hosts, directory))

    def _write(
        self, tx: Transaction, ages: Mapping[str, int], hosts: Collection[str], directory: str
    ) -> None:
        cluster, now = tx.cluster(), self._clock.now()
        assert cluster is not None, "a leader has one"
        overdue = sorted(id for id, age in ages.items() if age >= GRACE)[:_MAX_DELETIONS]
        for id in overdue:
            secret = tx.get(Secret, id)
            if secret is not None and is_leftover(tx, secret, now, directory):
                tx.delete(Secret, id)
                record_own(tx, secret, None, self._caller)
        remaining = {id: age for id, age in ages.items() if id not in overdue}
        state = replace(records.tidied(cluster.acme_state, hosts, now), leftover_ages=remaining)
        tx.update(replace(cluster, acme_state=state))


def is_issued(secret: Secret) -> bool:
    """Return whether a secret is as the cluster stores an issued certificate, and so not a user's own.

    The certificate is for the one host that the secret is named after.
    """
    if not (DIRECTORY in (secret.spec.labels or {}) and is_acme_secret(secret.spec.name)):
        return False
    return [acme_secret(host) for host in _host_names(secret)] == [secret.spec.name]


def _is_replaceable(secret: Secret, directory: str) -> bool:
    """Whether the present authority has surely issued it. A later version inherits the label, and may be a
    certificate that a user has put there."""
    labels = secret.spec.labels or {}
    return bool(directory) and labels.get(DIRECTORY) == directory and labels.get(NUMBER, "1") == "1"


def is_leftover(view: View, secret: Secret, now: int, directory: str = "") -> bool:
    """Return whether a certificate is expired or replaceable, and nothing refers to any version of it."""
    validity, name = validity_of(public_part(secret)), secret.spec.name
    if validity is None or (validity.end > now and not _is_replaceable(secret, directory)):
        return False
    is_routed = any(view.services_with(secret_key(name)))
    # An old version exists only while it is in use: the version collector deletes the others.
    return not (is_routed or referenced(view, secret) or view.old_versions(Secret, name))


def _host_names(secret: Secret) -> list[str]:
    try:
        extensions = x509.load_pem_x509_certificate(public_part(secret)).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (
        ValueError,
        x509.InvalidVersion,
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ):
        return []
    return names.get_values_for_type(x509.DNSName)
