"""The cluster's format limits what managers store, so that the release it came from can still read it.

A new cluster has the newest format. An upgraded one keeps its format until an admin finalizes the upgrade.

The first release stored labels such as `shoal.container.privileged` and gave them no meaning. In a cluster
that comes from it they keep having none, until an admin confirms them by finalizing the upgrade.
"""

from cluster.errors import ErrorCode, FailedPrecondition
from cluster.extensions.container import privilege_labels
from cluster.objects import (
    LATER_KINDS,
    ClusterImage,
    DataClaim,
    DataMove,
    Deployment,
    DeploymentStep,
    Node,
    Service,
    Stack,
    StackExpiry,
    StackRemoval,
    Variables,
)
from cluster.objects.formats import FEATURES, NEWEST_FORMAT, PRIVILEGES, Format, format_of, release_of
from cluster.spec import ServiceSpec
from cluster.states import Role
from manager.store.view import View

FINALIZE = "shoal cluster finalize"
_KINDS_SINCE = {
    **dict.fromkeys(LATER_KINDS, Format.SECOND),
    ClusterImage.kind: Format.THIRD,
    Deployment.kind: Format.FOURTH,
    DeploymentStep.kind: Format.FOURTH,
    Variables.kind: Format.FOURTH,
    DataClaim.kind: Format.FOURTH,
    DataMove.kind: Format.FOURTH,
    StackExpiry.kind: Format.FOURTH,
    StackRemoval.kind: Format.FOURTH,
    Stack.kind: Format.FIFTH,
}


def cluster_format(view: View) -> int:
    """Return the cluster's format. The first two releases store none: their objects' kinds show it."""
    cluster = view.cluster()
    if cluster is None:
        return NEWEST_FORMAT
    if cluster.format:
        return cluster.format
    return min(_format_of_kinds(view), Format.SECOND)


def allows(view: View, feature: str) -> bool:
    """Return whether the cluster's format has room for a feature of `FEATURES`."""
    return cluster_format(view) >= FEATURES[feature]


def check_allows(view: View, feature: str) -> None:
    """Raise FailedPrecondition if a feature of `FEATURES` has to wait until the upgrade is finalized."""
    if not allows(view, feature):
        release = Format(cluster_format(view)).release
        raise FailedPrecondition(
            f"{feature} can't be used before the upgrade from Shoal {release} is finalized: upgrade all "
            f"managers, then run `{FINALIZE}`, after which there is no way back"
        ).coded(ErrorCode.NOT_FINALIZED)


def waiting_features(view: View) -> list[str]:
    """Return the features that are off until the upgrade is finalized."""
    return [feature for feature in FEATURES if not allows(view, feature)]


def older_managers(view: View, than: Format = NEWEST_FORMAT) -> list[Node]:
    """Return the managers, and the nodes being promoted, that are not known to read a format.

    A node whose join broke off does not count: it has no state, and will never report its version.
    """
    return [
        node
        for node in view.all(Node)
        if Role.MANAGER in (node.role, node.spec.role)
        and ((known := format_of(node.description)) or 0) < than
        and (known is not None or node.manager_status is not None)
    ]


def managers_know(view: View, feature: str) -> bool:
    """Return whether every manager's release has a feature of `FEATURES`, finalized or not."""
    return allows(view, feature) or not older_managers(view, FEATURES[feature])


def with_release(node: Node) -> str:
    """Return a node's name and its version, for messages."""
    release = release_of(node.description)
    return f"{node.display_name} ({f'Shoal {release}' if release else 'version unknown'})"


def reminders(view: View) -> list[str]:
    """Return a sentence that says how to finalize the upgrade; none if it is finalized."""
    waiting = waiting_features(view)
    if not waiting:
        return []
    older = ", ".join(node.display_name for node in older_managers(view))
    release, first = Format(cluster_format(view)).release, f"upgrade {older}, then " if older else ""
    return [
        f"the upgrade from Shoal {release} is not finalized, so you can still go back, and these are off: "
        f"{', '.join(waiting)}. To end it, {first}run `{FINALIZE}`"
    ]


def unreadable_by(view: View, node_id: str) -> str:
    """Return a node's release if it stops at this state's objects as a manager; otherwise ""."""
    node = view.get(Node, node_id)
    known = format_of(node.description) if node else None
    return known.release if known and known < _format_of_kinds(view) else ""


def _format_of_kinds(view: View) -> Format:
    """Return the first format that has all kinds of objects of this state."""
    needed = (each for kind, each in _KINDS_SINCE.items() if view.table(kind).objects)
    return max(needed, default=Format.FIRST)


def check_may_manage(view: View, node: Node) -> None:
    """Raise FailedPrecondition if a node's release can't be a manager of a cluster in this format."""
    known = format_of(node.description)
    if known is not None and known < cluster_format(view):
        name = node.display_name
        raise FailedPrecondition(
            f"node {name} runs Shoal {known.release}, which can't be a manager of a cluster in format "
            f"{cluster_format(view):d}: upgrade it first (shoal upgrade FILE {name})"
        )


def check_privileges(view: View, old: ServiceSpec | None, new: ServiceSpec) -> None:
    """Raise FailedPrecondition if a write asks for a privilege that would be withheld."""
    had = privilege_labels(old.labels if old else None)
    if privilege_labels(new.labels).items() - had.items():
        check_allows(view, PRIVILEGES)


def withheld_warnings(view: View, spec: ServiceSpec) -> list[str]:
    """Return a sentence for each of a service's labels that has no effect until the upgrade is finalized."""
    return [
        f"label {label} has no effect, as in the version of Shoal that stored it. After `{FINALIZE}` "
        "new tasks get that access to their node: remove the label if they should not"
        for label in (() if allows(view, PRIVILEGES) else privilege_labels(spec.labels))
    ]


def withheld(view: View, visible: View) -> dict[str, list[str]]:
    """Return the labels that finalizing would put into effect, by the name of each visible service."""
    services = () if allows(view, PRIVILEGES) else visible.all(Service)
    return {
        each.spec.name: list(labels) for each in services if (labels := privilege_labels(each.spec.labels))
    }
