"""This process adds the PROXY protocol to published ports. The daemon starts it, and may exit before it.

    python -m netplane.relays.proxy_protocol STATE

Rules redirect connections to published ports of services that asked for it to this process
(`relays.redirected`). It connects to where the client wanted to, marked so that the same rules lead it to a
task, and says first who the client is (haproxy's doc/proxy-protocol.txt, versions 1 and 2).
"""

import asyncio
import functools
import ipaddress
import socket
import struct
import sys
import time
from pathlib import Path

from netplane.errors import NetworkError
from netplane.kernel.leased_addresses import host_addresses, source_for
from netplane.kernel.privileges import NET_ADMIN
from netplane.relays.redirected import Address, Upstream, connected, serve

VERSIONS = ("v1", "v2")
MARK = 0x53485058
"""This packet mark identifies the connections that this process makes."""

_BY_IPV4 = "127.83.72.4"
"""Published ports are open at this address. At 127.0.0.1, a private program of the host may have the port."""
_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
_PROXIED_STREAM = {4: b"\x21\x11", 6: b"\x21\x21"}


def header(version: str, client: Address, wanted: Address) -> bytes:
    """Return the PROXY protocol header with the client's address and the published address."""
    source, destination = (ipaddress.ip_address(address[0]) for address in (client, wanted))
    if version == "v1":
        return f"PROXY TCP{source.version} {source} {destination} {client[1]} {wanted[1]}\r\n".encode()
    body = source.packed + destination.packed + struct.pack(">HH", client[1], wanted[1])
    return _SIGNATURE + _PROXIED_STREAM[source.version] + struct.pack(">H", len(body)) + body


@functools.lru_cache(256)
def _source(address: str, second: int) -> str:
    """Return the source for connections to an address of this host, which is looked up once a `second`."""
    try:
        return source_for(address, host_addresses())
    except NetworkError as error:
        raise OSError(str(error)) from error


async def _connect(version: str, client: Address, wanted: Address) -> Upstream:
    family = socket.AF_INET6 if ":" in wanted[0] else socket.AF_INET
    source = _source(wanted[0], int(time.monotonic()))
    try:
        sock = await connected(family, wanted, MARK, source)
    except ConnectionRefusedError:
        if family == socket.AF_INET:
            raise
        sock = await connected(socket.AF_INET, (_BY_IPV4, wanted[1]), MARK)  # the program may have no IPv6
    return Upstream(sock, header(version, client, wanted))


if __name__ == "__main__":
    asyncio.run(serve(Path(sys.argv[1]), VERSIONS, _connect, NET_ADMIN))  # for the mark
