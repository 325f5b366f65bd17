"""Declares the log driver gelf. https://docs.docker.com/engine/logging/drivers/gelf/"""

from cluster.errors import InvalidArgument
from cluster.log_drivers.driver import WAITS_ON_DISK, Driver, Options, Server
from cluster.values.quantities import whole

_COMPRESSIONS = ("gzip", "zlib", "none")
_OF_UDP = frozenset({"gelf-compression-type", "gelf-compression-level"})
_OF_TCP = frozenset({"gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay"})


def _check(options: Options) -> None:
    used = GELF.target(options).network
    for name in sorted(options.keys() & (_OF_UDP | _OF_TCP)):
        network = "tcp" if name in _OF_TCP else "udp"
        if network != used:
            raise InvalidArgument(f"{name} is only supported with a {network} address")
        text = options[name]
        if name == "gelf-compression-type":
            known = text in _COMPRESSIONS
        elif name == "gelf-compression-level":
            known = text == "-1" or whole(text, 9) is not None
        else:
            known = whole(text) is not None
        if not known:
            raise InvalidArgument(f'unknown value "{text}" for log opt "{name}" for gelf log driver')


GELF = Driver(
    name="gelf",
    options=_OF_UDP | _OF_TCP | {"gelf-address"},
    check=_check,
    server=Server(networks=("udp", "tcp")),
    not_honoured=dict.fromkeys(_OF_TCP, WAITS_ON_DISK),
)
