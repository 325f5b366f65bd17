"""Some mounts hold no data of this node: sockets, devices, FIFOs, file servers' shares, volumes in memory."""

import asyncio
import os
import stat
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from cluster.errors import NotFound
from cluster.objects import Task
from cluster.volumes.task_data import DataKind, data_of
from worker.runtime.mounts.mountinfo import mount_of
from worker.volumes.store import VolumeStore

T = TypeVar("T")

_FILE_SERVERS = ("nfs", "cifs", "smb", "ceph", "glusterfs")
"""The types of their file systems begin so, after any `fuse.`."""


async def foreign_mounts(task: Task, volumes: VolumeStore) -> tuple[str, ...]:
    """Return the sources that a task's spec shows as its data, but that are none.

    It waits as long as a path does not answer, in a thread that holds up neither other work nor the exit.
    """
    foreign, paths = [], {}
    for data in data_of(task):
        if data.kind is DataKind.FOLDER:
            paths[data.source] = data.source
        elif data.kind is DataKind.VOLUME:
            options = _options(volumes, data.source)
            if options.get("type", "").startswith((*_FILE_SERVERS, "tmpfs")):
                foreign.append(data.source)
            elif {"bind", "rbind"} & set(options.get("o", "").split(",")):
                paths[data.source] = options.get("device", "")
    if paths:
        foreign += await probed(lambda: [source for source, path in paths.items() if is_foreign(path)])
    return tuple(foreign)


def _options(volumes: VolumeStore, name: str) -> Mapping[str, str]:
    with suppress(NotFound):
        return volumes.get(name).mount_options
    return {}


async def probed(probe: Callable[[], T]) -> T:
    """Run a function on paths that may never answer, in a thread that nothing else has to wait for."""
    answer: Future[T] = Future()
    answer.set_running_or_notify_cancel()

    def run() -> None:
        try:
            answer.set_result(probe())
        except Exception as error:  # noqa: BLE001 - it is raised in the caller
            answer.set_exception(error)

    threading.Thread(target=run, name="probe of mounts", daemon=True).start()
    return await asyncio.wrap_future(answer)


def is_foreign(path: str, mountinfo: str | None = None) -> bool:
    """Return whether a path is no file or folder of this node. It may block."""
    try:
        mode = os.stat(path).st_mode
        kind = mount_of(Path(os.path.realpath(path)), mountinfo).kind
    except (OSError, ValueError):  # the task is rejected for it, or the folder is made
        return False
    is_plain = stat.S_ISDIR(mode) or stat.S_ISREG(mode)
    return not is_plain or kind.removeprefix("fuse.").startswith(_FILE_SERVERS)
