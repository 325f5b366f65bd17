"""Runs a second server of a database service, on which `shoal backup load` rehearses a load."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from cluster.errors import ShoalError, Unavailable
from cluster.protocol.frames import Kind
from cluster.values.task_output import quoted
from shoal.client.engine.requests import Engine
from shoal.client.engine.tunnel import Channel, Tunnel
from shoal.commands.tasks.run import create_one_off, wait_for_node

_POLL_SECONDS = 0.05
_LOG_BYTES = 2000
_EXIT_ARRIVES_WITHIN_SECONDS = 0.5


@contextmanager
def empty_server(engine: Engine, service: str) -> Iterator[str]:
    """Yield the id of a running one-off that has the service's settings, but none of its data.

    Raises ShoalError. If the server has ended, its output replaces an error of the block.
    """
    task_id = create_one_off(engine, service, {"Rehearsal": True})["ID"]
    log = bytearray()
    try:
        wait_for_node(engine, task_id)
        with Tunnel.open(engine, {"Purpose": "attach", "Target": task_id}) as tunnel:
            reader = threading.Thread(target=_read_log, args=(tunnel.main, log), daemon=True)
            reader.start()
            try:
                while engine.get(f"/tasks/{task_id}")["Status"]["State"] != "running":
                    if not reader.is_alive():
                        raise Unavailable("the server has not started")
                    time.sleep(_POLL_SECONDS)
                yield task_id
            except ShoalError as error:
                reader.join(_EXIT_ARRIVES_WITHIN_SECONDS)
                if reader.is_alive():
                    raise
                raise Unavailable(f"the empty server has ended: {quoted('it', bytes(log))}") from error
    finally:
        with suppress(ShoalError):  # the cluster removes it by itself
            engine.request("DELETE", f"/shoal/runs/{task_id}")


def _read_log(channel: Channel, log: bytearray) -> None:
    """Keep the end of the server's output in `log`, until the server ends or the tunnel is closed."""
    with suppress(ShoalError):
        while (frame := channel.receive()).kind != Kind.EXIT:
            if frame.kind in (Kind.DATA, Kind.STDERR):
                log[:] = (log + frame.payload)[-_LOG_BYTES:]
