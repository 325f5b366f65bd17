"""The OCI runtime runs bundles on overlayfs with crun (or runc), and conmon as their monitor.

conmon outlives the daemon: it holds the container's output and writes its exit code to a file, so that a
restarted daemon misses nothing.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec

from cluster.cancellation import whole
from cluster.errors import Conflict, InvalidArgument, NotImplementedHere, Unavailable
from cluster.protocol.log_lines import LogEntry
from cluster.protocol.usage import OomKill
from cluster.seams import Clock
from cluster.values.quantities import amount
from worker.inotify import Inotify
from worker.logs.reader import LogQuery
from worker.model.container import (
    ContainerConfig,
    ContainerState,
    ContainerStatus,
    EventSink,
    Health,
    HealthStatus,
)
from worker.model.id_map import IdMap
from worker.runtime import checkpoint, launch, restore, rootfs
from worker.runtime.commands.execs import Execs
from worker.runtime.defaults import BUILTIN_RUNTIMES, ContainerDefaults
from worker.runtime.directory import Layout
from worker.runtime.exit_watch import UNKNOWN_EXIT_CODE, BeforeExit, ExitWatcher, read_exit_code, watch_exits
from worker.runtime.launch import ContainerStartFailed, Launched, Launcher
from worker.runtime.logs import RuntimeLogs
from worker.runtime.mounts import idmapped, mounting
from worker.runtime.mounts.filesystems import VolumeUnavailable
from worker.runtime.mounts.view import clear_views
from worker.runtime.process import open_process, send_signal
from worker.runtime.recorder import Recorder
from worker.runtime.resources.cgroups import Cgroups, detect, thaw
from worker.runtime.resources.controllers import LIMITS, Controllers
from worker.runtime.resources.memory_reserve import MemoryReserve
from worker.runtime.resources.memory_rules import Consumer
from worker.runtime.resources.own_cgroups import own_children
from worker.runtime.security import apparmor
from worker.runtime.spawn import Programs, RuntimeFailed, find, find_program, must_run, thread_pool
from worker.runtime.stopping import KILL, ends_within, parse_signal
from worker.runtime.table import Entry, Observer
from worker.runtime.user_namespaces import UserNamespace

log = logging.getLogger("shoal.runtime")

_MOUNTING = 8
"""How many file systems of volumes may be waited for at once."""

R = TypeVar("R")


class OCIRuntime(Execs):
    """This runtime keeps containers under `root` (survives a reboot) and `run` (does not).

    `cgroup_parent` is the cgroup path that all containers get theirs in. `workers` bounds how many containers
    are started at the same time: more threads than that only take CPU from each other. `open_files` is the
    soft limit of open files that containers get by default, when it is not this process's own. `init` is
    for those that want one, by default the first that is here. `defaults` is what containers get that don't
    say; it may be replaced. `controllers` says what containers can be limited in, once the runtime is
    started. `json_logs` returns, by a container's id, where the driver json-file also writes JSON.
    """

    def __init__(
        self,
        root: Path,
        run: Path,
        cgroup_parent: str,
        *,
        clock: Clock,
        init: str = "",
        conmon: str = "conmon",
        workers: int = 4,
        cgroups: Cgroups | None = None,
        open_files: int | None = None,
        defaults: ContainerDefaults | None = None,
        json_logs: Callable[[str], Path] | None = None,
    ) -> None:
        self.defaults = defaults or ContainerDefaults()
        layout = Layout(root.absolute(), run.absolute())
        self.controllers = Controllers(frozenset(LIMITS))
        programs = Programs(
            find(conmon) or find_program(conmon), self.defaults.program(""), layout.run / "oci"
        )
        detected = cgroups or detect()
        parent = "/" + cgroup_parent.strip("/")
        host = launch.inspect_host(detected, open_files, init)
        super().__init__(layout, Launcher(layout, programs, host, detected, parent), clock)
        self._pool = thread_pool(workers)
        self._recording = Recorder(layout, self._table, self._launcher, self._pool)
        self._mounting = ThreadPoolExecutor(_MOUNTING, "mount")
        self._removing = ThreadPoolExecutor(1, "remove")  # empty folders, for which nobody waits
        self._acted: EventSink = lambda *_: None
        self.before_exit: BeforeExit | None = None
        self._ends = ExitWatcher(
            self._table,
            self._launcher,
            clock,
            self._recording.set_state,
            self._clear,
            lambda config: self.before_exit(config) if self.before_exit else None,
        )
        self.memory_reserve = MemoryReserve(detected, parent, self._running, self._evicting)
        self._inotify: Inotify | None = None
        self._damaged: list[str] = []
        self._logs = RuntimeLogs(layout, self._table, clock, json_logs)

    # --- life of the daemon ----------------------------------------------------------------------------

    async def start(self) -> None:
        """Adopt the containers on disk."""
        self._layout.make()
        clear_views(self._layout)
        self.controllers = await self._threaded(self._prepare_cgroup)
        self._inotify = Inotify()
        watch_exits(self._inotify, self._layout.exits, self._ends.exit_written, self._ends.look)
        self._logs.start(self._inotify)
        ids: set[str] = set()
        for id, config, state in self._layout.load():
            if config is None and (damage := self._layout.damage(id)):
                log.error("%s", damage)
                self._damaged.append(id)
                continue
            if config is None:
                log.warning("removing what is left of a container", extra={"container": id})
                await self._threaded(self._launcher.remove, id)
                continue
            ids.add(id)
            await self._adopt(config, state)
        if ids and self._launcher.host.apparmor:
            await self._threaded(apparmor.refresh)
        for id in own_children(self._launcher.cgroups, self._launcher.cgroup_parent, self._layout) - ids:
            if self._launcher.cgroups.processes(self._launcher.cgroup(id)):
                log.warning("killing a container or build that has no record", extra={"container": id})
            self._launcher.cgroups.kill(self._launcher.cgroup(id))
            await self._threaded(self._launcher.clear, id)

    def damaged(self) -> dict[str, str]:
        """Return a message, by id, for each container whose files are kept although its record is damaged."""
        return {id: damage for id in self._damaged if (damage := self._layout.damage(id))}

    def _prepare_cgroup(self) -> Controllers:
        try:
            controllers = self._launcher.cgroups.prepare(self._launcher.cgroup_parent)
        except OSError as error:
            controllers = Controllers(
                frozenset(), dict.fromkeys(LIMITS, f"control groups can't be made: {error}")
            )
        for name, reason in controllers.refused.items():
            log.warning("containers can't have %s limits: %s", name, reason)
        return controllers

    async def _adopt(self, config: ContainerConfig, state: ContainerState | None) -> None:
        if state is None:
            state = ContainerState(status=ContainerStatus.EXITED, exit_code=UNKNOWN_EXIT_CODE)
        self._logs.add(config)
        entry = self._table.add(config, state)
        pidfd = None
        if state.running and state.process is not None:
            pidfd = open_process(state.process)
        if pidfd is not None:
            log.info("adopted a running container", extra={"container": config.id})
            self._ends.hold(config.id, pidfd)
            self._launcher.rank(config, state.pid)
            self._ends.oom_kills.watch(config.id, adopted=True)
            await self._end_own_freeze(entry)
            await self._recording.finish_update(config)
        elif state.running:
            code = read_exit_code(self._layout.of(config.id).exit_file)
            lost = code is None
            self._ends.ended(entry, code, "ended while no daemon was watching" if lost else "", lost=lost)
        elif self._layout.of(config.id).bundle.exists():
            self._ends.begin_clearing(config.id)
        if state.running:  # or did, when the daemon last looked
            self._logs.send(config)
        elif state.status is not ContainerStatus.CREATED:
            self._logs.copy(config)

    async def close(self) -> None:
        """Shut the runtime down; the containers keep running."""
        for entry in self._table:
            if entry.state.status is ContainerStatus.PAUSED:
                await self._end_own_freeze(entry)
        await self._logs.close()
        if self._inotify is not None:
            self._inotify.close()
            self._inotify = None
        await self._ends.close()
        await self._executor.close()
        self._ahead.close()
        self._pool.shutdown()
        self._mounting.shutdown(wait=False)
        self._removing.shutdown()
        if not any(entry.state.running for entry in self._table):
            self._launcher.cgroups.remove_if_empty(self._launcher.cgroup_parent)
            self._layout.release()

    # --- operations ------------------------------------------------------------------------------------

    async def create(self, config: ContainerConfig) -> None:
        """Record a container."""
        if self._table.known(config.id):
            raise Conflict(f"container {config.id[:12]} exists already")
        if not config.args:
            raise InvalidArgument("no command specified")
        launch.check_mounts(config)
        if config.stop_signal:
            parse_signal(config.stop_signal)
        config = self.defaults.applied(config)
        self._logs.check(config)
        if config.record:  # most are started at once; tasks come in crowds, which keep the kernel ready
            self.expect_process()
        await self._recording.create(config)
        self._logs.add(config)

    async def reconfigure(self, config: ContainerConfig) -> None:
        """Replace a container's config."""
        await self._recording.reconfigure(config)

    async def note(self, config: ContainerConfig) -> None:
        """Replace a container's config to record a fact; a full disk does not prevent that."""
        await self._recording.note(config)

    async def update_resources(self, config: ContainerConfig) -> None:
        """Replace a container's config, and apply its limits at once if it runs."""
        await self._recording.update_resources(config)

    async def start_container(
        self,
        id: str,
        *,
        restarts: int = 0,
        created: Callable[[], None] | None = None,
        checkpointed: Path | None = None,
    ) -> None:
        """Start a container. `created` is called in a thread when it exists and does not run yet; for a
        restore from a checkpoint, as soon as it runs."""
        entry = self._table.find(id)
        async with entry.lock:
            self._must_exist(entry)
            if entry.state.running:
                return
            await self._ends.cleared(id)
            try:
                await self._logs.check_server(entry.config)
                await self._mount_volumes(entry.config)
                await whole(self._launch(entry, restarts, created or (lambda: None), checkpointed))
            except (ContainerStartFailed, InvalidArgument, Unavailable) as error:
                self.start_failed(id, error, restarts=restarts)
                raise

    async def _launch(
        self, entry: Entry, restarts: int, created: Callable[[], None], checkpointed: Path | None
    ) -> None:
        program = partial(self.defaults.program, entry.config.runtime)
        if checkpointed is not None:
            checkpoint.check(entry.config)
            await self._threaded(program)
            restore.program(self.defaults)  # it refuses before anything is unpacked
            program = partial(restore.program, self.defaults)
            if not entry.state.started_at:
                await asyncio.to_thread(checkpoint.unpack_files, checkpointed, self.upper(entry.config.id))
        config = entry.config
        launched: Launched = await self._threaded(
            lambda: self._launcher.launch(config, program(), created, checkpointed)
        )
        self._ends.hold(entry.config.id, launched.pidfd)
        self._ends.oom_kills.watch(config.id)
        self._recording.set_state(
            entry,
            ContainerState(
                status=ContainerStatus.RUNNING,
                pid=launched.process.pid,
                process=launched.process,
                started_at=self._clock.now(),
                health=Health(
                    status=HealthStatus.STARTING if entry.config.healthcheck else HealthStatus.NONE
                ),
                restarts=restarts,
            ),
        )
        self._logs.send(entry.config)
        # It may have ended before it was known to run; its word then came too early.
        self._ends.exit_written(entry.config.id)

    async def settled(self, id: str) -> None:
        """Wait until a start that is under way shows in the container's state."""
        async with self._table.find(id).lock:
            pass

    def start_failed(self, id: str, error: Exception, *, restarts: int = 0) -> None:
        """Record why a container could not start."""
        entry = self._table.find(id)
        self._recording.set_state(entry, launch.after_failed_start(entry.state, error, restarts))

    async def _mount_volumes(self, config: ContainerConfig) -> None:
        """Mount the file systems behind its volumes, in threads of their own: a file server that does not
        answer must not keep other containers from starting. Raises ContainerStartFailed.
        """
        if not any(point.options_of_volume for point in config.mounts):
            return
        loop = asyncio.get_running_loop()
        try:
            await loop.run_in_executor(self._mounting, mounting.mount_volumes, config)
        except VolumeUnavailable as error:
            raise ContainerStartFailed(str(error)) from error

    async def signal(self, id: str, number: int) -> None:
        """Send a signal to a running container."""
        entry = self._table.find(id)
        pidfd = self._ends.pidfd(id)
        if not entry.state.running or pidfd is None:
            raise Conflict(f"container {id[:12]} is not running")
        self._acted("kill", entry.config, {"signal": str(number)})
        send_signal(pidfd, number)
        if number == KILL and entry.state.status is ContainerStatus.PAUSED:
            await self.resume(id)  # a frozen process can't even die

    async def stop(self, id: str, grace_ns: int | None = None, signal: str = "") -> None:
        """Stop a container: send its stop signal, and SIGKILL after the grace period."""
        entry = self._table.find(id)
        config = entry.config
        if not entry.state.running:
            return
        number = parse_signal(signal or config.stop_signal or "SIGTERM")
        grace = config.stop_grace_ns if grace_ns is None else grace_ns
        if entry.state.status is ContainerStatus.PAUSED:
            await self.resume(id)
        in_time = False
        if number != KILL and grace != 0:
            self._send(entry, number)
            in_time = await ends_within(self._table, entry, grace, self._clock)
        if not in_time:
            self._send(entry, KILL)
            await self._table.ended(entry)
        self._acted("stop", config, {})

    def _send(self, entry: Entry, number: int) -> None:
        pidfd = self._ends.pidfd(entry.config.id)
        if pidfd is not None:
            self._acted("kill", entry.config, {"signal": str(number)})
            send_signal(pidfd, number)

    async def pause(self, id: str) -> None:
        """Freeze a running container."""
        await self._freeze(id, "pause", ContainerStatus.RUNNING, ContainerStatus.PAUSED)

    async def resume(self, id: str) -> None:
        """Thaw a frozen container."""
        await self._freeze(id, "resume", ContainerStatus.PAUSED, ContainerStatus.RUNNING)

    @asynccontextmanager
    async def frozen(self, id: str) -> AsyncIterator[None]:
        """Pause a container for the daemon's own work: until the block ends, the runtime closes, or the next
        one starts. A container that is paused already, or does not run, is left as it is."""
        entry = self._table.find(id)
        mine = False

        async def begin() -> None:
            nonlocal mine
            async with entry.lock:
                if entry.state.status is ContainerStatus.RUNNING:
                    self._layout.of(id).own_freeze.touch()
                    mine = True
                    with suppress(RuntimeFailed):  # one that has just ended is still anyway
                        await self._switch(entry, "pause", ContainerStatus.RUNNING, ContainerStatus.PAUSED)

        try:
            await whole(begin())
            yield
        finally:
            if mine:
                await whole(self._end_own_freeze(entry))

    async def _end_own_freeze(self, entry: Entry) -> None:
        """Go by the mark, not the state: a daemon may have been killed before it recorded that."""
        id = entry.config.id
        mark = self._layout.of(id).own_freeze
        async with entry.lock:
            if not (entry.state.running and mark.exists()):
                return
            try:
                await self._threaded(must_run, self._launcher.programs_of(id).command("resume", id))
            except RuntimeFailed:  # as runc does for one that is not frozen
                thaw(self._launcher.cgroups.freezer(self._launcher.cgroup(id)))
            self._record_switch(entry, ContainerStatus.PAUSED, ContainerStatus.RUNNING)
            mark.unlink(missing_ok=True)

    async def _freeze(self, id: str, verb: str, before: ContainerStatus, after: ContainerStatus) -> None:
        entry = self._table.find(id)
        async with entry.lock:
            if entry.state.status is not before:
                raise Conflict(f"container {id[:12]} is not {before}")
            await self._switch(entry, verb, before, after)
            self._layout.of(id).own_freeze.unlink(missing_ok=True)  # the caller has taken over

    async def _switch(self, entry: Entry, verb: str, before: ContainerStatus, after: ContainerStatus) -> None:
        id = entry.config.id
        await self._threaded(must_run, self._launcher.programs_of(id).command(verb, id))
        self._record_switch(entry, before, after)

    def _record_switch(self, entry: Entry, before: ContainerStatus, after: ContainerStatus) -> None:
        if entry.state.status is before:
            self._recording.set_state(entry, msgspec.structs.replace(entry.state, status=after))

    async def checkpoint(
        self,
        id: str,
        folder: Path,
        addresses: Mapping[str, str],
        *,
        leave_running: bool,
        with_files: bool,
        connections: bool = False,
        within: bool = False,
    ) -> None:
        """Checkpoint a running container into a new folder, from which `start_container` restores it. It
        stops unless `leave_running`. `within`: CRIU works in the container's network namespace, if it has
        one; older versions can't restore that. `connections` needs `within`: open TCP connections are saved
        too, and the caller keeps the container silent until it or its successor has them. Raises ShoalError
        on failure; the processes then continue."""
        criu = find_program("criu")
        restore.program(self.defaults)
        entry = self._table.find(id)
        checkpoint.check(entry.config)
        async with entry.lock:
            if not entry.state.running:
                raise Conflict(f"container {id} is not running")
            program = Path(self._launcher.programs_of(id).runtime.path).name
            if program not in BUILTIN_RUNTIMES:
                raise NotImplementedHere(f"containers that {program} runs can't be checkpointed")
            cgroup = self._launcher.cgroup(id)
            paused = entry.state.status is ContainerStatus.PAUSED
            write = partial(
                checkpoint.write,
                criu,
                entry.state.pid,
                self._layout.of(id),
                folder,
                checkpoint.CheckpointMetadata(
                    entry.config.image_id,
                    cgroup,
                    dict(addresses),
                    connections,
                    within and entry.config.netns is not None,
                ),
                leave_running=leave_running,
                with_files=with_files,
                frozen=self._launcher.cgroups.freezer(cgroup) if paused else None,
            )
            await whole(asyncio.to_thread(write))

    async def wait(self, id: str) -> ContainerState:
        """Wait until the container is not running, and return its state."""
        return await self._table.ended(self._table.find(id))

    async def cleared(self, id: str) -> None:
        """Wait until no start or exit of a container is under way: it then runs, or is not mounted."""
        if self.known(id):
            await self.settled(id)
        await self._ends.cleared(id)

    async def remove(self, id: str, force: bool = False) -> None:
        """Remove a container; a running one only with `force`."""
        entry = self._table.find(id)
        if entry.state.running:
            if not force:
                raise Conflict(f"cannot remove container {id[:12]}: container is running: stop it first")
            await self.stop(id, 0)
        async with entry.lock:
            if entry.removed:
                return
            if entry.state.running:
                raise Conflict(f"cannot remove container {id[:12]}: it was started again")
            await self._logs.finish(id)
            await self._ends.cleared(id)
            self._removing.submit(_remove_folders, await self._threaded(self._launcher.empty, id))
            self._logs.forget(id)
            self._table.drop(entry)

    def observe(self, observer: Observer, acted: EventSink) -> None:
        """Send each state change to `observer` at once, and actions ("kill", "stop") to `acted`."""
        self._table.observer = observer
        self._acted = acted

    async def user_namespace(self, ids: IdMap | None) -> UserNamespace | None:
        """Return the user namespace for an id map, or None without one."""
        return await self._threaded(self._layout.user_namespace, ids) if ids is not None else None

    async def check_ids(self, ids: IdMap | None) -> None:
        """Verify that this host can run containers with this id map. Raises Unavailable."""
        if ids is not None:
            await self._threaded(self._check_ids, ids)

    def _check_ids(self, ids: IdMap) -> None:
        for above in self._layout.run.parents:
            if not above.stat().st_mode & 0o001:
                raise Unavailable(
                    f"containers can't have a user namespace: their root is another user here, who can't "
                    f"pass {above}: run `chmod o+x {above}`, or choose another exec-root"
                )
        if (namespace := self._layout.user_namespace(ids)) is not None:
            idmapped.check(self._layout.root.parent, namespace)

    def oom_kills(self) -> tuple[OomKill, ...]:
        """Return the recent OOM kills. It reads files for each running container, so call it in a thread."""
        for config, _ in self.list():
            self._ends.oom_kills.look(config)
        return self._ends.oom_kills.recent()

    def _running(self) -> dict[str, ContainerConfig]:
        return {entry.config.id: entry.config for entry in self._table if entry.state.running}

    def _evicting(self, victim: Consumer) -> None:
        config = self._running().get(victim.name)
        log.warning(
            "the node is out of memory: killing a container or build that uses %s",
            amount(victim.used),
            extra={"container": config.name or config.id if config else victim.name},
        )
        if config is not None:
            self._ends.oom_kills.evicting(config, victim.used)

    def set_health(self, id: str, health: Health) -> None:
        """Record what the health checks found."""
        entry = self._table.find(id)
        self._recording.set_state(entry, msgspec.structs.replace(entry.state, health=health))

    def log_path(self, id: str) -> Path:
        """Return the container's newest log file: the one in JSON, if it has such."""
        return self._logs.path(self._table.find(id).config)

    def own_log(self, id: str) -> Path:
        """Return the newest file of the log that conmon writes."""
        return self._layout.of(id).log

    def logs(self, id: str, query: LogQuery) -> AsyncGenerator[LogEntry, None]:
        """Return a container's log entries. Raises NotImplementedHere if its log driver keeps none."""
        return self._logs.read(id, query)

    def log_batches(self, id: str, query: LogQuery) -> AsyncGenerator[list[LogEntry], None]:
        """Return what `logs` does, many entries at a time."""
        return self._logs.batches(id, query)

    # --- small helpers ---------------------------------------------------------------------------------

    async def _clear(self, id: str) -> None:
        plain = not self._table.find(id).config.edits.hooks
        await self.memory_reserve.container_ended(self._clock, id)
        await self._threaded(partial(self._launcher.clear, id, plain=plain))

    @staticmethod
    def _must_exist(entry: Entry) -> None:
        if entry.removed:
            raise Conflict(f"container {entry.config.id[:12]} was removed")

    async def _threaded(self, function: Callable[..., R], *arguments: object) -> R:
        return await asyncio.get_running_loop().run_in_executor(self._pool, function, *arguments)


def _remove_folders(emptied: Path) -> None:
    try:
        rootfs.remove_tree(emptied)
    except OSError as error:
        log.error("folders stay until the next start", extra={"path": str(emptied), "error": str(error)})
