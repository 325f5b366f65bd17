"""The cluster object remembers its dealings with an ACME authority, so that a new leader goes on from them.

Times are Unix times in ns.
"""

from cluster.objects.base import Record


class AcmeOrder(Record, frozen=True):
    """An order was placed at this URL for a certificate with this key (PEM), which is not stored yet."""

    url: str = ""
    key: bytes = b""


class AcmeName(Record, frozen=True):
    """A host name has this record while an order, a failure or a limit concerns it. "" is the account."""

    host: str
    order: AcmeOrder | None = None
    failures: int = 0  # in a row
    failed_at: int = 0
    reason: str = ""
    retry_at: int = 0  # the end of Shoal's own back-off, which a user may cut short
    retry_after: int = 0  # the end of the pause that the authority asked for
    # When each of the authority's limits is whole again; see manager/acme/limits.py.
    validations: int = 0
    certificates: int = 0
    orders: int = 0
    # While the name fails: a digest of its addresses in the DNS, and when the leader saw them change.
    dns_digest: str = ""
    dns_changed_at: int = 0


class TxtRecord(Record, frozen=True):
    """A TXT record may have this value, from a DNS-01 challenge for a host name. It is yet to be deleted."""

    host: str
    name: str
    value: str
    set_at: int = 0


class AcmeState(Record, frozen=True):
    """These records concern the authority of this directory URL."""

    directory: str = ""
    names: tuple[AcmeName, ...] = ()
    first_directory: str = ""  # the issuer of the certificates whose secrets name none
    txt_records: tuple[TxtRecord, ...] = ()  # of any authority
    leftover_ages: dict[str, int] = {}  # by a secret's id: for how many ns it has been a leftover
