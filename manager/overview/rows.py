"""These structs are the overview and its rows."""

from enum import StrEnum

import msgspec

from cluster.api.deployments import Release
from cluster.api.problems import ProblemRow
from manager.floating import standing as floating


class NodeRow(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row describes a node. `connected`: its agent has a session; a node whose daemon restarts is
    `ready` without one. `cpu`: busy CPUs, None while that is not known. Memory and disk in bytes."""

    id: str = msgspec.field(name="ID")
    hostname: str
    role: str
    leader: bool
    state: str
    connected: bool
    message: str
    availability: str
    tasks: int
    cpu: float | None = msgspec.field(name="CPU")
    cpus: int = msgspec.field(name="CPUs")
    memory: int
    memory_total: int
    disk: int
    disk_total: int


class JobState(StrEnum):
    """This is the state of a job's latest run. Its count of running tasks does not say whether it is well."""

    NO_JOB = ""
    SCHEDULED = "scheduled"
    """It waits for the first time of its schedule."""
    PENDING = "pending"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


class ServiceRow(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row describes a service. What it uses is of all its tasks; `why` and `advice` when it is not as
    its spec asks.

    `memory_limit`: of all of them together, 0 if one has none. `received`, `sent`, `read`, `written`: bytes a
    second, over the network and of disks. `pids`: processes and threads.
    """

    id: str = msgspec.field(name="ID")
    name: str
    stack: str
    image: str
    mode: str
    running: int
    desired: int
    restarts: int
    ports: tuple[str, ...]
    hosts: tuple[str, ...] = ()
    """Host names, each with the path, whose HTTP requests are for it."""
    networks: tuple[str, ...]
    update: str
    cpu: float = msgspec.field(name="CPU")
    memory: int
    memory_limit: int
    received: float
    sent: float
    read: float
    written: float
    pids: int = msgspec.field(name="PIDs")
    why: tuple[str, ...]
    advice: tuple[str, ...]
    load: str = ""
    """What the load asks for, where that decides how many tasks there are."""
    measured: bool = True
    """False: the usage of none of its tasks is known, so the zeros mean nothing."""
    job: JobState = JobState.NO_JOB
    urls: tuple[str, ...] = msgspec.field(default=(), name="URLs")
    """Each of `hosts` has its scheme and port here."""
    stopped: bool = False


class TaskRow(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row describes a task of the service that was asked for. `since`: when it came into its state, Unix
    time in ns.

    `memory_limit`: without one of its own, its node's memory. The rest is as of a service.
    """

    id: str = msgspec.field(name="ID")
    name: str
    node: str
    state: str
    since: int
    error: str
    cpu: float = msgspec.field(name="CPU")
    memory: int
    memory_limit: int
    received: float
    sent: float
    read: float
    written: float
    pids: int = msgspec.field(name="PIDs")
    measured: bool = True


class StackRow(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row has a stack's last releases, the newest first and without their messages. `rollback_to`: the
    number of the last good one, or 0."""

    name: str
    releases: tuple[Release, ...]
    rollback_to: int


class Overview(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This is the response of GET /shoal/overview. `problems`: what is wrong, the worst first. `note`: why
    this is not all and where the rest is to be seen, or a reminder."""

    index: int
    problems: tuple[str, ...]
    nodes: tuple[NodeRow, ...]
    services: tuple[ServiceRow, ...]
    tasks: tuple[TaskRow, ...] = ()
    note: str = ""
    floating_addresses: tuple[floating.Standing, ...] = ()
    problem_details: tuple[ProblemRow, ...] = ()
    """Each of `problems` has its fields at the same place here."""
    stacks: tuple[StackRow, ...] = ()
    """These stacks have releases."""
    in_maintenance: tuple[str, ...] = ()
    """These stacks are in maintenance."""
