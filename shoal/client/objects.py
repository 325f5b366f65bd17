"""The client returns these frozen snapshots. `json` is the Engine API's whole object, for what they lack."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import zip_longest
from typing import Self

from cluster.values.stack_label import STACK
from shoal.client.engine.requests import Json


@dataclass(frozen=True)
class _Answer:
    json: Json = field(repr=False, hash=False)


@dataclass(frozen=True)
class Service(_Answer):
    """`running` of its `desired` tasks run. `update_state` is as `UpdateStatus.State`, or empty."""

    id: str
    name: str
    stack: str
    image: str
    running: int
    desired: int
    update_state: str

    @classmethod
    def of(cls, json: Json) -> Self:
        """Read a service of the Engine API."""
        spec, status = json["Spec"], json.get("ServiceStatus") or {}
        return cls(
            json,
            id=json["ID"],
            name=spec["Name"],
            stack=(spec.get("Labels") or {}).get(STACK, ""),
            image=image_of(spec),
            running=status.get("RunningTasks", 0),
            desired=status.get("DesiredTasks", 0),
            update_state=(json.get("UpdateStatus") or {}).get("State", ""),
        )


def image_of(spec: Json) -> str:
    """Return the image in a service's spec, or ""."""
    return str(((spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}).get("Image", ""))


@dataclass(frozen=True)
class Stack:
    """A stack is the services that bear its label."""

    name: str
    services: tuple[Service, ...]


@dataclass(frozen=True)
class Task(_Answer):
    """`node_id` is empty until the task has a node. A global service's tasks have the `slot` 0."""

    id: str
    service_id: str
    node_id: str
    slot: int
    state: str
    desired_state: str
    error: str

    @classmethod
    def of(cls, json: Json) -> Self:
        """Read a task of the Engine API."""
        return cls(
            json,
            id=json["ID"],
            service_id=json.get("ServiceID", ""),
            node_id=json.get("NodeID", ""),
            slot=json.get("Slot", 0),
            state=json["Status"]["State"],
            desired_state=json.get("DesiredState", ""),
            error=json["Status"].get("Err", ""),
        )


@dataclass(frozen=True)
class Volume(_Answer):
    """A replicated volume has `size` bytes on the host `node`. `problems` are their kinds."""

    name: str
    node: str
    size: int
    services: tuple[str, ...]
    problems: tuple[str, ...]

    @classmethod
    def of(cls, json: Json) -> Self:
        """Read a volume of /shoal/volumes."""
        problems = tuple(problem["Kind"] for problem in json["Problems"])
        return cls(json, json["Name"], json["Node"], json["Size"], tuple(json["Services"]), problems)


@dataclass(frozen=True)
class Event(_Answer):
    """`action`, such as "update", has happened to the object of this `type`, `id` and `name`."""

    type: str
    action: str
    id: str
    name: str
    time: datetime

    @classmethod
    def of(cls, json: Json) -> Self:
        """Read an event of the Engine API."""
        actor, time = json["Actor"], datetime.fromtimestamp(json["timeNano"] / 1e9, UTC)
        name = (actor.get("Attributes") or {}).get("name", "")
        return cls(json, json["Type"], json["Action"], actor["ID"], name, time)


@dataclass(frozen=True)
class Problem:
    """`key` is KIND/SUBJECT, and stays the same while the fault lasts. `text` is for people."""

    key: str
    text: str


def problems_of(overview: Json) -> list[Problem]:
    """Read the problems of /shoal/overview."""
    pairs = zip_longest(overview.get("ProblemKeys", ()), overview["Problems"], fillvalue="")
    return [Problem(key, text) for key, text in pairs]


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
