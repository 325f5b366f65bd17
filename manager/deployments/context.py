"""Defines the types that all kinds of steps share: their input (`Context`) and progress (`Standing`)."""

from collections.abc import Mapping
from typing import NamedTuple

from cluster.api.deployments import Progress
from cluster.objects import Deployment, DeploymentStep, Task
from cluster.objects.deployment import DatabaseUpgrade
from cluster.seams import Random


class Context(NamedTuple):
    """The input for planning or writing a step: its deployment, the time in ns, and a random generator."""

    deployment: Deployment
    now: int
    rng: Random
    new_folders: Mapping[str, dict[str, tuple[str, ...]]] = {}
    """The host folders to create, by service name and then by node id. Set only during planning."""
    upgrades: Mapping[str, DatabaseUpgrade] = {}
    """The planned major upgrades of databases, by service name. Set only during planning."""


class Standing(NamedTuple):
    """The current progress of one step. `text` says what the step waits for, or why it has failed.

    `task` is the task that causes the wait or the failure, if there is one.
    """

    progress: Progress
    text: str = ""
    task: Task | None = None
    until: int = 0
    """The time at which the step will be done if nothing else happens, or 0 if there is no such time."""
    crashes: int = 0
    """How many times in a row a replica of the service has crashed during this deployment."""
    ready: int = 0
    """How many replicas of the service are ready."""
    serves: bool = False
    """True if all replicas are ready, and the step only remains open to watch them for crashes."""
    upgrading: bool = False
    """True if `task` may be upgrading or initialising its data, and so should not be interrupted."""
    blocked: bool = False
    """True if a restored service cannot start because a node, an image or other data is missing."""


DONE = Standing(Progress.DONE)


def new_crashes(step: DeploymentStep, streak: int) -> int:
    """Return how many of a service's `streak` consecutive crashes happened after the step was planned."""
    # A shorter streak is a new one: the count begins anew when a task has run for a while.
    return streak - step.crashes if streak >= step.crashes else streak
