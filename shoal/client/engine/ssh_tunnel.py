"""Connects to an engine behind ssh, through the input and output of a `dial-stdio` there.

Threads copy between ssh's pipes and a socket, so that callers have a real socket, also on Windows.
"""

import atexit
import http.client
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress

from cluster.errors import Unavailable
from shoal.client.engine.ssh import FAILED, Login

CHUNK = 256 * 1024
_NO_SUCH_COMMAND = 127
_END_SECONDS = 2.0


class _Dial:
    """A dial is one remote `dial-stdio`, and the socket whose bytes it carries."""

    def __init__(self, login: Login, command: list[str]) -> None:
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - `end` closes it
        try:
            self.process = login.start(command, self._errors)
        except BaseException:
            self._errors.close()
            raise
        self.socket, self._inner = socket.socketpair()
        for copy in (self._send, self._receive):
            threading.Thread(target=copy, daemon=True).start()

    def _send(self) -> None:
        assert self.process.stdin is not None
        with suppress(OSError), self.process.stdin as pipe:
            while data := memoryview(self._inner.recv(CHUNK)):
                while data:
                    data = data[pipe.write(data) :]

    def _receive(self) -> None:
        assert self.process.stdout is not None
        with suppress(OSError), self.process.stdout as pipe:
            while data := pipe.read(CHUNK):
                self._inner.sendall(data)
        with suppress(OSError):
            self._inner.shutdown(socket.SHUT_RDWR)
        self._inner.close()

    def end(self, timeout: float = 0.0) -> str:
        """End ssh, unless it ends within `timeout` seconds, and return what it wrote to standard error."""
        try:
            self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        with self._errors:
            self._errors.seek(0)
            return self._errors.read().decode(errors="replace").strip()


class Tunnel:
    """A tunnel connects to the engine of a login's machine, and keeps connections for the next request."""

    def __init__(self, login: Login) -> None:
        self._login = login
        self._programs = ["shoal", "docker"]
        self._idle: list[socket.socket] = []
        self._dials: list[_Dial] = []
        self._lock = threading.Lock()
        atexit.register(self.close)

    def connect(self, timeout: float | None) -> socket.socket:
        """Return a connection on which the engine has answered. Raises Unavailable with the cause."""
        with self._lock:
            while self._idle:
                if _is_open(kept := self._idle.pop()):
                    return kept
                kept.close()
            for over in [each for each in self._dials if each.process.poll() is not None]:
                self._dials.remove(over)
                over.end()
        return self._dial(timeout)

    def keep(self, connection: socket.socket) -> None:
        """Take back a connection whose last answer was read to its end."""
        with self._lock:
            self._idle.append(connection)

    def close(self) -> None:
        """End all connections and the login."""
        atexit.unregister(self.close)
        with self._lock:
            while self._idle:
                self._idle.pop().close()
            while self._dials:
                self._dials.pop().end()
        self._login.close()

    def _dial(self, timeout: float | None) -> socket.socket:
        there = self._login.destination
        host = ["--host", f"unix://{there.socket}"] if there.socket else []
        for program in self._programs:
            dial = _Dial(self._login, [program, *host, "system", "dial-stdio"])
            try:
                _ping(dial.socket, timeout)
            except (OSError, http.client.HTTPException) as error:
                dial.socket.close()
                stderr = dial.end(_END_SECONDS)
                if dial.process.returncode == _NO_SUCH_COMMAND:
                    continue
                if dial.process.returncode == FAILED:
                    raise self._login.failure(stderr) from error
                raise Unavailable(f"no engine answers at {there}: {_cause(error, stderr)}") from error
            with self._lock:
                self._programs = [program]
                self._dials.append(dial)
            return dial.socket
        raise Unavailable(
            f"{there} has neither `shoal system dial-stdio` nor the docker command: install Shoal there with "
            "`shoal node add`"
        )


def _ping(connection: socket.socket, timeout: float | None) -> None:
    """Wait until the engine answers, so that a failure to get there is never taken for a lost request."""
    connection.settimeout(
        None if sys.platform == "win32" else timeout
    )  # there the user may be typing a password
    connection.sendall(b"GET /_ping HTTP/1.1\r\nHost: localhost\r\n\r\n")
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        response.read()


def _cause(error: Exception, stderr: str) -> str:
    if type(error) is http.client.BadStatusLine:
        return f"the account's shell prints {str(error).strip()!r}; without a terminal it must be silent"
    if isinstance(error, TimeoutError):
        return "the login worked, but the engine did not answer in time"
    return stderr.splitlines()[-1].removeprefix("shoal: ") if stderr else "the connection was closed"


def _is_open(connection: socket.socket) -> bool:
    """Return whether an idle connection is still good: the engine has neither closed it nor sent anything."""
    connection.setblocking(False)
    try:
        connection.recv(1, socket.MSG_PEEK)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
