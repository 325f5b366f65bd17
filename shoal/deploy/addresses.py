"""A stack's addresses are printed in one line each, and a range of ports in one for all."""

import re
import socket
from collections.abc import Iterator, Sequence
from itertools import groupby
from urllib.parse import urlsplit

from shoal.cli.typed_command import shoal_line
from shoal.client.answers import AddressJson, MaintenanceJson

_PORT = re.compile(r"((?:tcp|udp|sctp)://.*:)([0-9]+)")


def address_lines(addresses: Sequence[AddressJson]) -> Iterator[str]:
    """Yield the lines, with the services' names in a column."""
    width = max((len(each["Service"]) for each in addresses), default=0)
    places: dict[tuple[str, str, bool], list[int]] = {}
    for each in addresses:
        match = _PORT.fullmatch(each["URL"])
        ports = places.setdefault(
            (each["Service"], match[1] if match else each["URL"], each["EveryNode"]), []
        )
        ports += [int(match[2])] if match else []
    for (service, place, every_node), ports in places.items():
        for text in list(_ranges(ports)) or [""]:
            yield f"  {service:<{width}}   {place}{text}{' (and at every other node)' * every_node}"


def maintenance_text(stack: str, state: MaintenanceJson, environment: str) -> str:
    """Say that a stack is in maintenance, and how to end that."""
    message = f" with {state['Message']!r}" if state["Message"] else ""
    off = shoal_line("maintenance", "off", *(("-e", environment) if environment else ("-p", stack)))
    return (
        f"Stack {stack} is in maintenance: its routes answer 503{message}. To end maintenance, run `{off}`."
    )


def dns_warnings(addresses: Sequence[AddressJson], domain: str) -> Iterator[str]:
    """Yield a warning if this machine can't resolve the stack's first name below the base domain."""
    urls = (each["URL"] for each in addresses if domain and each["URL"].startswith("http"))
    hosts = (urlsplit(url).hostname or "" for url in urls)
    if host := next((each for each in hosts if each.endswith(f".{domain}") and "*" not in each), ""):
        try:
            socket.getaddrinfo(host, None)
        except OSError:
            yield (
                f"{host} does not resolve from this machine yet. Add a DNS record that points *.{domain} at "
                "the cluster's nodes"
            )


def _ranges(ports: list[int]) -> Iterator[str]:
    """Yield three or more ports that follow each other as `FIRST-LAST`, and the others alone."""
    for _, pairs in groupby(enumerate(sorted(ports)), lambda pair: pair[1] - pair[0]):
        run = [str(port) for _, port in pairs]
        yield from [f"{run[0]}-{run[-1]}"] if len(run) > 2 else run
