"""Starts, stops and restarts standalone containers, and handles their exits."""

import asyncio
import functools
import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterator, Mapping
from contextlib import (
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
from cluster.seams import Clock, Random
from worker.containers import links
from worker.containers.attach import Attachments
from worker.containers.attachable import Attachable, NoCluster
from worker.containers.devices import device_requests
from worker.containers.execs import Execs
from worker.containers.lookup import ConfigAndState, find
from worker.containers.lost_output import LostOutput
from worker.containers.networks import Networks
from worker.containers.record import Record, record_of, with_record
from worker.containers.restart import Restarts, restarts, restarts_with_daemon
from worker.engine import Engine
from worker.model.container import ContainerConfig, ContainerState, ContainerStatus
from worker.model.edits import Edits
from worker.runtime.checkpoint import metadata_of
from worker.runtime.launch import ContainerStartFailed
from worker.runtime.mounts.view import JustExited
from worker.runtime.rootfs import Root
from worker.runtime.runtime import Change
from worker.runtime.spawn import in_dockers_words
from worker.runtime.stopping import parse_signal

log = logging.getLogger("shoal.containers")

_KILL = 9
_DETACH_SECONDS = 2.0
"""An exit is reported after this long even if the managers have not yet released its addresses."""
_EXIT_SECONDS = 10.0
"""A copy waits so long for the runtime to notice that a container's process is gone."""

Files = Callable[[], AbstractContextManager[Root]]
"""This opens a container's files. It may block."""


class Lifecycle:
    """This is the base of Containers. Stopping also works on a task's container; its service replaces it."""

    def __init__(
        self, engine: Engine, clock: Clock, rng: Random, attachable: Attachable | None = None
    ) -> None:
        self._engine, self._clock, self._rng = engine, clock, rng
        self._runtime = engine.runtime
        self._attachable = attachable or NoCluster()
        self._networks = Networks(engine, self._attachable, self.find)
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._restarts = Restarts(clock)
        self._names: set[str] = set()  # of containers that are being made
        self._held: set[str] = set()  # those that are being started or restarted by a user
        self._seen: dict[str, int] = {}  # when a container ended that was seen to
        self._detaching: set[asyncio.Task[None]] = set()
        self._halting = False
        self.attachments = Attachments(engine.runtime)
        self.lost_output = LostOutput(engine.runtime, engine.data_root)
        self.execs = Execs(engine.runtime, clock, rng)

    # --- looking up ------------------------------------------------------------------------------------

    def find(self, name: str) -> ConfigAndState:
        """Return a container by id, name, a link's name (OWNER/ALIAS), or a unique prefix of its id."""
        if "/" in (plain := name.removeprefix("/")):
            linked = links.names(self._runtime.list())
            name = next((target for target, names in linked.items() if f"/{plain}" in names), name)
        return find(self._runtime, name)

    @asynccontextmanager
    async def files(self, id: str, *, mounts: bool = True) -> AsyncIterator[Files]:
        """Give access to a container's files, even if it exits meanwhile. A stopped one is not started."""
        async with AsyncExitStack() as held:
            root = self._running_root(id, mounts, held)
            if root is None:
                await held.enter_async_context(self._locks[id])
                root = self._running_root(id, mounts, held)
            if root is not None:
                yield lambda: nullcontext(root)
                return
            with suppress(TimeoutError):
                await asyncio.wait_for(self._runtime.wait(id), _EXIT_SECONDS)
            yield functools.partial(self._runtime.opened_root, id, mounts=mounts)

    def _running_root(self, id: str, mounts: bool, held: AsyncExitStack) -> Root | None:
        if self._runtime.get(id)[1].running:
            with suppress(JustExited):
                return held.enter_context(self._runtime.opened_root(id, mounts=mounts))
        return None

    def restarting(self, id: str) -> bool:
        """Return whether a container has exited and awaits its restart."""
        if self._restarts.waiting(id):
            return True
        config, state = self._runtime.get(id)
        record = record_of(config)
        if record is None or state.status is not ContainerStatus.EXITED or id in self._held or self._halting:
            return False
        return state.finished_at != self._seen.get(id) and restarts(
            record.host.restart_policy, state, stopped_by_user=record.stopped_by_user
        )

    def active(self, id: str) -> bool:
        """Return whether a container runs or is about to: a prune leaves it and its networks alone."""
        if not self._runtime.known(id):
            return False
        return self._runtime.get(id)[1].running or id in self._held or self.restarting(id)

    def must_run(self, config: ContainerConfig, state: ContainerState) -> None:
        """Raise Conflict, with the reason, unless the container is running."""
        if state.running:
            return
        if self.restarting(config.id):
            raise Conflict(f"Container {config.id} is restarting, wait until the container is running")
        raise Conflict(f"container {config.id} is not running")

    # --- starting and ending ---------------------------------------------------------------------------

    async def start(self, name: str, checkpoint: Path | None = None) -> bool:
        """Start a container, or restore it from a checkpoint; return False if it is running already."""
        config, state = self.find(name)
        standalone(config)
        if state.status is ContainerStatus.PAUSED:
            raise Conflict("cannot start a paused container, try unpause instead")
        if state.running:
            return False
        with self._holding(config.id):
            await self._start(config.id, checkpoint=checkpoint)
        return True

    async def _start(self, id: str, number: int = 0, checkpoint: Path | None = None) -> None:
        async with self._locks[id]:
            config, state = self._runtime.get(id)
            if state.running:
                return
            record = replace(standalone(config), stopped_by_user=False, stopped_with_machine=False)
            try:
                self._check_not_halting()
                self._runtime.expect_process()
                before = metadata_of(checkpoint).addresses if checkpoint else {}
                opened = await self._connected(config, record, number, before)
                await self._runtime.note(with_record(opened, record))
                loop = asyncio.get_running_loop()
                created = functools.partial(self.attachments.created, id, loop)
                async with AsyncExitStack() as stack:
                    await self._with_volumes(stack, config, number)
                    self._check_not_halting()
                    await self._runtime.start_container(
                        id, restarts=number, created=created, checkpointed=checkpoint
                    )
                await self._networks.told_of(opened)
            except BaseException as error:
                if not self._runtime.get(id)[1].running:  # it may, if this was cancelled at the last moment
                    await asyncio.shield(self._failed_start(config, record))
                raise _start_refusal(error) from error

    def _check_not_halting(self) -> None:
        if self._halting:
            raise Unavailable("the machine is shutting down: no container starts any more")

    async def _with_volumes(self, stack: AsyncExitStack, config: ContainerConfig, number: int) -> None:
        """Get leave to use the container's replicated volumes. What is refused has failed to start."""
        try:
            names = (point.volume_name for point in config.mounts)
            await stack.enter_async_context(self._engine.volume_gate.starting(names))
        except (ShoalError, OSError) as error:
            self._runtime.start_failed(config.id, error, restarts=number)
            raise

    async def _connected(
        self, config: ContainerConfig, record: Record, number: int, before: Mapping[str, str]
    ) -> ContainerConfig:
        """The config with networks and devices of drivers. What can't have them has failed to start.

        `before`: the addresses to have again, if they are free.
        """
        try:
            await self._networks.close(config.id)  # of an earlier life
            requests, folders = record.host.device_requests or (), self._engine.settings().cdi_folders
            edits = (
                await asyncio.to_thread(device_requests.granted, requests, folders) if requests else Edits()
            )
            return replace(await self._networks.open(config, record, before), edits=edits)
        except (ShoalError, OSError) as error:
            self._runtime.start_failed(config.id, error, restarts=number)
            raise

    async def _start_again(self, id: str, number: int) -> None:
        """Start a container as its policy says, also when that fails: what is missing may come back."""
        try:
            await self._start(id, number)
        except (ShoalError, OSError) as error:
            log.warning("a restart failed", extra={"container": id, "error": str(error)})
            if self._is_standalone(id):  # a user who stops it ends this task, too
                self._schedule(*self._runtime.get(id), ran=0, stopped_by_user=False)

    def _schedule(
        self, config: ContainerConfig, state: ContainerState, *, ran: int, stopped_by_user: bool
    ) -> None:
        """Have a container restarted after a life of `ran` ns, if its policy wants that."""
        policy = standalone(config).host.restart_policy
        if not self._halting and restarts(policy, state, stopped_by_user=stopped_by_user):
            again = functools.partial(self._start_again, config.id, state.restarts + 1)
            self._restarts.schedule(config.id, ran, again)

    async def _failed_start(self, config: ContainerConfig, record: Record) -> None:
        await self._networks.close(config.id)
        self.attachments.removed(config.id)
        if record.host.auto_remove:
            await self._remove(config, volumes=True)

    async def stop(self, name: str, grace: int | None = None, signal: str = "") -> bool:
        """Stop a container within `grace` ns (None: as configured); False if it does not run."""
        config, _ = self.find(name)
        waited = self._restarts.cancel(config.id)
        await self._note_stop(config)
        waited = self._restarts.cancel(config.id) or waited  # of an end that was being seen to until now
        if not self._runtime.get(config.id)[1].running:
            return waited
        await self._runtime.stop(config.id, config.stop_grace_ns if grace is None else grace, signal)
        await self._settled(config)
        return True

    async def halt(self, but: Collection[str] = ()) -> None:
        """Stop all containers at once, except those with the ids `but`, and start none any more, because the
        machine stops. No user has stopped them: their restart policies hold after the boot."""
        self._halting = True
        ids = [config.id for config, _ in self._runtime.list() if config.id not in but]
        await asyncio.gather(*(_calm(id, self._halt(id)) for id in ids))

    async def _halt(self, id: str) -> None:
        with suppress(NotFound):
            await self._runtime.settled(id)
            config, state = self._runtime.get(id)
            if state.running and (record := record_of(config)) is not None:
                noted = with_record(config, replace(record, stopped_with_machine=True))
                await _calm(id, self._runtime.note(noted))
            await self._runtime.stop(id)

    async def restart(self, name: str, grace: int | None = None, signal: str = "") -> None:
        """Stop a container, and start it again. A task's is only stopped: its service starts another."""
        config, _ = self.find(name)
        record = record_of(config)
        if record is None:
            await self.stop(config.id, grace, signal)
            return
        with self._holding(config.id):
            await self._runtime.stop(config.id, config.stop_grace_ns if grace is None else grace, signal)
            await self._start(config.id)
        self._engine.events.container("restart", config)

    async def kill(self, name: str, number: int) -> None:
        """Send a signal to a container. SIGKILL or its stop signal counts as a stop: no restart follows."""
        config, state = await self._begun(name)
        ends = number in (_KILL, parse_signal(config.stop_signal or "SIGTERM"))
        if not state.running and self.restarting(config.id):  # nobody is there to get the signal
            if ends:
                await self.stop(config.id)
            return
        if not state.running:
            raise Conflict(f"cannot kill container: {name}: container {config.id} is not running")
        if ends:
            await self._note_stop(config)
        await self._runtime.signal(config.id, number)
        if number == _KILL:
            await self._runtime.wait(config.id)
            await self._settled(config)

    async def _begun(self, name: str) -> ConfigAndState:
        """A container once a start that is under way has ended: who is attached hears it speak before."""
        config, state = self.find(name)
        lock = self._locks.get(config.id)
        if state.running or lock is None:
            return config, state
        async with lock:
            return self.find(config.id)

    async def _note_stop(self, config: ContainerConfig) -> None:
        """A restart policy must know who ended the container. A start that is under way ends before that."""
        if not config.record:
            return
        async with self._locks[config.id]:
            config = self._runtime.get(config.id)[0]
            record = standalone(config)
            if record.host.restart_policy.name != "no" and not record.stopped_by_user:
                await self._runtime.note(with_record(config, replace(record, stopped_by_user=True)))

    async def _settled(self, config: ContainerConfig) -> None:
        """Return when what an end entails is done: who stops a container may use its ports at once."""
        record = record_of(config)
        if record is not None and not record.host.auto_remove:
            await self._after_end(config.id)

    async def pause(self, name: str) -> None:
        """Freeze a container."""
        config, state = self.find(name)
        if state.status is ContainerStatus.PAUSED:
            raise Conflict(f"container {config.id} is already paused")
        self.must_run(config, state)
        await self._runtime.pause(config.id)

    async def unpause(self, name: str) -> None:
        """Thaw a frozen container."""
        config, state = self.find(name)
        if state.status is not ContainerStatus.PAUSED:
            raise Conflict(f"Container {config.id} is not paused")
        await self._runtime.resume(config.id)

    # --- waiting ---------------------------------------------------------------------------------------

    def wait(self, name: str, condition: str) -> Coroutine[Any, Any, ContainerState]:
        """Wait for `not-running`, `next-exit` or `removed`, from this call on; return the last state."""
        config, state = self.find(name)
        return self._wait(config.id, state, condition, self._runtime.watch(config.id))

    async def _wait(
        self, id: str, first: ContainerState, condition: str, changes: AsyncIterator[Change]
    ) -> ContainerState:
        if condition == "not-running" and not first.running and not self.restarting(id):
            return first
        last = first
        async for _, now in changes:
            if now is None:
                return last
            ended = now.status is ContainerStatus.EXITED and now.finished_at != first.finished_at
            if condition == "next-exit" and ended:
                return now
            if condition == "not-running" and not now.running:
                return now
            last = now
        return last

    # --- the end ---------------------------------------------------------------------------------------

    async def _remove(self, config: ContainerConfig, *, volumes: bool) -> None:
        if config.record:
            await self._networks.close(config.id)
        if not volumes:
            self._engine.volumes.keep(config.id)
        try:
            await self._runtime.remove(config.id, force=True)
        except NotFound:
            return  # by somebody else
        self.attachments.removed(config.id)
        self._engine.volumes.release(config.id, remove_own=volumes)
        self._locks.pop(config.id, None)
        self._seen.pop(config.id, None)

    # --- what happens by itself ------------------------------------------------------------------------

    async def run(self) -> None:
        """Recover an earlier daemon's containers, then handle every container's exit until cancelled."""
        changes = self._runtime.watch()
        try:
            async with asyncio.TaskGroup() as group:
                self._runtime.before_exit = lambda config: self._release(config.id) if config.record else None
                for config, state in self._runtime.list():
                    if config.record:
                        group.create_task(_calm(config.id, self._take_up(config, state)))
                async for id, ended in changes:
                    if ended is not None and ended.status is ContainerStatus.EXITED:
                        group.create_task(_calm(id, self._after_end(id)))
        finally:
            self._runtime.before_exit = None
            await cancel_and_wait(*self._detaching)
            await self._restarts.close()
            await self.execs.close()

    async def _release(self, id: str) -> None:
        """Free an exited container's ports and networks, so that whoever hears of the exit can use them."""
        await _calm(id, self._engine.network.remove_sandbox(id))
        if self._runtime.before_exit is None:  # `run` has ended: the next daemon gives the addresses back
            return
        detaching = asyncio.create_task(_calm(id, self._attachable.detach(id)))
        self._detaching.add(detaching)
        detaching.add_done_callback(self._detaching.discard)
        await asyncio.wait([detaching], timeout=_DETACH_SECONDS)

    async def _take_up(self, config: ContainerConfig, state: ContainerState) -> None:
        if state.running:
            async with self._locks[config.id]:
                if self._is_standalone(config.id):  # a killed daemon may have been renaming it
                    await self._networks.call(self._runtime.get(config.id)[0])
            return
        self._seen[config.id] = state.finished_at
        record = standalone(config)
        policy = record.host.restart_policy
        if restarts_with_daemon(
            policy,
            state,
            stopped_by_user=record.stopped_by_user,
            stopped_with_machine=record.stopped_with_machine,
        ):
            # From this moment on it is a restarting one: a prune leaves it alone.
            self._restarts.at_once(config.id, functools.partial(self._start_again, config.id, 0))
            return
        await self._networks.close(config.id)
        if record.host.auto_remove:  # also one that never ran: who made it has gone with the daemon
            await self.lost_output.save(config.id)
            await self._remove(config, volumes=True)

    async def _after_end(self, id: str) -> None:
        """Give the network back; then remove the container, start it again, or leave it."""
        if not self._is_standalone(id):
            return  # and no lock is made for it, which nobody would take away
        async with self._locks[id]:
            try:
                config, state = self._runtime.get(id)
            except NotFound:
                return
            if state.running or self._restarts.waiting(id) or id in self._held:
                return
            record = standalone(config)
            await self._networks.close(id)
            if record.host.auto_remove:
                await self.lost_output.save(id)
                await self._remove(config, volumes=True)
                return
            if state.status is not ContainerStatus.EXITED or state.finished_at == self._seen.get(id):
                return
            self._seen[id] = state.finished_at
            ran = state.finished_at - state.started_at
            self._schedule(config, state, ran=ran, stopped_by_user=record.stopped_by_user)

    def _is_standalone(self, id: str) -> bool:
        try:
            return bool(self._runtime.get(id)[0].record)
        except NotFound:
            return False

    @contextmanager
    def _holding(self, id: str) -> Iterator[None]:
        """A user starts a container: nothing follows from an end meanwhile. A restart that was due is called
        off, unless the start fails."""
        due = self.restarting(id)
        self._restarts.cancel(id)
        self._held.add(id)
        try:
            yield
        except (ShoalError, OSError):
            if due and self._is_standalone(id) and not self._restarts.waiting(id):
                self._schedule(*self._runtime.get(id), ran=0, stopped_by_user=False)
            raise
        finally:
            self._held.discard(id)


async def _calm(id: str, work: Coroutine[Any, Any, None]) -> None:
    """Log one container's error, so that it does not end the daemon."""
    try:
        await work
    except (ShoalError, OSError) as error:
        log.error(
            "recovering or cleaning up a container failed", extra={"container": id, "error": str(error)}
        )


def standalone(config: ContainerConfig) -> Record:
    record = record_of(config)
    if record is None:
        service = config.labels.get("com.docker.swarm.service.name", "a service")
        raise Conflict(
            f"container {config.name} is a task of {service}: it is started and changed by its service only "
            f"(`docker service update {service}`)"
        )
    return record


def _start_refusal(error: BaseException) -> BaseException:
    """The error of a failed start, in the words that the docker CLI makes its exit status of."""
    if isinstance(error, ContainerStartFailed) and error.exit_code in (126, 127):
        message = in_dockers_words(str(error))
        return InvalidArgument(f"failed to create task for container: {message}: unknown")
    return error
