"""`shoal forward` makes a port of a task reachable on this machine."""

import socket
import struct
import sys
import threading
import time
from contextlib import ExitStack, suppress
from queue import Empty, SimpleQueue
from typing import NamedTuple

import click

from cluster.errors import InvalidArgument, ShoalError, Unavailable
from cluster.protocol.frames import MAX_PAYLOAD, Kind
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, pass_session
from shoal.client.engine.errors import Closed, EngineError
from shoal.client.engine.requests import Engine
from shoal.client.engine.tunnel import Channel, Lost, Tunnel
from shoal.commands.service_names import resolved

TIMEOUT_SECONDS = 30.0
"""The command waits this long for a new task, or for its manager to come back."""
_PAUSE_SECONDS = 0.25
_RESET = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)


class Forward(NamedTuple):
    """Connections to `address` and `local` go to `port` of the service or task `target`."""

    address: str
    local: int
    target: str
    port: int


def parse(text: str) -> Forward:
    """Read `[ADDRESS:]LOCAL:SERVICE:PORT`. Raises InvalidArgument."""
    parts = text.strip().rsplit(":", 3)
    if len(parts) < 3 or not all(parts):
        raise InvalidArgument(
            f"{text!r} is not understood: write LOCAL:SERVICE:PORT, as in 5432:shop_db:5432"
        )
    *address, local, target, port = parts
    for number, lowest in ((local, 0), (port, 1)):
        if not (
            number.isascii() and number.isdigit() and len(number) <= 5 and lowest <= int(number) < 1 << 16
        ):
            raise InvalidArgument(f"invalid port {number!r} in {text!r}: {lowest} to 65535")
    return Forward(address[0].strip("[]") if address else "127.0.0.1", int(local), target, int(port))


class Route:
    """A route has the tunnel for a forward's new connections, and replaces it when its task goes."""

    def __init__(self, engine: Engine, wanted: Forward) -> None:
        self._engine = engine
        self._request = {"Purpose": "forward", "Target": wanted.target, "Port": wanted.port}
        self._lock = threading.RLock()
        self.tunnel = Tunnel.open(engine, self._request)

    def follow(self) -> None:
        """Keep a tunnel open for ever. Raises ShoalError when there is none to be had."""
        while True:
            tunnel = self._current()
            with suppress(ShoalError):
                tunnel.main.receive()
            tunnel.retire()
            time.sleep(_PAUSE_SECONDS)

    def connect(self) -> Channel:
        """Return a connection to the task's port. Raises ShoalError."""
        until = time.monotonic() + TIMEOUT_SECONDS
        while True:
            with self._lock:
                if self.tunnel.full:
                    self.tunnel.retire()
                tunnel = self._current()
                channel = tunnel.channel()
            try:
                channel.send(Kind.OPEN)
                channel.receive()
            except (Closed, Lost):
                stopping = tunnel.retired
                channel.close()
                if not stopping or time.monotonic() >= until:
                    raise
                time.sleep(_PAUSE_SECONDS)  # nothing was sent yet, so the next task can take it
            else:
                return channel

    def _current(self) -> Tunnel:
        until = time.monotonic() + TIMEOUT_SECONDS
        with self._lock:
            while self.tunnel.retired:
                try:
                    before, self.tunnel = (
                        self.tunnel,
                        Tunnel.open(self._engine, {**self._request, "Wait": True}),
                    )
                except (Unavailable, EngineError) as error:
                    if error.status != Unavailable.status or time.monotonic() >= until:
                        raise
                    time.sleep(_PAUSE_SECONDS)
                    continue
                if before.task != self.tunnel.task:
                    eprint(f"new connections go to task {self.tunnel.task} on node {self.tunnel.node}")
            return self.tunnel


def _carry(sock: socket.socket, route: Route) -> None:
    """Serve one connection. One that breaks off is reset, so that a part is not taken for the whole."""
    with sock:
        channel = None
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            channel = route.connect()
            threading.Thread(target=_send, args=(sock, channel), daemon=True).start()
            while (frame := channel.receive()).kind != Kind.EXIT:
                if frame.kind == Kind.END:
                    sock.shutdown(socket.SHUT_WR)
                elif frame.kind == Kind.DATA:
                    sock.sendall(frame.payload)
        except (ShoalError, OSError) as error:
            if channel is None or isinstance(error, Lost):
                eprint(f"shoal: {error}")
            with suppress(OSError):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
                if channel is not None:
                    channel.close()  # first: what follows is no end of the client's data
                sock.shutdown(socket.SHUT_RD)  # wakes the other thread, which holds the socket open
        else:
            channel.close()


def _send(sock: socket.socket, channel: Channel) -> None:
    try:
        while data := sock.recv(MAX_PAYLOAD):
            channel.write(data)
        channel.send(Kind.END)
    except OSError:
        channel.close()
    except ShoalError:
        pass  # the other thread hears of it, too


def _accept(listener: socket.socket, route: Route) -> None:
    while listener.fileno() >= 0:
        try:
            sock, _ = listener.accept()
        except OSError as error:  # too many open files, say
            eprint(f"shoal: can't accept a connection: {error.strerror}")
            time.sleep(1)
            continue
        threading.Thread(target=_carry, args=(sock, route), daemon=True).start()


def _follow(route: Route, failures: "SimpleQueue[ShoalError]") -> None:
    try:
        route.follow()
    except ShoalError as error:
        failures.put(error)


def _route(session: Session, wanted: Forward) -> Route:
    def open_route(name: str) -> Route:
        return Route(session.engine, wanted._replace(target=name))

    return resolved(session, wanted.target, open_route, lambda route: route.tunnel.task)


def _listen(wanted: Forward) -> socket.socket:
    family = socket.AF_INET6 if ":" in wanted.address else socket.AF_INET
    try:
        return socket.create_server((wanted.address, wanted.local), family=family, backlog=1024)
    except (OSError, UnicodeError) as error:
        raise ShoalError(
            f"can't listen on port {wanted.local} of {wanted.address} ({error}): choose another, or 0 for any"
        ) from error


@click.command()
@click.argument("forwards", metavar="[ADDRESS:]LOCAL:SERVICE:PORT…", nargs=-1, required=True)
@pass_session
def forward(session: Session, forwards: tuple[str, ...]) -> None:
    """Forward a local TCP port to a port of a task, until Ctrl-C.

    The command listens on 127.0.0.1 unless you specify an address. Local port 0 selects a free port. SERVICE
    can also be one replica, such as web.2, or a task ID. If the task is replaced, new connections go to its
    replacement.
    """
    failures: SimpleQueue[ShoalError] = SimpleQueue()
    with ExitStack() as stack:
        listeners = [(wanted, stack.enter_context(_listen(wanted))) for wanted in map(parse, forwards)]
        for wanted, listener in listeners:
            route = _route(session, wanted)
            host, local = listener.getsockname()[:2]
            here = f"[{host}]:{local}" if ":" in host else f"{host}:{local}"
            print_line(
                f"{here} -> port {wanted.port} of task {route.tunnel.task} on node {route.tunnel.node}"
            )
            sys.stdout.flush()
            threading.Thread(target=_accept, args=(listener, route), daemon=True).start()
            threading.Thread(target=_follow, args=(route, failures), daemon=True).start()
        while True:
            with suppress(Empty):  # on Windows, Ctrl-C does not end a wait
                raise failures.get(timeout=1)
