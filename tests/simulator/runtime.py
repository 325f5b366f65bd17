"""A machine's containers as `worker.replicated_volumes` sees them: runtime, control groups, files and
sandboxes."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path, PurePosixPath
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import msgspec

from cluster.errors import Conflict, NotFound
from cluster.values.container_ids import container_id
from netplane.model import Attachment, SandboxSpec
from tests.simulator.hooks import run_command
from tests.simulator.loop import PROCESS
from worker.model.container import ContainerStatus, ExecResult
from worker.model.task_ids import TASK_LABEL
from worker.runtime.checkpoint import CheckpointMetadata

if TYPE_CHECKING:
    from tests.simulator.machine import Container, Machine

FAILS, WITHOUT_CONNECTIONS = 0.05, 0.2
"""How often CRIU can write nothing, while things go wrong, and how often no connections."""


class Config(msgspec.Struct, frozen=True):
    """What is read of a container's."""

    id: str
    hosts: str = ""
    mounts: tuple[()] = ()
    record: None = None
    name: str = ""
    labels: dict[str, str] = {}


class File:
    """As much of a Path as moves use, among a container's files."""

    def __init__(self, machine: "Machine", files: dict[str, bytes], path: PurePosixPath) -> None:
        self._machine, self._files, self._path = machine, files, path

    def __truediv__(self, name: str) -> "File":
        return File(self._machine, self._files, self._path / name)

    def with_name(self, name: str) -> "File":
        return File(self._machine, self._files, self._path.with_name(name))

    def exists(self) -> bool:
        return str(self._path) in self._files

    def read_bytes(self) -> bytes:
        if not self.exists():
            raise FileNotFoundError(self._path)
        return self._files[str(self._path)]

    def write_bytes(self, data: bytes) -> None:
        self._files[str(self._path)] = data

    def touch(self) -> None:
        self._files.setdefault(str(self._path), b"")

    def read_text(self) -> str:
        return self.read_bytes().decode()

    def write_text(self, text: str) -> None:
        self.write_bytes(text.encode())

    def unlink(self, missing_ok: bool = False) -> None:
        if not missing_ok:
            self.read_bytes()
        self._files.pop(str(self._path), None)

    def rename(self, target: "File") -> None:
        target.write_bytes(self._files.pop(str(self._path)))

    def below(self) -> dict[str, bytes]:
        """The files in this folder."""
        return {name: data for name, data in self._files.items() if name.startswith(f"{self._path}/")}

    def clear(self) -> None:
        """Remove them."""
        for name in self.below():
            del self._files[name]

    async def read(self) -> bytes:
        """For rsync."""
        await asyncio.sleep(2 * self._machine.rng.random() ** 2)
        return msgspec.msgpack.encode(self.below())

    def write(self, content: bytes) -> None:
        """From rsync."""
        self._files.update(msgspec.msgpack.decode(content))


def metadata_of(images: File) -> CheckpointMetadata:
    """Stands in for worker.runtime.checkpoint.metadata_of."""
    return msgspec.json.decode((images / "made-of").read_bytes(), type=CheckpointMetadata)


def _members(group: Path) -> "list[Container]":
    """A control group is named as its container's task."""
    containers = PROCESS.get().machine.containers  # type: ignore[union-attr]
    return [containers[group.name]] if group.name in containers else []


async def freeze(group: Path, seconds: float) -> None:
    """Stands in for that of worker.replicated_volumes.freezer."""
    for container in _members(group):
        container.frozen = True


def frozen(group: Path) -> bool:
    """Stands in for that of worker.replicated_volumes.freezer."""
    return all(container.frozen or not container.running for container in _members(group))


def thaw(group: Path) -> None:
    """Stands in for worker.runtime.resources.cgroups.thaw."""
    for container in _members(group):
        container.machine.thaw(container)


class SimRuntime:
    """Also implements worker.replicated_volumes.connections.Network. Containers are named by their ids."""

    def __init__(self, machine: "Machine") -> None:
        self._machine = machine

    def _find(self, id: str) -> "Container":
        for container in self._machine.containers.values():
            if container_id(container.task.id) == id:
                return container
        raise NotFound(f"No such container: {id}")

    def get(self, id: str) -> tuple[Config, Any]:
        container = self._find(id)
        status = ContainerStatus.PAUSED if container.paused else ContainerStatus.RUNNING
        return Config(id, labels={TASK_LABEL: container.task.id}), SimpleNamespace(
            running=container.running, status=status, started_at=container.started_at
        )

    def list(self) -> Any:
        return [self.get(container_id(id)) for id in self._machine.containers]

    async def settled(self, id: str) -> None:
        """A start is one step here."""

    def holding_execs(self, ids: object) -> nullcontext[None]:
        """A command is not refused in a frozen container here."""
        return nullcontext()

    def cgroup(self, id: str) -> tuple[Any, str]:
        container = self._find(id)
        return SimpleNamespace(
            processes=lambda group: {1} if container.mirrored and container.running else set(),
            kill=lambda group: self._machine.exit(container, 137),
            freezer=Path,
        ), container.task.id

    def upper(self, id: str) -> File:
        try:
            files = self._find(id).files
        except NotFound:
            files = {}
        return File(self._machine, files, PurePosixPath("/upper"))

    def memory(self, id: str) -> File:
        return self.upper(id).with_name("memory")

    async def _running(self, id: str) -> "Container":
        await asyncio.sleep(0.005)
        container = self._find(id)
        if not container.running:
            raise Conflict(f"container {id} is not running")
        return container

    async def exec(self, id: str, argv: Sequence[str], *, timeout_ns: int = 0, **_: object) -> ExecResult:
        return await run_command(await self._running(id), argv, timeout_ns)

    async def pause(self, id: str) -> None:
        container = await self._running(id)
        container.paused = container.frozen = True

    async def resume(self, id: str) -> None:
        container = await self._running(id)
        container.paused = False
        self._machine.thaw(container)

    async def signal(self, id: str, number: int) -> None:
        container = self._find(id)
        container.stopping = True
        self._machine.exit(container, 128 + number)

    async def reconfigure(self, config: Config) -> None:
        """Its hosts file is not simulated."""

    async def checkpoint(
        self, id: str, images: File, addresses: dict[str, str], *, connections: bool = False, **_: bool
    ) -> None:
        machine = self._machine
        await asyncio.sleep(machine.rng.random() ** 2)
        container, chance = await self._running(id), machine.rng.random()
        if (chance < FAILS and not machine.world.healing) or (connections and chance < WITHOUT_CONNECTIONS):
            raise Conflict("criu failed")
        made = CheckpointMetadata(addresses=addresses, connections=connections)
        (images / "made-of").write_bytes(msgspec.json.encode(made))
        (images / "pages").write_text(container.task.id)

    # --- sandboxes ----------------------------------------------------------------------------------------

    def specs(self) -> Mapping[str, SandboxSpec]:
        found = {}
        for container in self._machine.containers.values():
            id = container_id(container.task.id)
            places = tuple(Attachment(*each) for each in container.addresses.items())
            found[id] = SandboxSpec(id, attachments=places or (Attachment("bridge"),))
        return found

    async def create_sandbox(self, spec: SandboxSpec) -> Config:
        await asyncio.sleep(0.02)
        container = self._find(spec.id)
        container.addresses = {each.network_id: each.address for each in spec.attachments}
        container.silent = spec.silent
        return Config(spec.id)

    async def remove_sandbox(self, id: str) -> None:
        await asyncio.sleep(0.02)

    async def silence(self, id: str) -> None:
        await asyncio.sleep(0.005)
        self._find(id).silent = True

    async def speak(self, id: str) -> None:
        await asyncio.sleep(0.005)
        container = self._find(id)
        container.silent = False
        self._machine.world.checks.moves.answers(container)
