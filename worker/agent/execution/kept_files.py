"""Moves a slot's files from one container to the next. `cluster.extensions.keep_files` has the terms.

The containers with one files id and one image form a *line*. The *holder* is the member that has the files.
The files move by an exchange of folders, which copies nothing and needs no free space.

Invariant: the files always belong to some container, so they are deleted with the line's last container at
the latest. The holder is known by an attribute of the writable layer, which moves in the same system call.
"""

import logging
import os
import shutil
import stat
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from cluster.errors import NotFound
from cluster.extensions.keep_files import files_id, is_keeping
from cluster.files import closing_fd
from cluster.objects import Task, TaskStatus
from cluster.states import TaskState
from cluster.values.container_ids import container_id
from worker import syscalls
from worker.agent.executor import TaskFailed
from worker.model.container import ContainerConfig
from worker.model.task_ids import task_id_of
from worker.runtime.oci import OCIRuntime
from worker.volumes.store import VolumeStore

log = logging.getLogger("shoal.agent")

HOLDS = "trusted.shoal.kept-files"
"""The holder's writable layer has this extended attribute."""


def kept_id(task: Task) -> str:
    """Return `ContainerConfig.kept_files` for a task's container."""
    return files_id(task) if is_keeping(task) else ""


class KeptFiles:
    """This class hands the files of a node's ended containers to their successors."""

    def __init__(self, runtime: OCIRuntime, volumes: VolumeStore) -> None:
        self._runtime, self._volumes = runtime, volumes
        self._leaving: set[str] = set()

    def host_name(self, task: Task, image_id: str) -> str:
        """Return the host name under which a task's files were written, or "" if the task starts fresh."""
        holder = self._holder(self._line(kept_id(task), image_id))
        return holder.hostname if holder else ""

    async def wait_for_holder(self, task: Task) -> None:
        """Wait until the predecessor has exited. The managers do not wait for a task on a node that was down,
        nor for a worker that finishes its last job."""
        if (own := self._config(task)) and (holder := self._holder(self._line_of(own))) and holder != own:
            await self._runtime.wait(holder.id)

    async def take(self, task: Task) -> None:
        """Make a task's container the holder, right before it starts. Raises TaskFailed."""
        if (own := self._config(task)) is None:
            return
        await self._unmounted(self._line_of(own))
        holder = self._holder(self._line_of(own)) or own
        if self._runs(holder):
            raise TaskFailed(f"its files are still in use by container {holder.id[:12]}")
        try:
            self._exchange(holder, own)
            if holder.id != own.id:
                _forget_name_servers(self._runtime.upper(own.id))
        except OSError as error:
            raise TaskFailed(f"can't take over the files of the previous task: {error}") from error

    @asynccontextmanager
    async def removing(self, identifier: str) -> AsyncIterator[None]:
        """Surround a container's removal. A holder leaves the files to another member of its line.

        So the files survive a pruned task history, and a task that is prepared again after a power cut.
        """
        self._leaving.add(identifier)
        try:
            await self._hand_on(identifier)
            yield
        finally:
            self._leaving.discard(identifier)

    def needed(self, tasks: Sequence[tuple[Task, TaskStatus]]) -> set[str]:
        """Return the ids of the containers whose files the node's tasks or their successors may get."""
        wanted = {kept_id(task) for task, status in tasks if not status.state.terminal}
        last_ended = {
            (task.service_id, task.slot): task
            for task, status in sorted(tasks, key=lambda each: each[0].created_version)
            if status.state.terminal and status.container is not None
        }
        running = {
            (task.service_id, task.slot) for task, status in tasks if status.state is TaskState.RUNNING
        }
        wanted.update(kept_id(task) for slot, task in last_ended.items() if slot not in running)
        wanted.discard("")
        members = [config for config, _ in self._runtime.list() if _files_id(config) in wanted]
        return {config.id for config in members if config == self._holder(self._line_of(config))}

    async def _hand_on(self, identifier: str) -> None:
        if not self._runtime.known(identifier) or not (own := self._runtime.get(identifier)[0]).kept_files:
            return
        await self._unmounted(self._line_of(own))
        line = self._line_of(own)
        heirs = [each for each in line if each.id not in self._leaving]
        if heirs and self._holder(line) == own and not any(map(self._runs, line)):
            try:
                self._exchange(own, heirs[-1])
            except OSError as error:  # the removal must go on, or the task would never end
                log.error(
                    "can't hand on a container's files", extra={"container": own.id, "error": str(error)}
                )

    def _config(self, task: Task) -> ContainerConfig | None:
        """Return the config of a task's container, if that exists and keeps its files."""
        identifier = container_id(task.id)
        return (
            self._runtime.get(identifier)[0] if is_keeping(task) and self._runtime.known(identifier) else None
        )

    def _line(self, files: str, image_id: str) -> list[ContainerConfig]:
        configs = (config for config, _ in self._runtime.list()) if files else ()
        return [each for each in configs if _files_id(each) == files and each.image_id == image_id]

    def _line_of(self, member: ContainerConfig) -> list[ContainerConfig]:
        return self._line(_files_id(member), member.image_id)

    def _holder(self, line: list[ContainerConfig]) -> ContainerConfig | None:
        """A task that started before its service had the option holds its own files without the attribute."""
        marked = (each for each in line if _is_marked(self._runtime.upper(each.id)))
        first = (each for each in line if task_id_of(each) == _files_id(each))
        return next(marked, None) or next(first, None)

    def _runs(self, config: ContainerConfig) -> bool:
        return self._runtime.get(config.id)[1].running

    async def _unmounted(self, line: list[ContainerConfig]) -> None:
        for each in line:
            await self._runtime.cleared(each.id)

    def _exchange(self, holder: ContainerConfig, heir: ContainerConfig) -> None:
        """Nothing is awaited here, so no start or removal sees the files in two places."""
        upper, heirs_upper = self._runtime.upper(holder.id), self._runtime.upper(heir.id)
        os.setxattr(upper, HOLDS, b"")
        if holder.id == heir.id:
            return
        theirs = dict(self._anonymous_volumes(heir))
        folders = [(path, theirs[at]) for at, path in self._anonymous_volumes(holder) if at in theirs]
        # overlayfs may keep an index of the layer's hard links in `work`.
        folders += [(upper, heirs_upper), (upper.with_name("work"), heirs_upper.with_name("work"))]
        for one, other in folders:
            syscalls.exchange(str(one), str(other))
        with suppress(FileNotFoundError):
            self._runtime.private_files(holder.id).rename(self._runtime.private_files(heir.id))

    def _anonymous_volumes(self, config: ContainerConfig) -> Iterator[tuple[str, Path]]:
        """Yield the targets and folders of a container's own volumes. The data guard leaves it none."""
        for point in config.mounts:
            with suppress(NotFound):
                volume = self._volumes.get(point.volume_name)
                if volume.owner == config.id and volume.driver == "local" and not volume.options:
                    yield point.target, volume.path


def _forget_name_servers(upper: Path) -> None:
    """Delete what resolvconf(8) remembers of a resolv.conf that each new container gets anew.

    Otherwise resolvconf takes a VPN's name server for already set, and queries go around the tunnel. The
    container controls its layer, so no link is followed.
    """
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
    with (
        suppress(FileNotFoundError, NotADirectoryError),
        closing_fd(os.open(upper / "run", flags)) as run,
        closing_fd(os.open("resolvconf", flags, dir_fd=run)) as state,
    ):
        for name in os.listdir(state):
            if stat.S_ISDIR(os.lstat(name, dir_fd=state).st_mode):
                shutil.rmtree(name, dir_fd=state)
            else:
                os.unlink(name, dir_fd=state)


def _files_id(config: ContainerConfig) -> str:
    return config.kept_files or task_id_of(config)


def _is_marked(upper: Path) -> bool:
    try:
        return HOLDS in os.listxattr(upper)
    except FileNotFoundError:  # the container is being removed
        return False
