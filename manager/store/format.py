"""The cluster's format is the one gate between versions (docs/concepts/versions.md).

A new cluster has the newest format. An upgraded one keeps the previous format, and takes nodes of both
versions, until an admin finalizes the upgrade. No other node may take part.
"""

from typing import NamedTuple

from cluster.objects import Node, NodeDescription
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT, Format, format_of
from manager.store.view import View

FINALIZE = "shoal cluster finalize"
_NAMED = 5
_OLDER_CLUSTERS = 'see "Older clusters" in docs/how-to/upgrade.md'
NO_ROLLING = (
    f"this cluster comes from a version before Shoal {PREVIOUS_FORMAT.release}, and can't roll to this one. "
    f"Stop all its machines and start them on this version, or install {PREVIOUS_FORMAT.release} by hand on "
    f"each and finalize that first: {_OLDER_CLUSTERS}"
)


def cluster_format(view: View) -> int:
    """Return the cluster's format."""
    cluster = view.cluster()
    return NEWEST_FORMAT if cluster is None else cluster.format


def is_finalized(view: View) -> bool:
    """Return whether the previous version is gone for good, so that what it can't read may be stored."""
    return cluster_format(view) >= NEWEST_FORMAT


def needs_cold_upgrade(view: View) -> bool:
    """Return whether the state is so old that only `manager.migrations` may read it."""
    return cluster_format(view) < PREVIOUS_FORMAT


class Refusal(NamedTuple):
    """A node can't take part for this cause, and this is the way to change that."""

    cause: str
    way: str

    def __str__(self) -> str:
        """Return both as one sentence."""
        return f"{self.cause}: {self.way}"


def refusal(view: View, format: int) -> Refusal | None:
    """Return why a node whose version has this format can't take part, if it can't."""
    if format >= cluster_format(view):
        return None
    previous, wanted = PREVIOUS_FORMAT.release, Format(cluster_format(view)).release
    if format == PREVIOUS_FORMAT:
        cause = f"it runs Shoal {previous}, and the cluster has the format of {wanted}"
        return Refusal(cause, f"install Shoal {wanted} on it")
    way = f"stop its machine and start it on Shoal {wanted} ({_OLDER_CLUSTERS})"
    return Refusal(f"it runs a version before Shoal {previous}", way)


def refusal_of(view: View, description: NodeDescription) -> Refusal | None:
    """Return the `refusal` of a node. One that has not described itself yet has none."""
    return refusal(view, format_of(description)) if description.engine.version else None


def older_nodes(view: View) -> list[Node]:
    """Return the nodes that are not known to run this version.

    A node whose join broke off does not count: it has no state, and will never report its version.
    """
    return [
        node
        for node in view.all(Node)
        if format_of(node.description) != NEWEST_FORMAT
        and (node.description.engine.version or node.manager_status is not None)
    ]


def with_release(node: Node) -> str:
    """Return a node's name and its version, for messages."""
    release = node.description.engine.version
    return f"{node.display_name} ({f'Shoal {release}' if release else 'version unknown'})"


def reminders(view: View) -> list[str]:
    """Return a sentence that says how to finalize the upgrade; none if it is finalized."""
    if cluster_format(view) != PREVIOUS_FORMAT:
        return []
    older = [node.display_name for node in older_nodes(view)]
    more = f" and {len(older) - _NAMED} more" if len(older) > _NAMED else ""
    first = f"upgrade {', '.join(older[:_NAMED])}{more}, then " if older else ""
    return [
        f"the upgrade from Shoal {PREVIOUS_FORMAT.release} is not finalized, so you can still go back. "
        f"To end it, {first}run `{FINALIZE}`"
    ]
