"""The first release stored labels such as `shoal.container.privileged` and gave them no meaning.

In a cluster that comes from it they keep having none, until an admin confirms them by finalizing the upgrade.
"""

from cluster.extensions.container import privilege_labels
from cluster.objects import Service
from cluster.objects.formats import PRIVILEGES
from cluster.spec import ServiceSpec
from manager.store.format import FINALIZE, allows, check_allows
from manager.store.view import View


def check_privileges(view: View, old: ServiceSpec | None, new: ServiceSpec) -> None:
    """Raise FailedPrecondition if a write asks for a privilege that would be withheld."""
    had = privilege_labels(old.labels if old else None)
    if privilege_labels(new.labels).items() - had.items():
        check_allows(view, PRIVILEGES)


def withheld_warnings(view: View, spec: ServiceSpec) -> list[str]:
    """Return a sentence for each of a service's labels that has no effect until the upgrade is finalized."""
    return [
        f"label {label} has no effect, as in the release that stored it. After `{FINALIZE}` new tasks get "
        "that access to their node: remove the label if they should not"
        for label in (() if allows(view, PRIVILEGES) else privilege_labels(spec.labels))
    ]


def withheld(view: View, visible: View) -> dict[str, list[str]]:
    """Return the labels that finalizing would put into effect, by the name of each visible service."""
    services = () if allows(view, PRIVILEGES) else visible.all(Service)
    return {
        each.spec.name: list(labels) for each in services if (labels := privilege_labels(each.spec.labels))
    }
