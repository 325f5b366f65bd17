"""This guard keeps a user's registry requests away from loopback and link-local addresses (SSRF)."""

import errno
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from aiohttp import AddrInfoType

from cluster.values.addresses import is_node_local

OUTSIDE_ONLY: ContextVar[bool] = ContextVar("outside_only", default=False)


class NodeLocal(PermissionError):
    """A connection was refused because its address is loopback or link-local."""


@contextmanager
def outside_only() -> Iterator[None]:
    """Refuse node-local connections in this task, also through a name, a redirect or a challenge."""
    before = OUTSIDE_ONLY.set(True)
    try:
        yield
    finally:
        OUTSIDE_ONLY.reset(before)


def outside_socket(answer: AddrInfoType) -> socket.socket:
    """Return a socket for the very address that is connected to next. Raises NodeLocal."""
    family, kind, protocol, _, address = answer
    if is_node_local(str(address[0])):
        raise NodeLocal(errno.EACCES, "a loopback or link-local address")
    return socket.socket(family, kind, protocol)
