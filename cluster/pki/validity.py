"""Says from when to when certificates are valid, so that a wrong clock spoils none for good. Times in ns."""

from datetime import UTC, datetime, timedelta

from cluster.pki.root_ca import load, load_all
from cluster.seams import SECOND

ROOT_NOTICE = 60 * 24 * 3600 * SECOND
"""A root's end is announced so long before."""
_EPOCH = datetime.fromtimestamp(0, UTC)
_KNOWN_PAST = datetime(2026, 1, 1, tzinfo=UTC)
"""A clock that shows an earlier time is behind."""


def anchor_validity(now: int, lifetime: timedelta) -> tuple[datetime, datetime]:
    """Return the start and end of a self-signed certificate, which hold also if `now` is wrong.

    Others trust it by having a copy, so its start protects nothing, and it can't be replaced unnoticed.
    """
    return _EPOCH, max(_moment(now), _KNOWN_PAST) + lifetime


def end_of(certificate: bytes) -> int:
    """Return when a certificate (PEM) expires. Raises InvalidArgument."""
    return int(load(certificate).not_valid_after_utc.timestamp()) * SECOND


def root_fault(roots: bytes, now: int) -> str:
    """Return why none of these roots (PEM) is valid now, or "" if one is. Raises InvalidArgument."""
    spans = [(each.not_valid_before_utc, each.not_valid_after_utc) for each in load_all(roots)]
    if any(begin <= _moment(now) < end for begin, end in spans):
        return ""
    begin, end = spans[-1]
    if _moment(now) < begin:
        return f"the cluster's root CA is not valid before {begin:%Y-%m-%d %H:%M} UTC"
    return f"the cluster's root CA expired at {end:%Y-%m-%d %H:%M} UTC"


def utc(at: int) -> str:
    """Format a Unix time for messages, to the minute."""
    return f"{_moment(at):%Y-%m-%d %H:%M} UTC"


def _moment(at: int) -> datetime:
    return _EPOCH + timedelta(seconds=at // SECOND)
