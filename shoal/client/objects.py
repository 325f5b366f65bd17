"""The client returns these frozen snapshots. `json` is the Engine API's whole object, for what they lack."""

from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from cluster.errors import ShoalError
from cluster.values.stack_label import STACK
from shoal.client.engine.errors import RolloutFailed
from shoal.client.engine.requests import Json


def _at(*path: str, default: object = None) -> Any:
    """Declare a field as the value at a path in `json`. One without a default must be there."""
    return path, default


class _Answer:
    """An answer is frozen like a dataclass, which would take a third of the client's import."""

    def __init__(self, json: Json) -> None:
        self.json: Final = json
        for name in type(self).__annotations__:
            path, default = getattr(type(self), name)
            value: Any = json
            for key in path:
                value = value.get(key) if isinstance(value, dict) else None
            if (value := default if value is None else value) is None:
                raise ShoalError(f"the engine's answer can't be understood: it lacks a {name}")
            vars(self)[name] = tuple(value) if isinstance(value, list) else value

    def __setattr__(self, name: str, value: object) -> None:
        if vars(self):
            raise AttributeError(f"a {type(self).__name__} is a snapshot, and can't be changed")
        vars(self)[name] = value

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and vars(other) == vars(self)

    def __hash__(self) -> int:
        return hash(repr(self))

    def __repr__(self) -> str:
        shown = (f"{name}={value!r}" for name, value in vars(self).items() if name != "json")
        return f"{type(self).__name__}({', '.join(shown)})"


class Service(_Answer):
    """`running` of a service's `desired` tasks run."""

    id: Final[str] = _at("ID")
    name: Final[str] = _at("Spec", "Name")
    stack: Final[str] = _at("Spec", "Labels", STACK, default="")
    image: Final[str] = _at("Spec", "TaskTemplate", "ContainerSpec", "Image", default="")
    running: Final[int] = _at("ServiceStatus", "RunningTasks", default=0)
    desired: Final[int] = _at("ServiceStatus", "DesiredTasks", default=0)
    update_state: Final[str] = _at("UpdateStatus", "State", default="")


class Stack(NamedTuple):
    """A stack is the services that bear its label."""

    name: str
    services: tuple[Service, ...]


class Task(_Answer):
    """`node_id` is empty until the task has a node. A global service's tasks have the `slot` 0."""

    id: Final[str] = _at("ID")
    service_id: Final[str] = _at("ServiceID", default="")
    node_id: Final[str] = _at("NodeID", default="")
    slot: Final[int] = _at("Slot", default=0)
    state: Final[str] = _at("Status", "State")
    desired_state: Final[str] = _at("DesiredState", default="")
    error: Final[str] = _at("Status", "Err", default="")


class Volume(_Answer):
    """A replicated volume has `size` bytes on the host `node`."""

    name: Final[str] = _at("Name")
    node: Final[str] = _at("Node")
    size: Final[int] = _at("Size")
    services: Final[tuple[str, ...]] = _at("Services")

    @property
    def problems(self) -> tuple[str, ...]:
        """Return the kinds of the volume's problems."""
        return tuple(problem["Kind"] for problem in self.json["Problems"])


class Event(_Answer):
    """`action`, such as "update", has happened to the object of this `type`, `id` and `name`."""

    type: Final[str] = _at("Type")
    action: Final[str] = _at("Action")
    id: Final[str] = _at("Actor", "ID", default="")
    name: Final[str] = _at("Actor", "Attributes", "name", default="")

    @property
    def time(self) -> datetime:
        """Return when it happened."""
        return datetime.fromtimestamp(self.json["timeNano"] / 1e9, UTC)


class Release(_Answer):
    """A release is one deployment of a stack. While it is `active`, its `status` is not the last."""

    stack: Final[str] = _at("Stack")
    number: Final[int] = _at("Number")
    status: Final[str] = _at("Status")
    active: Final[bool] = _at("Active", default=False)
    unchanged: Final[bool] = _at("Unchanged", default=False)
    message: Final[str] = _at("Message", default="")
    user: Final[str] = _at("User", default="")
    commit: Final[str] = _at("Commit", default="")
    subject: Final[str] = _at("Subject", default="")
    restores: Final[int] = _at("Restores", default=0)

    @property
    def time(self) -> datetime:
        """Return when it began."""
        return datetime.fromisoformat(self.json["CreatedAt"])

    @property
    def steps(self) -> tuple["Step", ...]:
        """Return its steps, in their order. A list of releases has none."""
        return tuple(map(Step, self.json["Steps"]))


class Step(_Answer):
    """A deployment does `action` to one object. `message` says what it waits for."""

    kind: Final[str] = _at("Kind")
    name: Final[str] = _at("Name")
    action: Final[str] = _at("Action")
    progress: Final[str] = _at("Progress")
    message: Final[str] = _at("Message", default="")
    error: Final[str] = _at("Error", default="")


class Plan(_Answer):
    """A plan's `lines` tell people what would change; there are none if nothing would."""

    revision: Final[str] = _at("Revision")
    lines: Final[tuple[str, ...]] = _at("Lines")
    warnings: Final[tuple[str, ...]] = _at("Warnings")
    irreversible: Final[tuple[str, ...]] = _at("Irreversible")

    @property
    def steps(self) -> tuple[Step, ...]:
        """Return the steps, in their order."""
        return tuple(map(Step, self.json["Steps"]))

    @property
    def refusals(self) -> tuple[str, ...]:
        """Return why the deployment would be refused."""
        return tuple(each["Message"] for each in (*self.json["Refusals"], *self.json["EmptyVolumes"]))


class DeploymentFailed(RolloutFailed):
    """A deployment has ended, and the stack does not run as it was wanted. `release` says how."""

    def __init__(self, release: Release) -> None:
        super().__init__(
            f"release {release.number} of stack {release.stack}: {release.status}: {release.message}"
        )
        self.release = release

    def __reduce__(self) -> tuple[object, ...]:
        """Let the error pass between processes."""
        return type(self), (self.release,)


class Problem(NamedTuple):
    """`key` stays the same while the fault lasts. `text` and `advice` are for people. `severity` is critical,
    warning or info. `part_of` is the key of its cause."""

    key: str
    text: str
    kind: str = ""
    subject: str = ""
    stack: str = ""
    severity: str = ""
    since: datetime | None = None
    advice: str = ""
    part_of: str = ""


def problem_of(row: Json) -> Problem:
    """Return the problem that the API describes so."""
    if not isinstance(row, dict) or "Text" not in row:
        raise ShoalError("the engine's answer can't be understood: a problem has no text")
    return Problem(
        row.get("Key", ""),
        row["Text"],
        row.get("Kind", ""),
        row.get("Subject", ""),
        row.get("Stack", ""),
        row.get("Severity", ""),
        datetime.fromtimestamp(row["Since"] / 1e9, UTC) if row.get("Since") else None,
        row.get("Advice", ""),
        row.get("PartOf", ""),
    )


class LogLine(NamedTuple):
    """`data` is what the task wrote, and `text` the same as UTF-8 without the line's end."""

    task_id: str
    time: datetime
    is_stderr: bool
    data: bytes
    text: str


class ExecResult(NamedTuple):
    """A command has ended in the task named `task`."""

    task: str
    exit_code: int
    stdout: bytes
    stderr: bytes
