"""The executor interface separates a task's driver from the host's images, networks and containers."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple, Protocol

from cluster.errors import ShoalError
from cluster.objects import ContainerStatus, Task
from cluster.objects.service import Served
from cluster.spec import PortConfig
from cluster.states import TaskReason


class TaskRejected(ShoalError):
    """The task can't run on this node as it is: it becomes REJECTED and is replaced."""


class NoImage(TaskRejected):
    """The task's image could not be pulled."""


class OwnerGone(Exception):
    """A sidecar was not started, because the task whose network it should use has just ended."""


class DataMissing(ShoalError):
    """The node lacks these `sources` of the task's claimed data. The task waits, and is prepared again."""

    def __init__(
        self, message: str, sources: tuple[str, ...], verdicts: dict[str, str] | None = None
    ) -> None:
        super().__init__(message)
        self.sources = sources
        self.verdicts = verdicts or {}


class TaskFailed(ShoalError):
    """The task's container could not be started: it becomes FAILED and is replaced."""

    def __init__(self, message: str, container: ContainerStatus | None = None) -> None:
        super().__init__(message)
        self.container = container


class Listening(NamedTuple):
    """These are `TaskStatus.listening`, `loopback` and `served`."""

    ports: tuple[int, ...] = ()
    loopback: tuple[int, ...] = ()
    served: Served | None = None


@dataclass(frozen=True)
class Started:
    """A container has started. `ports` are its bound host-mode ports; `message` says how it began."""

    container: ContainerStatus
    ports: tuple[PortConfig, ...] = ()
    message: str = "started"
    reason: TaskReason = TaskReason.NONE


@dataclass(frozen=True)
class Ended:
    """A container has exited. `error` is empty after a clean exit."""

    container: ContainerStatus
    error: str = ""
    reason: TaskReason = TaskReason.NONE
    loss: str = ""
    """This tells users of the requests that a stop has cut."""


@dataclass(frozen=True)
class Obstacle:
    """An obstacle keeps a container that runs out of traffic. `quote` is what a check printed."""

    reason: TaskReason
    error: str
    quote: str = ""
    loopback: tuple[int, ...] = ()
    """The task waits for these ports, which listen only on loopback."""


ObstacleSink = Callable[[Obstacle | None], None]
"""This is called with the present obstacle, or None when there is none; also with the same one again."""


def ignore_obstacle(_: Obstacle | None) -> None:
    """Do nothing."""


class ContainerPresence(Enum):
    """A task's container is in one of these states after a restart of the daemon."""

    NOTHING = "nothing"
    CREATED = "created"
    RUNNING = "running"
    ENDED = "ended"


class Executor(Protocol):
    """An executor carries out a task on this host. Every method may be cancelled and is idempotent."""

    async def prepare(self, task: Task) -> None:
        """Pull the image and create the network namespace and the container, replacing what an earlier
        attempt left. Raises TaskRejected, DataMissing."""

    async def take_over(self, task: Task) -> None:
        """Fetch the previous task's volumes from its node, once that task has ended. This may take long.
        Raises TaskFailed."""

    async def await_owner(self, task: Task, waits: Callable[[str], None]) -> None:
        """Return when a sidecar may start in its owner's network. `waits` is told what holds it up."""

    async def start(self, task: Task) -> Started:
        """Start the container. Raises TaskFailed."""

    async def healthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> bool | None:
        """Run the post-start hooks, then wait for the checks: True once the container is healthy and ready,
        False once it is unhealthy, None if it exited first. Without hooks and checks, return True at once.
        Raises TaskFailed if a hook failed; the container is then stopped. `blocked` hears why it waits."""

    async def unhealthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> None:
        """Return when a container is to be replaced as unhealthy. One that stays never is; `blocked` hears
        whenever its check fails or passes."""

    async def listening(self, task: Task, *, wait: bool = False) -> Listening:
        """Return which ports listen now; with `wait`, once that differs from the task's status."""

    async def ipv4_only(self, task: Task, *, wait: bool = False) -> tuple[str, ...]:
        """Return the ports that listen by IPv4 alone; with `wait`, once the task's status says otherwise."""

    async def databases(self, task: Task, *, wait: bool = False) -> dict[str, str] | None:
        """Return the findings for `with_databases`, or None if the container does not run. With `wait`,
        return once they would change the task's status."""

    async def turned(self, task: Task, *, ready: bool) -> Obstacle | None:
        """Return when the container's readiness differs from `ready`; never, if it has no readiness check.
        The result is the last answer of a check that fails."""

    async def wait(self, task: Task) -> Ended:
        """Return when the container has ended."""

    async def stop(self, task: Task, signalled: Callable[[], None] = lambda: None) -> Ended:
        """Remove the task from the load balancer, signal it and wait; kill it after its grace period.

        `signalled` is called as the stop signal is sent.
        """

    async def remove(self, task: Task) -> None:
        """Remove the container, network namespace and anonymous volumes, if they exist."""

    def keep_volumes(self, task_id: str) -> list[str]:
        """Make the task's anonymous volumes survive its removal, and return their names."""

    async def find(self, task: Task) -> ContainerPresence:
        """Return the state of the task's container on this host, as after a restart."""

    def remains(self) -> Sequence[str]:
        """Return the ids of all tasks that have a container on this host."""
