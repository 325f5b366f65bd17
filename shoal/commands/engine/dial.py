"""`shoal system` has what a client runs on a node over ssh, such as the far end of an `ssh://` address."""

import json
import os
import socket
import sys
import threading
from contextlib import suppress

import click

from cluster.defaults import CLUSTER_PORT
from cluster.errors import Unavailable
from shoal.cli.forms import one
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, pass_session
from shoal.cli.systems import refusal
from shoal.client.engine.errors import Unreachable
from shoal.client.engine.requests import Engine
from shoal.client.engine.transport import default_host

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
    """Print a digest of the installed code. `shoal node add` uses it to compare installations."""
    from shoal.tools.provision import wheel

    print_line(wheel.digest(wheel.code()))


@system.command(name="answer-probes")
@click.argument("word")
def answer_probes(word: str) -> None:
    """Print this machine's addresses, and answer probes with WORD until standard input ends.

    `shoal node add` runs this before it creates a cluster, to find a network that all machines share.
    """
    if sys.platform == "linux":
        from shoal.tools.install.own_addresses import selectable
        from shoal.tools.provision import network, probes

        own = [network.Candidate(a.address, a.device, a.virtual, a.default_route) for a in selectable()]
        try:
            listener = socket.create_server(("0.0.0.0", CLUSTER_PORT))
        except OSError as error:
            raise Unavailable(f"the cluster's port {CLUSTER_PORT} can't be used: {error.strerror}") from error
        with listener:
            print_line(f"candidates={json.dumps(own)}")
            sys.stdout.flush()
            probes.answer(listener, word, until=0)
    else:
        raise refusal("shoal system answer-probes")


@system.command()
@click.argument("addresses", metavar="[ADDRESS]…", nargs=-1)
@one("--port", "The cluster's port", click.IntRange(1, 65535), default=CLUSTER_PORT)
@one("--word", "The answer to expect from `answer-probes`", default="")
def probe(addresses: tuple[str, ...], port: int, word: str) -> None:
    """Print which addresses this machine reaches, and from which of its own. `shoal node add` runs this."""
    from shoal.tools.provision import probes

    print_line(f"reached={json.dumps(probes.probe(addresses, port, word))}")


@system.command()
@pass_session
def exposure(session: Session) -> None:
    """Print what travels unencrypted between the nodes' public addresses, and how to encrypt it."""
    from shoal.tools.provision.exposure import of_cluster

    if not (lines := of_cluster(session.engine)):
        eprint("No traffic between nodes uses a public address.")
    for line in lines:
        print_line(line)


def _send(connection: socket.socket) -> None:
    with suppress(OSError):  # the engine has hung up; what it said before is still passed on
        while data := os.read(0, _CHUNK):
            connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
