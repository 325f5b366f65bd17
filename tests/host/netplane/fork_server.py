"""Start the lab's planes by forking one process that has imported their code.

The imports take half a second of processor time for each host, which is more than most tests need otherwise.
Standard input is a socket, on which tests/support/forked_planes.py asks for planes.
"""

import asyncio
import ctypes
import json
import os
import socket
import sys
from contextlib import suppress

from tests.host.netplane import host_process


def enter_host(pid: int) -> None:
    """Join the network and mount namespaces of a process, as `nsenter --net --mount` does."""
    libc = ctypes.CDLL(None, use_errno=True)
    for kind in ("net", "mnt"):
        with open(f"/proc/{pid}/ns/{kind}", "rb") as namespace:
            if libc.setns(namespace.fileno(), 0):
                raise OSError(ctypes.get_errno(), f"can't enter {namespace.name}")


def run_plane(request: bytes, streams: list[int]) -> None:
    """Turn a forked child into host_process.py, with the given standard streams."""
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    host, sys.argv[1:] = json.loads(request)
    enter_host(host)
    asyncio.run(host_process.main())


def main() -> None:
    """Answer each request with the pidfd of a new plane, until the socket is closed."""
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            request, streams, _, _ = socket.recv_fds(requests, 1 << 16, 3)
            with suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass
            if not request:
                return
            if not (child := os.fork()):
                break
            pidfd = os.pidfd_open(child)
            socket.send_fds(requests, [b"started"], [pidfd])
            for descriptor in (pidfd, *streams):
                os.close(descriptor)
    run_plane(request, streams)


if __name__ == "__main__":
    main()
