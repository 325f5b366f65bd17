"""A service's role says how releases and drains treat it. This option overrides what Shoal infers."""

from enum import StrEnum

from cluster.errors import InvalidArgument
from cluster.extensions.http import is_routed
from cluster.extensions.options import Extension, Modes, Option, Who
from cluster.spec import ServiceSpec, TaskSpec
from cluster.states import RestartCondition


class Role(StrEnum):
    """The roles that a service can have."""

    SERVER = "server"
    """The program listens for clients."""
    WORKER = "worker"
    """The program keeps running, and does not listen."""
    JOB = "job"
    """The program does its work and exits with 0."""
    MEMBER = "member"
    """The program is one of several servers that need a majority of each other."""


def may_end(spec: TaskSpec) -> bool:
    """Return whether the restart policy leaves a task alone that has exited with 0."""
    policy = spec.restart_policy
    return policy is not None and policy.condition in (RestartCondition.NONE, RestartCondition.ON_FAILURE)


def _role(text: str) -> Role:
    try:
        return Role(text.strip())
    except ValueError:
        raise InvalidArgument(f"write one of {', '.join(Role)}, not {text!r}") from None


def _check(spec: ServiceSpec) -> None:
    role = ROLE.get(spec.labels)
    if role is Role.JOB and not may_end(spec.task_template):
        raise InvalidArgument(
            f"label {ROLE.label}: a job must be able to end, but its restart policy would start it again. "
            'Set `restart: "no"` or `restart: on-failure`'
        )
    if role in (Role.JOB, Role.WORKER) and is_routed(spec.labels):
        raise InvalidArgument(f"label {ROLE.label}: a service with an HTTP route cannot be a {role}")


ROLE = Option(
    "shoal.role",
    _role,
    "Role of the service, in place of the one that Shoal infers: server, worker, job or member",
    "worker",
)
ROLES = Extension(
    "Role", "reference/deployments.md#roles", [ROLE], who=Who.TEAM, modes=Modes.NO_JOBS, build=_check
)
