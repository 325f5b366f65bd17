"""Forwards containers' logs to syslog, GELF and fluentd servers.

conmon keeps every container's lines in files, which `docker logs` reads; from there they are sent. So
containers don't wait for a server that is away, and neither its end nor shoald's loses a line that the files
still have.
"""

import asyncio
import errno
import logging
import os
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from pathlib import Path

from cluster import log_drivers
from cluster.cancellation import cancel_and_wait
from cluster.errors import Unavailable
from cluster.log_drivers.driver import Target
from cluster.log_drivers.fluentd import acknowledged, asynchronous
from cluster.pki import tls_files
from cluster.protocol.log_lines import LogEntry
from cluster.seams import SECOND, Clock
from worker.logs.reader import LogQuery
from worker.logs.wire import confirmation, encoder
from worker.model.container import ContainerConfig

log = logging.getLogger("shoal.logs")

_CONNECT_SECONDS = 5.0
_CONFIRM_SECONDS = 30.0
_FIRST_WAIT, _MAX_WAIT = SECOND, 30 * SECOND
_NOTE_EVERY = SECOND
_LAST_LINES_SECONDS = 5.0
"""Seconds that a container's removal waits for its last lines to be sent."""

Read = Callable[[LogQuery], AsyncIterator[LogEntry]]


class _Connection:
    """One way to a server. Raises OSError where it fails."""

    def __init__(self, to: Target, context: ssl.SSLContext | None, *, confirmed: bool = False) -> None:
        """`confirmed`: the server answers to every piece, and is sent the next one then."""
        self._to, self._context, self._confirmed = to, context, confirmed
        self._writer: asyncio.StreamWriter | None = None
        self._reader: asyncio.StreamReader | None = None
        self._socket: socket.socket | None = None

    async def open(self) -> None:
        """Connect, if that is not done."""
        if self._reader is not None and self._reader.at_eof():  # the server has gone: writing would not tell
            self.close()
        if self._writer is not None or self._socket is not None:
            return
        async with asyncio.timeout(_CONNECT_SECONDS):
            if self._to.network in ("udp", "unixgram"):
                self._socket = await self._datagrams()
            elif self._to.network == "unix":
                self._reader, self._writer = await asyncio.open_unix_connection(self._to.path)
            else:
                self._reader, self._writer = await asyncio.open_connection(
                    self._to.host, self._to.port, ssl=self._context
                )

    async def _datagrams(self) -> socket.socket:
        loop = asyncio.get_running_loop()
        family: int = socket.AF_UNIX
        address: object = self._to.path
        if self._to.network == "udp":
            answers = await loop.getaddrinfo(self._to.host, self._to.port, type=socket.SOCK_DGRAM)
            family, address = answers[0][0], answers[0][4]
        made = socket.socket(family, socket.SOCK_DGRAM)
        try:
            made.setblocking(False)
            await loop.sock_connect(made, address)  # type: ignore[arg-type]
        except BaseException:
            made.close()
            raise
        return made

    async def send(self, data: bytes) -> None:
        """Send a piece."""
        await self.open()
        if self._writer is not None:
            self._writer.write(data)
            await self._writer.drain()
            if self._confirmed and self._reader is not None:
                await self._confirm(self._reader, confirmation(data))
        elif self._socket is not None:
            try:
                await asyncio.get_running_loop().sock_sendall(self._socket, data)
            except OSError as error:
                # Nobody may listen for datagrams, and what is too long for one will always be.
                if error.errno != errno.EMSGSIZE and self._to.network != "udp":
                    raise

    async def _confirm(self, reader: asyncio.StreamReader, expected: bytes) -> None:
        async with asyncio.timeout(_CONFIRM_SECONDS):
            try:
                received = await reader.readexactly(len(expected))
            except asyncio.IncompleteReadError as error:
                raise ConnectionResetError("the server disconnected before it acknowledged a line") from error
        if received != expected:
            raise ConnectionError("the server's acknowledgement is not for the line that was sent")

    def close(self) -> None:
        """Close it; `open` makes a new one."""
        if self._writer is not None:
            self._writer.close()
        if self._socket is not None:
            self._socket.close()
        self._writer = self._reader = self._socket = None


def why(error: OSError) -> str:
    """Return why a connection could not be made. Of TLS and of names, the number is no errno."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted here: {error.verify_message}"
    if isinstance(error, ssl.SSLError | socket.gaierror):
        return error.strerror or str(error)
    return os.strerror(error.errno) if error.errno else str(error) or "no answer"


class LogForwarders:
    """Senders runs one task for each container whose log is forwarded to a server."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def check(self, config: ContainerConfig) -> None:
        """Raise Unavailable if the log server is unreachable: as in dockerd, the container can't start."""
        driver = log_drivers.named(config.log.driver)
        if driver.server is None or asynchronous(config.log.options):
            return
        connection = _connection(config)
        try:
            await connection.open()
        except OSError as error:
            to = driver.target(config.log.options)
            raise Unavailable(f"failed to initialize logging driver: {to}: {why(error)}") from error
        finally:
            connection.close()

    def begin(self, config: ContainerConfig, read: Read, note: Path) -> None:
        """Forward a container's log until it exits. The file `note` stores the position reached."""
        if log_drivers.named(config.log.driver).server is None:
            return
        before = self._tasks.pop(config.id, None)
        if before is not None:
            before.cancel()
        self._tasks[config.id] = asyncio.create_task(self._send(config, read, note, before))

    async def finish(self, id: str) -> None:
        """Wait briefly for a container's last lines to be forwarded, before it is removed."""
        if task := self._tasks.pop(id, None):
            await asyncio.wait((task,), timeout=_LAST_LINES_SECONDS)
            task.cancel()

    async def close(self) -> None:
        """Stop forwarding; the next `begin` resumes at the stored position."""
        await cancel_and_wait(*self._tasks.values())

    async def _send(
        self, config: ContainerConfig, read: Read, note: Path, before: asyncio.Task[None] | None
    ) -> None:
        if before is not None:
            await asyncio.wait((before,))
        place = _Place(note)
        noted = self._clock.monotonic()
        connection: _Connection | None = None
        try:
            encode, connection = encoder(config, socket.gethostname()), _connection(config)
            async for entry in read(LogQuery(since=place.time, follow=True)):
                if place.passed(entry):
                    continue
                for piece in encode(entry):
                    await self._insist(connection, piece, config.id)
                place.reached(entry)
                if self._clock.monotonic() - noted > _NOTE_EVERY:
                    place.save()
                    noted = self._clock.monotonic()
        except Exception:
            log.exception("can't send a container's log", extra={"container": config.id})
        finally:
            place.save()
            if connection is not None:
                connection.close()

    async def _insist(self, connection: _Connection, data: bytes, id: str) -> None:
        wait = _FIRST_WAIT
        while True:
            try:
                await connection.send(data)
                return
            except OSError as error:
                connection.close()
                if wait == _FIRST_WAIT:
                    log.warning("a log server is unreachable", extra={"container": id, "error": str(error)})
            await self._clock.sleep(wait)
            wait = min(2 * wait, _MAX_WAIT)


class _Place:
    """How far a log was sent: the last entry's time, and how many entries of that time were."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self.time, self._count = 0, 0
        try:
            self.time, self._count = map(int, file.read_text().split())
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            log.warning("%s is damaged (%s): the log is sent again from its start", file, error)
        self._left = self._count

    def passed(self, entry: LogEntry) -> bool:
        """Whether the entry was sent already."""
        if entry.timestamp != self.time or not self._left:
            return False
        self._left -= 1
        return True

    def reached(self, entry: LogEntry) -> None:
        """The entry was sent."""
        self._count = self._count + 1 if entry.timestamp == self.time else 1
        self.time, self._left = entry.timestamp, 0

    def save(self) -> None:
        """Write it down; a container that is gone needs none."""
        with suppress(OSError):
            self._file.write_text(f"{self.time} {self._count}")


def _connection(config: ContainerConfig) -> _Connection:
    options = config.log.options
    to = log_drivers.named(config.log.driver).target(options)
    confirmed = acknowledged(options)
    if to.network != "tls":
        return _Connection(to, None, confirmed=confirmed)
    context = tls_files.client_context()
    if authority := options.get("syslog-tls-ca-cert"):
        tls_files.trust(context, authority)
    if own := options.get("syslog-tls-cert"):
        tls_files.identify(context, own, options.get("syslog-tls-key") or own)
    return _Connection(to, context, confirmed=confirmed)
