"""Declares the log driver syslog. https://docs.docker.com/engine/logging/drivers/syslog/"""

from cluster.api.support import refused
from cluster.errors import InvalidArgument
from cluster.log_drivers.driver import Driver, Options, Server, Target
from cluster.values.quantities import whole

_FACILITIES = (
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp",
    "", "", "", "", *(f"local{number}" for number in range(8)),
)  # fmt: skip
"""In the order of their numbers: RFC 5424, section 6.2.1."""
_FORMATS = ("", "rfc3164", "rfc5424", "rfc5424micro")
_UNVERIFIED = refused("Shoal sends logs to verified servers only; name the server's CA in syslog-tls-ca-cert")


def facility(options: Options) -> int:
    """Return the number of `syslog-facility` (a name or number; default daemon). Raises InvalidArgument."""
    text = options.get("syslog-facility", "") or "daemon"
    if text in _FACILITIES:
        return _FACILITIES.index(text)
    number = whole(text, len(_FACILITIES) - 1)
    if number is None:
        raise InvalidArgument(f"invalid syslog facility {text!r}: write daemon, local0 and so on, or 0 to 23")
    return number


def _check(options: Options) -> None:
    facility(options)
    if "syslog-tls-skip-verify" in options:
        raise InvalidArgument(f"syslog-tls-skip-verify can't be: {_UNVERIFIED.reason}")
    if options.get("syslog-format", "") not in _FORMATS:
        raise InvalidArgument(f"invalid syslog format: use one of {', '.join(_FORMATS[1:])}")


SYSLOG = Driver(
    name="syslog",
    options=frozenset(
        f"syslog-{name}"
        for name in ("address", "facility", "format", "tls-ca-cert", "tls-cert", "tls-key", "tls-skip-verify")
    ),
    check=_check,
    server=Server(
        networks=("udp", "tcp", "tcp+tls", "unix", "unixgram"),
        port=514,
        usual=Target("unixgram", path="/dev/log"),
    ),
    not_honoured={"syslog-tls-skip-verify": _UNVERIFIED},
)
