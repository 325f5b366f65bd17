"""Finds a container's service and stack by its labels: Swarm's, or else Compose's."""

from collections.abc import Mapping

from cluster.values.stack_label import STACK
from worker.model.task_ids import TASK_LABEL

_SERVICES = ("com.docker.swarm.service.name", "com.docker.compose.service")
_STACKS = (STACK, "com.docker.compose.project")


def service_of(labels: Mapping[str, str]) -> str:
    """Return the name of a container's service, or ""."""
    return next((labels[name] for name in _SERVICES if name in labels), "")


def stack_of(labels: Mapping[str, str]) -> str:
    """Return the name of a container's stack or Compose project, or ""."""
    return next((labels[name] for name in _STACKS if name in labels), "")


def task_of(labels: Mapping[str, str]) -> str:
    """Return the id of a container's task, or ""."""
    return labels.get(TASK_LABEL, "")
