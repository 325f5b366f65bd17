"""Early discovery gives a service's tasks their names before they are ready, as Compose does.

A name without a ready task leads to the unready ones, and a task finds itself by its service's names.
Published ports and HTTP routes lead to ready tasks only.
"""

from cluster.extensions.options import Extension, Form, Labels, Option, Who
from cluster.extensions.parsers import boolean
from cluster.extensions.readiness import has_standbys

LABEL = "shoal.discovery.early"
_EARLY = Option(
    LABEL,
    boolean,
    "Early discovery: tasks reach themselves and each other by name before they are ready",
    "true",
    form=Form.SWITCH,
    on_nodes=True,
)
DISCOVERY = Extension(
    "Early discovery", "how-to/service-discovery.md#reach-tasks-before-they-are-ready", [_EARLY], who=Who.TEAM
)


def discovers_early(labels: Labels) -> bool:
    """Return whether a service's tasks have their names before they are ready, which standbys never are."""
    early = _EARLY.get(labels)
    return has_standbys(labels) if early is None else early
