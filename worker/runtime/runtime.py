"""The runtime interface separates the node's decisions from its containers."""

from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Protocol

from worker.model.container import ContainerConfig, ContainerState, ExecResult, Health
from worker.model.id_map import IdMap
from worker.runtime.defaults import ContainerDefaults
from worker.runtime.user_namespaces import UserNamespace

Change = tuple[str, ContainerState | None]
"""A change is a container's id and its new state; None once it is removed."""


class Runtime(Protocol):
    """A runtime runs one node's containers. Unknown ids raise NotFound, a wrong state Conflict."""

    defaults: ContainerDefaults
    """Containers get these defaults for what they leave unset."""

    async def user_namespace(self, ids: IdMap | None) -> UserNamespace | None:
        """Return the user namespace for an id map, or None without one."""

    async def start(self) -> None:
        """Adopt what is on disk: containers that still run, and those that ended meanwhile."""

    async def close(self) -> None:
        """Shut the runtime down; the containers keep running."""

    async def create(self, config: ContainerConfig) -> None:
        """Record a container. Its network namespace and mounts are needed only when it starts."""

    async def reconfigure(self, config: ContainerConfig) -> None:
        """Replace a container's config; the new one applies from the next start."""

    async def note(self, config: ContainerConfig) -> None:
        """Replace a container's config to record a fact; a full disk does not prevent that."""

    async def start_container(
        self,
        id: str,
        *,
        restarts: int = 0,
        created: Callable[[], None] | None = None,
        checkpointed: Path | None = None,
    ) -> None:
        """Start a container, or start it again unless it had in-memory files, which go with its exit.
        `restarts` is its restart count. `created` is called when its output can be attached to, before it
        runs. `checkpointed` is a checkpoint to restore. Raises ContainerStartFailed."""

    def start_failed(self, id: str, error: Exception, *, restarts: int = 0) -> None:
        """Record why a container could not start, for a failure before `start_container` was called."""

    async def signal(self, id: str, number: int) -> None:
        """Send a signal to a container's first process. Raises Conflict if it is not running."""

    async def stop(self, id: str, grace_ns: int | None = None, signal: str = "") -> None:
        """Send a container its stop signal (or `signal`), and SIGKILL `grace_ns` later (None: as configured).
        Return when it has exited."""

    async def wait(self, id: str) -> ContainerState:
        """Wait until a container is not running, and return its state (its last, if it is removed)."""

    async def remove(self, id: str, force: bool = False) -> None:
        """Remove a container with its writable layer and logs. Raises Conflict if it runs, unless forced."""

    def get(self, id: str) -> tuple[ContainerConfig, ContainerState]:
        """Return a container's config and state."""

    def list(self) -> Sequence[tuple[ContainerConfig, ContainerState]]:
        """Return all containers, in order of creation."""

    def watch(self, only: str = "") -> AsyncIterator[Change]:
        """Return the state changes from now on, of all containers or `only` of one. Several of one container
        may merge into the latest."""

    async def exec(
        self,
        id: str,
        argv: Sequence[str],
        *,
        timeout_ns: int = 0,
        env: Sequence[str] = (),
        user: str = "",
        cwd: str = "",
        privileged: bool = False,
        output_limit: int = 1 << 20,
    ) -> ExecResult:
        """Run a command in a running container; past the timeout (0: none) it is killed."""

    def set_health(self, id: str, health: Health) -> None:
        """Record what the health checks found."""
