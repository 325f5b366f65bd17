"""Warns when a plan restarts Redis replicas in a way that could undo a Sentinel failover. Pure.

A Redis server starts in the role that its command line gives it. Suppose that Sentinel has promoted a replica
whose command has `--replicaof HOST`. After a restart, that server copies the former primary's data again, and
so loses the writes that it has accepted since the promotion.
"""

import re
from collections.abc import Iterator, Sequence

from cluster.databases.recognition import command_of
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.spec import ContainerSpec, ServiceSpec
from manager.planning.comparison import listed
from manager.store import View
from manager.task_versions import same_version

GUIDE = "docs/reference/deployments.md#members-of-a-group"
_SENTINEL = re.compile(r"--sentinel\b|\b(redis|valkey)-sentinel\b")
_FIXED_PRIMARY = re.compile(r"--(replicaof|slaveof)[ '\"]+\w")
"""Matches `--replicaof` or `--slaveof` with a literal host, not a variable or a command substitution."""


def failover_warnings(view: View, release: Deployment, steps: Sequence[DeploymentStep]) -> Iterator[str]:
    """Yield a warning if the stack runs Sentinel and `steps` restart a server with `--replicaof HOST`."""
    names = [
        step.name
        for step in (steps if release.policy.checks_data else ())
        if step.before and step.service and _FIXED_PRIMARY.search(_command(step.service))
        if not same_version(step.before.spec, step.service)
    ]
    if names and any(_SENTINEL.search(_command(e.spec)) for e in view.of_stack(Service, release.stack)):
        yield (
            f"the command of {listed(names)} names a fixed primary. If Sentinel has promoted a replica, this "
            "restart demotes it, and its latest writes can be lost. First check that Sentinel's primary is "
            f"the one in the command, or let the servers ask Sentinel when they start: see {GUIDE}"
        )


def _command(spec: ServiceSpec) -> str:
    return " ".join(command_of(spec.task_template.container_spec or ContainerSpec()))
