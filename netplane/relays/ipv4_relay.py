"""This process relays IPv6 clients to ports that are published on IPv4 (`relays.redirected`).

    python -m netplane.relays.ipv4_relay STATE

Most containers have no IPv6, and what comes from ::1 or a link-local address can't be forwarded to any. Rules
redirect such connections to this process, which makes them anew to the same port of 127.0.0.1; from there on
they are like all others of the host's own. Datagrams go the same way (`netplane.relays.datagrams`).

A port that is published at an IPv6 address is not open at 127.0.0.1, where its number may be another's. It
has a port of its own there (`HostPort.via`), which the rules tell by the address that they redirect to.
A mesh port that is limited to some places is open to this process at `LIMITED_UPSTREAM` instead.
"""

import asyncio
import resource
import socket
import sys
from contextlib import closing
from ipaddress import IPv6Address
from pathlib import Path

from netplane.relays.datagrams import DATAGRAMS, UdpRelay
from netplane.relays.redirected import Address, Upstream, connected, serve

RELAY = "ipv4"
"""This is the name of the relay's TCP port."""
RELAY_VIA = "via"
"""This is the name of the relay's TCP port for ports that are published at an IPv6 address."""
LIMITED, LIMITED_DATAGRAMS = "limited", "limited-datagrams"
"""These are the names of the relay's ports for ports of the mesh that are limited to some places."""
LIMITED_UPSTREAM = "127.83.6.4"


async def _connect(name: str, client: Address, wanted: Address) -> Upstream:
    port = int(IPv6Address(wanted[0])) & 0xFFFF if name == RELAY_VIA else wanted[1]
    address = LIMITED_UPSTREAM if name == LIMITED else "127.0.0.1"
    return Upstream(await connected(socket.AF_INET, (address, port)))


async def _run(state: Path) -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))  # each client takes one or two
    with closing(UdpRelay()) as datagrams, closing(UdpRelay(LIMITED_UPSTREAM)) as limited:
        udp_ports = {DATAGRAMS: datagrams.port, LIMITED_DATAGRAMS: limited.port}
        await serve(state, (RELAY, RELAY_VIA, LIMITED), _connect, others=udp_ports)


if __name__ == "__main__":
    asyncio.run(_run(Path(sys.argv[1])))
