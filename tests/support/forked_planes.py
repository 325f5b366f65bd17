"""The client of tests/host/netplane/fork_server.py, which starts the network lab's planes cheaply."""

import json
import os
import selectors
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress


class ForkedPlane:
    """A child of the fork server, with the part of Popen's interface that the lab uses."""

    stderr = None

    def __init__(self, pidfd: int, stdin: int, stdout: int) -> None:
        self._pidfd: int | None = pidfd
        self.stdin, self.stdout = os.fdopen(stdin, "wb"), os.fdopen(stdout, "rb")

    def kill(self) -> None:
        """Send SIGKILL, unless the process has ended."""
        if self._pidfd is not None:
            with suppress(ProcessLookupError):
                signal.pidfd_send_signal(self._pidfd, signal.SIGKILL)

    def wait(self) -> None:
        """Wait until the process has ended."""
        if self._pidfd is not None:
            with selectors.DefaultSelector() as selector:
                selector.register(self._pidfd, selectors.EVENT_READ)
                selector.select()
            os.close(self._pidfd)
            self._pidfd = None


class ForkServer:
    """A running fork server. Several threads may use it."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._lock = threading.Lock()
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        command = [sys.executable, "-P", "-W", "error", "-m", "tests.host.netplane.fork_server"]
        with theirs:
            self._process = subprocess.Popen(command, stdin=theirs, stdout=subprocess.PIPE, env=environment)

    def start_plane(self, host: int, arguments: Sequence[str]) -> ForkedPlane:
        """Run host_process.py with these arguments, in the namespaces of the process `host`."""
        (their_input, stdin), (stdout, their_output) = os.pipe(), os.pipe()
        request = json.dumps([host, arguments]).encode()
        with self._lock:
            socket.send_fds(self._socket, [request], [their_input, their_output, 2])
            _, pidfds, _, _ = socket.recv_fds(self._socket, 16, 1)
        os.close(their_input)
        os.close(their_output)
        assert pidfds, "the fork server has died"
        return ForkedPlane(pidfds[0], stdin, stdout)

    def close(self) -> None:
        """End the server. Its planes are ended by their labs."""
        self._socket.close()
        self._process.communicate()
