"""Parses and formats times: Unix seconds with a fraction, RFC 3339 or parts of it, or an age.

The forms are those of GetTimestamp in Docker's client. A time without a zone is in the zone of the machine
that is asked.
"""

import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from cluster.errors import InvalidArgument
from cluster.seams import SECOND
from cluster.values.quantities import duration

_UNIX = re.compile(r"(-?)([0-9]{1,11})(?:\.([0-9]*))?")
_FRACTION = re.compile(r"\.([0-9]+)")
_DAY = re.compile(r"([0-9]{4}-[0-9]{2}-[0-9]{2})(Z|[+-][0-9]{2}:[0-9]{2})", re.IGNORECASE)
_DAYS_AGO = re.compile(r"([0-9]{1,5})d((?:[0-9].*)?)")
_NEAR_DAY = re.compile(r"(today|yesterday)(?: +([0-9]{1,2})((?::[0-9]{2}){1,2}))?", re.IGNORECASE)
_ZERO = "0001-01-01T00:00:00"


def parse_spoken(text: str, now: int) -> int:
    """Parse a time as `parse_moment` does, and also `2d`, `yesterday`, `yesterday 14:00`, `today 9:30`."""
    if days := _DAYS_AGO.fullmatch(text):
        return now - int(days[1]) * 24 * 3600 * SECOND - duration(days[2] or "0")
    if (near := _NEAR_DAY.fullmatch(text)) is None:
        return parse_moment(text, now)
    day = datetime.fromtimestamp(now // SECOND).date() - timedelta(near[1].lower() == "yesterday")
    return parse_timestamp(f"{day}T{int(near[2] or 0):02}{near[3] or ':00'}")


def parse_moment(text: str, now: int) -> int:
    """Parse a time as `parse_timestamp` does, or an age: `24h`, `1h30m`, `.5s`."""
    if not text[-1:].isalpha() or text[-1:] in "Zz":
        return parse_timestamp(text)
    try:
        return now - duration(text)
    except InvalidArgument:
        raise InvalidArgument(
            f"invalid time {text!r}: write an age (24h, 1h30m), a time (2026-01-02T15:04) or Unix seconds"
        ) from None


def parse_timestamp(text: str) -> int:
    """Parse a timestamp into nanoseconds since the epoch; 0 for an empty text. Raises InvalidArgument."""
    if not text:
        return 0
    if unix := _UNIX.fullmatch(text):
        moment = int(unix[2]) * SECOND + _nanoseconds(unix[3] or "")
        return -moment if unix[1] else moment
    fraction = _FRACTION.search(text)
    whole = _DAY.sub(r"\1T00:00\2", _FRACTION.sub("", text, count=1))
    try:
        seconds = int(datetime.fromisoformat(whole).timestamp())
    except (ValueError, OverflowError) as error:
        raise InvalidArgument(f"invalid timestamp {text!r}: use Unix seconds or RFC 3339") from error
    return seconds * SECOND + _nanoseconds(fraction[1] if fraction else "")


def _nanoseconds(decimals: str) -> int:
    return int(decimals[:9].ljust(9, "0"))


def rfc3339(nanoseconds: int) -> str:
    """Format a time as Go's RFC3339Nano in UTC, without trailing zeros; 0 is Go's zero time."""
    if nanoseconds == 0:
        return f"{_ZERO}Z"
    seconds, fraction = divmod(nanoseconds, SECOND)
    return _second(seconds) + (f".{fraction:09d}".rstrip("0") if fraction else "") + "Z"


def log_time(nanoseconds: int) -> str:
    """Format a log line's time with all nine digits of the fraction, so that columns line up."""
    seconds, fraction = divmod(nanoseconds, SECOND)
    return f"{_second(seconds) if seconds else _ZERO}.{fraction:09d}Z"


@lru_cache(maxsize=16)
def _second(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat()[:19]
