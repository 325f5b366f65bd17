"""Declares the log driver fluentd. https://docs.docker.com/engine/logging/drivers/fluentd/"""

from collections.abc import Callable

from cluster.errors import InvalidArgument
from cluster.log_drivers.driver import WAITS_ON_DISK, Driver, Options, Server, Target, option_value
from cluster.values.booleans import truth
from cluster.values.quantities import duration, size, whole


def asynchronous(options: Options) -> bool:
    """Return whether a container may start while the server can't be reached."""
    return any(truth(options.get(name) or "0") for name in ("fluentd-async", "fluentd-async-connect"))


def acknowledged(options: Options) -> bool:
    """Return whether the server is asked to confirm every line."""
    return truth(options.get("fluentd-request-ack") or "0")


def _count(text: str) -> int:
    count = whole(text)
    if count is None:
        raise InvalidArgument(f"{text!r} is no whole number")
    return count


_KINDS: dict[str, Callable[[str], object]] = {
    "fluentd-buffer-limit": size,
    "fluentd-max-retries": _count,
    "fluentd-retry-wait": duration,
    "fluentd-write-timeout": duration,
    "fluentd-async-reconnect-interval": duration,
    "fluentd-async": truth,
    "fluentd-async-connect": truth,
    "fluentd-request-ack": truth,
    "fluentd-sub-second-precision": truth,
}


def _check(options: Options) -> None:
    if options.get("fluentd-async") and options.get("fluentd-async-connect"):
        raise InvalidArgument(
            "conflicting options: cannot specify both 'fluentd-async' and 'fluentd-async-connect'"
        )
    for name, read in _KINDS.items():
        if text := options.get(name, ""):
            option_value(name, text, read)


FLUENTD = Driver(
    name="fluentd",
    options=frozenset({"fluentd-address", *_KINDS}),
    check=_check,
    server=Server(
        networks=("tcp", "tls", "unix"), port=24224, plain="tcp", usual=Target("tcp", "127.0.0.1", 24224)
    ),
    not_honoured=dict.fromkeys((name for name, read in _KINDS.items() if read is not truth), WAITS_ON_DISK),
)
