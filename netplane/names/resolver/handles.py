"""Gives shoald its hold on resolver processes: the one that it starts, and the one that it finds."""

import asyncio
import contextlib
import itertools
import logging
import os
import signal
import socket
import struct
import subprocess
import threading
from collections.abc import Awaitable, Generator, Sequence
from pathlib import Path
from typing import TypeVar

from cluster.cancellation import cancel_and_wait, until_ready
from cluster.children import python
from cluster.files import closing_fd
from cluster.protocol.dataplane import DataplaneChanges
from netplane.names.resolver import channel
from netplane.names.resolver.messages import Counts, Handover, Update
from netplane.names.resolver.replica import Sockets
from netplane.relays.supervisor import Patience

log = logging.getLogger("shoal.netplane")

T = TypeVar("T")

MODULE = "netplane.names.resolver.process"
IDLE_SECONDS = 5.0
"""A resolver hangs if it owes an answer and does nothing for so long. Waiting for a processor is work."""
_POLL_SECONDS = 0.25
_CREDENTIALS = struct.Struct("3i")


class Child:
    """This is the resolver that this shoald has started. Create it in the event loop. Raises OSError."""

    def __init__(self, address: Path, namespaces: Path) -> None:
        """Args: address: where the next shoald will find it. namespaces: its working directory."""
        self._connection, theirs = socket.socketpair()
        try:
            self._process = subprocess.Popen(
                python(MODULE, str(address)),
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                cwd=namespaces,
                start_new_session=True,
            )
        except OSError:
            self._connection.close()
            raise
        finally:
            theirs.close()
        self._connection.setblocking(False)
        self.pid = self._process.pid
        threading.Thread(target=self._process.wait, name="reaper", daemon=True).start()
        self.ended = asyncio.create_task(self._log())
        """This task is done when the process has exited."""

    async def tell(self, update: Update, descriptors: Sequence[int]) -> Counts:
        """Return when the resolver has applied an update. Raises OSError if it has exited or hangs."""

        async def exchange() -> Counts:
            await channel.send(self._connection, update, descriptors)
            return (await channel.receive(self._connection, Counts))[0]

        return await _while_working(self.pid, exchange(), IDLE_SECONDS)

    def kill(self) -> None:
        """End the process at once."""
        self._process.kill()

    async def close(self) -> None:
        """Hang up. The resolver goes on if it serves any sandbox, and exits otherwise."""
        self._connection.close()
        await cancel_and_wait(self.ended)
        assert self._process.stderr is not None
        self._process.stderr.close()

    async def _log(self) -> None:
        assert self._process.stderr is not None
        descriptor = self._process.stderr.fileno()
        while True:
            await until_ready(descriptor)
            if not (said := os.read(descriptor, 1 << 16)):
                return
            log.warning("DNS resolver: %s", said.decode(errors="replace").rstrip())


class Predecessor:
    """This is the resolver of an earlier shoald. It answers until it is retired."""

    def __init__(self) -> None:
        self._pid, self._process = 0, -1  # the second is a pidfd
        self.sockets: dict[str, Sockets] = {}
        """These are its sockets, by sandbox id. Whoever takes a pair out owns it."""

    async def find(self, address: Path) -> DataplaneChanges | None:
        """Fetch the sockets of the resolver at `address`, and return its records; None if there is none.

        One that hangs is killed, so that its ports are free.
        """
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection:
            try:
                with _short(address) as path:
                    connection.connect(path)
                peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
                self._pid = _CREDENTIALS.unpack(peer)[0]
                self._process = os.pidfd_open(self._pid)
            except OSError:
                return None
            try:
                answer = channel.receive(connection, Handover)
                handover, descriptors = await _while_working(self._pid, answer, IDLE_SECONDS)
            except OSError as error:
                log.warning("the running DNS resolver does not hand over (%s): replacing it", error)
                self._signal(signal.SIGKILL)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(until_ready(self._process), IDLE_SECONDS)
                return None
        sockets = map(channel.as_socket, descriptors)
        self.sockets = {each: (next(sockets), next(sockets)) for each in handover.sandboxes}
        return handover.records

    def drop_sockets(self) -> None:
        """Close the sockets that nobody has taken."""
        while self.sockets:
            for each in self.sockets.popitem()[1]:
                each.close()

    async def retire(self) -> None:
        """Tell it to exit when it has answered the queries that it has read, and wait until it reads no more.

        Until it has acted on the signal, it may take any query, and answer from its outdated names. It has
        acted once it has exited, or sleeps: then it only waits for another name server.
        """
        self._signal(signal.SIGTERM)
        if self._process >= 0:
            with contextlib.suppress(TimeoutError):
                await _while_working(self._pid, until_ready(self._process), _POLL_SECONDS)
        self.close()

    def close(self) -> None:
        """Let go of it."""
        self.drop_sockets()
        if self._process >= 0:
            os.close(self._process)
            self._process = -1

    def _signal(self, number: int) -> None:
        if self._process >= 0:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(self._process, number)


def bind(address: Path) -> socket.socket:
    """Return a socket for root alone, at which a resolver can listen for the next shoald. Raises OSError."""
    address.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with _short(address) as path:
            listener.bind(path)
        address.chmod(0o600)
    except OSError:
        listener.close()
        raise
    return listener


@contextlib.contextmanager
def _short(address: Path) -> Generator[str]:
    """Yield a name of the file that fits the 107 bytes of a socket's address."""
    with closing_fd(os.open(address.parent, os.O_PATH | os.O_CLOEXEC)) as folder:
        yield f"/proc/self/fd/{folder}/{address.name}"


async def _while_working(pid: int, answer: Awaitable[T], idle_seconds: float) -> T:
    """Wait for a process's answer. Raises TimeoutError if the process sleeps for more than `idle_seconds`."""
    polls = itertools.count(step=_POLL_SECONDS)  # as the clock, so that shoald's own pauses do not count
    waiting, patience = asyncio.ensure_future(answer), Patience(pid, idle_seconds, polls.__next__)
    try:
        while not (await asyncio.wait((waiting,), timeout=_POLL_SECONDS))[0]:
            if patience.is_over():
                raise TimeoutError("it hangs")
        return waiting.result()
    finally:
        await cancel_and_wait(waiting)
