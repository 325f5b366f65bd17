"""shoald starts the manager process on manager nodes, as `python -m manager`."""

import asyncio
import logging
import signal
import sys

from cluster.errors import ShoalError
from cluster.seams import SystemClock, system_random
from cluster.system import malloc
from cluster.telemetry import logs
from cluster.telemetry.stalls import report_stalls
from manager import gc_tuning
from manager.confinement import confine
from manager.exits import EXIT_REFUSED, write_exit_reason
from manager.locking import DaemonPipe
from manager.manager import Manager
from manager.serving.guard import frugal_tls, log_accept_errors_once
from manager.settings import Settings, parse_settings

log = logging.getLogger("shoal.manager")

SWITCH_SECONDS = 0.0005
"""Seconds after which a thread that computes lets others run. Python's 5 ms would be waited for several times
in each write, whenever Raft's thread has something to do while the other one is busy."""


async def run(settings: Settings) -> None:
    """Run one manager until SIGTERM or SIGINT. SIGHUP: use the renewed certificate."""
    pipe = None if settings.lock_fd is None else await DaemonPipe.open(settings.lock_fd)
    manager = Manager(settings, SystemClock(), system_random(), pipe)
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    sys.setswitchinterval(SWITCH_SECONDS)
    log_accept_errors_once(loop)
    frugal_tls()
    reloads: set[asyncio.Task[None]] = set()

    def reload() -> None:
        task = loop.create_task(manager.reload_identity())
        reloads.add(task)
        task.add_done_callback(_report_reload)
        task.add_done_callback(reloads.discard)

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    loop.add_signal_handler(signal.SIGHUP, reload)
    gc_tuning.keep_collections_short()
    malloc.trim()  # return what the imports have freed
    try:
        await manager.run(stop)
    finally:
        if pipe is not None:
            pipe.close()


def _report_reload(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        log.error("the renewed certificate can't be used", extra={"reason": str(error)})


def main(arguments: list[str] | None = None) -> int:
    """Run; returns the exit status."""
    settings = parse_settings(sys.argv[1:] if arguments is None else arguments)
    logs.configure(settings.log_level, settings.log_format)
    log.info("the manager starts", extra=logs.versions())
    report_stalls("manager")
    try:
        settings = confine(settings)
        asyncio.run(run(settings))
    except (ShoalError, OSError, TimeoutError) as error:
        reason = str(error) or type(error).__name__
        log.critical("the manager can't run: %s", reason)
        write_exit_reason(settings.socket, reason)
        return EXIT_REFUSED
    return 0
