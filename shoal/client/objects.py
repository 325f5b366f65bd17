"""The client returns these frozen snapshots. `json` is the Engine API's whole object, for what they lack."""

from dataclasses import dataclass, field, fields
from datetime import UTC, datetime
from typing import Any

from cluster.errors import ShoalError
from cluster.values.stack_label import STACK
from shoal.client.engine.requests import Json


def _at(*path: str, default: object = None) -> Any:
    """Declare a field as the value at a path in `json`. One without a default must be there."""
    return field(init=False, metadata={"path": path, "default": default})


@dataclass(frozen=True)
class _Answer:
    json: Json = field(repr=False, hash=False)

    def __post_init__(self) -> None:
        for each in fields(self)[1:]:
            value: Any = self.json
            for key in each.metadata["path"]:
                value = value.get(key) if isinstance(value, dict) else None
            if (value := each.metadata["default"] if value is None else value) is None:
                raise ShoalError(f"the engine's answer can't be understood: it lacks a {each.name}")
            object.__setattr__(self, each.name, tuple(value) if isinstance(value, list) else value)


@dataclass(frozen=True)
class Service(_Answer):
    """`running` of a service's `desired` tasks run."""

    id: str = _at("ID")
    name: str = _at("Spec", "Name")
    stack: str = _at("Spec", "Labels", STACK, default="")
    image: str = _at("Spec", "TaskTemplate", "ContainerSpec", "Image", default="")
    running: int = _at("ServiceStatus", "RunningTasks", default=0)
    desired: int = _at("ServiceStatus", "DesiredTasks", default=0)
    update_state: str = _at("UpdateStatus", "State", default="")


@dataclass(frozen=True)
class Stack:
    """A stack is the services that bear its label."""

    name: str
    services: tuple[Service, ...]


@dataclass(frozen=True)
class Task(_Answer):
    """`node_id` is empty until the task has a node. A global service's tasks have the `slot` 0."""

    id: str = _at("ID")
    service_id: str = _at("ServiceID", default="")
    node_id: str = _at("NodeID", default="")
    slot: int = _at("Slot", default=0)
    state: str = _at("Status", "State")
    desired_state: str = _at("DesiredState", default="")
    error: str = _at("Status", "Err", default="")


@dataclass(frozen=True)
class Volume(_Answer):
    """A replicated volume has `size` bytes on the host `node`."""

    name: str = _at("Name")
    node: str = _at("Node")
    size: int = _at("Size")
    services: tuple[str, ...] = _at("Services")

    @property
    def problems(self) -> tuple[str, ...]:
        """Return the kinds of the volume's problems."""
        return tuple(problem["Kind"] for problem in self.json["Problems"])


@dataclass(frozen=True)
class Event(_Answer):
    """`action`, such as "update", has happened to the object of this `type`, `id` and `name`."""

    type: str = _at("Type")
    action: str = _at("Action")
    id: str = _at("Actor", "ID", default="")
    name: str = _at("Actor", "Attributes", "name", default="")

    @property
    def time(self) -> datetime:
        """Return when it happened."""
        return datetime.fromtimestamp(self.json["timeNano"] / 1e9, UTC)


@dataclass(frozen=True)
class Problem:
    """`key` is KIND/SUBJECT, and stays the same while the fault lasts. `text` is for people."""

    key: str
    text: str


@dataclass(frozen=True)
class LogLine:
    """`data` is what the task wrote, and `text` the same as UTF-8 without the line's end."""

    task_id: str
    time: datetime
    is_stderr: bool
    data: bytes
    text: str


@dataclass(frozen=True)
class ExecResult:
    """A command has ended in the task named `task`."""

    task: str
    exit_code: int
    stdout: bytes
    stderr: bytes
