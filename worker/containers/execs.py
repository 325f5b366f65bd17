"""An exec (`docker exec`) is created, started once, and can be inspected afterwards."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

import msgspec

from cluster.cancellation import cancel_and_wait
from cluster.errors import Conflict, InvalidArgument, NotFound, Unavailable
from cluster.ids import new_container_id
from cluster.seams import SECOND, Clock, Random
from worker.model.container import ContainerConfig, ContainerState, ContainerStatus
from worker.runtime.commands.session import Session
from worker.runtime.oci import OCIRuntime

RETENTION = 300 * SECOND
"""An exec can be inspected for this long after its end."""
FAILED = 126


class ExecRequest(msgspec.Struct, frozen=True, rename="pascal"):
    """This is the body of POST /containers/{id}/exec."""

    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    detach_keys: str = ""
    tty: bool = False
    env: list[str] | None = None
    cmd: list[str] | str | None = None
    privileged: bool = False
    user: str = ""
    working_dir: str = ""
    console_size: list[int] | None = None


@dataclass
class Exec:
    """An Exec is one command in a container. `exit_code` is None until it has ended."""

    id: str
    container_id: str
    request: ExecRequest
    session: Session | None = None
    exit_code: int | None = None
    ended_at: int = 0
    watching: "asyncio.Task[None] | None" = field(default=None, repr=False)

    @property
    def running(self) -> bool:
        """Return whether the exec's process is running."""
        return self.session is not None and self.exit_code is None


class Execs:
    """This registry holds the execs in memory; a restart of the daemon forgets them."""

    def __init__(self, runtime: OCIRuntime, clock: Clock, rng: Random) -> None:
        self._runtime, self._clock, self._rng = runtime, clock, rng
        self._execs: dict[str, Exec] = {}
        self.notice: Callable[[Exec], None] = lambda _: None
        """This callback receives each exec that has ended."""

    def create(self, config: ContainerConfig, state: ContainerState, request: ExecRequest) -> str:
        """Create an exec and return its id. Raises InvalidArgument for no command or an unknown user."""
        _must_run(config, state)
        if not request.cmd:
            raise InvalidArgument("No exec command specified")
        if request.user:
            self._runtime.check_exec_user(config.id, request.user)
        self._runtime.expect_process()
        self._forget_old()
        made = Exec(new_container_id(self._rng), config.id, request)
        self._execs[made.id] = made
        return made.id

    def find(self, id: str) -> Exec:
        """Return an exec by id or unique id prefix. Raises NotFound."""
        execution = self._execs.get(id)
        if execution is None:
            matching = [each for each in self._execs.values() if id and each.id.startswith(id)]
            if len(matching) != 1:
                raise NotFound(f"No such exec instance: {id}")
            execution = matching[0]
        return execution

    def of(self, container_id: str) -> list[str]:
        """Return the ids of a container's execs that have not ended."""
        return [
            each.id
            for each in self._execs.values()
            if each.container_id == container_id and each.exit_code is None
        ]

    async def turn(self, id: str) -> None:
        """Wait until an exec may start: its container is not frozen for a copy of a volume."""
        await self._runtime.exec_turn(self.find(id).container_id)

    def start(self, id: str, *, stdin: bool, size: tuple[int, int] | None) -> Session:
        """Start an exec. Raises Conflict if it ran or its container is down, InvalidArgument for a bad
        user, and Unavailable if the OCI runtime is too old for it."""
        execution = self.find(id)
        if execution.session is not None:
            word = "already running" if execution.running else "has already run"
            raise Conflict(f"Error: Exec command {id} {word}")
        config, state = self._runtime.get(execution.container_id)
        _must_run(config, state)
        request = execution.request
        try:
            session = self._runtime.open_exec(
                execution.container_id,
                [request.cmd] if isinstance(request.cmd, str) else request.cmd or [],
                env=request.env or (),
                user=request.user,
                cwd=request.working_dir,
                tty=request.tty,
                stdin=stdin,
                privileged=request.privileged,
            )
        except (InvalidArgument, Unavailable):
            execution.exit_code, execution.ended_at = FAILED, self._clock.now()
            raise
        if size is not None and all(size):
            session.resize(*size)
        execution.session = session
        execution.watching = asyncio.create_task(self._watch(execution, session))
        return session

    def resize(self, id: str, height: int, width: int) -> None:
        """Set the terminal's size."""
        execution = self.find(id)
        if not execution.running or execution.session is None:
            raise Conflict(f"exec {id} is not running")
        execution.session.resize(height, width)

    async def _watch(self, execution: Exec, session: Session) -> None:
        execution.exit_code = await asyncio.shield(session.exit_code)
        execution.ended_at = self._clock.now()
        self.notice(execution)

    def _forget_old(self) -> None:
        now = self._clock.now()
        containers = {config.id for config, _ in self._runtime.list()}
        for each in list(self._execs.values()):
            old = each.exit_code is not None and now - each.ended_at > RETENTION
            never = each.session is None and each.container_id not in containers
            if old or never:
                del self._execs[each.id]

    async def close(self) -> None:
        """Detach from the running execs; their processes continue."""
        tasks = [each.watching for each in self._execs.values() if each.watching is not None]
        await cancel_and_wait(*tasks)
        for each in self._execs.values():
            if each.session is not None:
                await each.session.release()


def _must_run(config: ContainerConfig, state: ContainerState) -> None:
    if state.status is ContainerStatus.PAUSED:
        raise Conflict(f"Container {config.name} is paused, unpause the container before exec")
    if not state.running:
        raise Conflict(f"container {config.id} is not running")
