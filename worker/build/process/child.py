"""The fork server imports the builder once, and forks a process for each pair of sockets that it is sent.

One socket carries the calls. The other is the lifeline: when shoald shuts it or dies, the kernel kills the
process, whatever that is doing (fcntl(2), "Managing signals"). The server ends with its own socket, and its
children go on without it.
"""

import asyncio
import fcntl
import gc
import importlib
import os
import resource
import select
import signal
import socket
import sys
import traceback
from contextlib import suppress
from pathlib import Path

from cluster.system import oom_scores
from worker.build.process.channel import Channel


async def confine(groups: list[Path], max_data: int) -> None:
    """Move this process into cgroups. `max_data` limits its memory where they don't; 0 does not."""
    for group in groups:
        (group / "cgroup.procs").write_text("0")
    if max_data:
        resource.setrlimit(resource.RLIMIT_DATA, (max_data, max_data))


def _serve_forks(control: socket.socket) -> None:
    signal.signal(signal.SIGCHLD, _reap)
    gc.freeze()  # so that a child's collections copy no pages
    while descriptors := socket.recv_fds(control, 1, 2)[1]:
        with suppress(OSError):  # the build fails, as its sockets close
            if not os.fork():
                try:
                    control.close()
                    _live(*descriptors)
                except Exception:  # noqa: BLE001 - it must not return into the server's loop
                    traceback.print_exc()
                finally:
                    os._exit(0)
        for each in descriptors:
            os.close(each)


def _reap(*_: object) -> None:
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def _live(calls: int, lifeline: int) -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.set_inheritable(calls, False)
    os.set_inheritable(lifeline, False)
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    shut = select.poll()
    shut.register(lifeline, select.POLLIN)
    if shut.poll(0):
        return
    Path("/proc/self/comm").write_text("shoal-build")
    oom_scores.set_score("self", oom_scores.BUILD)
    asyncio.new_event_loop().run_until_complete(_answer(socket.socket(fileno=calls)))


async def _answer(calls: socket.socket) -> None:
    await Channel(*await asyncio.open_connection(sock=calls), child=True).listen()


if __name__ == "__main__":
    for module in sys.argv[2:]:
        importlib.import_module(module)
    _serve_forks(socket.socket(fileno=int(sys.argv[1])))
