"""Checks whether journald's socket is there for conmon to write to."""

from pathlib import Path

from cluster.errors import InvalidArgument

SOCKET = Path("/run/systemd/journal/socket")


def available(socket: Path = SOCKET) -> bool:
    """Return whether this node has a journal."""
    return socket.is_socket()


def must_be_available(socket: Path = SOCKET) -> None:
    """Raise InvalidArgument, with dockerd's message, unless journald is available."""
    if not available(socket):
        raise InvalidArgument("journald is not enabled on this host")
