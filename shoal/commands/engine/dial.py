"""`shoal system` has what a client runs on a node over ssh, such as the far end of an `ssh://` address."""

import os
import socket
import threading
from contextlib import suppress

import click

from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Engine, Unreachable, default_host

_CHUNK = 256 * 1024


@click.group()
def system() -> None:
    """Serve remote clients on a node."""


@system.command(name="dial-stdio")
@pass_session
def dial_stdio(session: Session) -> None:
    """Connect standard input and output to the engine. A client runs this for an ssh:// address."""
    engine = Engine(session.host or default_host(), on_warning=eprint)
    try:
        connection = engine.connect(None)
    except Unreachable as error:
        if isinstance(error.__cause__, PermissionError):  # sudo is no help to the client at the other end
            advice = "log in as root, or as a member of the socket's group"
            raise Unreachable(f"permission denied at {engine.host}: {advice}") from error
        raise
    with connection:
        threading.Thread(target=_send, args=(connection,), daemon=True).start()
        with suppress(ConnectionError):
            while data := memoryview(connection.recv(_CHUNK)):
                while data:
                    data = data[os.write(1, data) :]


@system.command()
def digest() -> None:
    """Print a digest of this installation's code, by which `shoal node add` knows its own."""
    from shoal.tools.provision import wheel

    print_line(wheel.digest(wheel.code()))


def _send(connection: socket.socket) -> None:
    with suppress(OSError):  # the engine has hung up; what it said before is still passed on
        while data := os.read(0, _CHUNK):
            connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
