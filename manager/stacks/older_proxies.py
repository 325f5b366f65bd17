"""What an ingress node of an earlier release would ignore is refused. Pure."""

from cluster.errors import FailedPrecondition
from cluster.objects import Node
from cluster.objects.formats import FEATURES, NEWEST_FORMAT, format_of
from manager.constraint.ingress import ingress_of, selects
from manager.store import View
from manager.store.format import check_allows, with_release


def older_proxies(view: View, feature: str) -> str:
    """Name the nodes that take HTTP requests and would ignore a feature of `FEATURES`; "" if none would."""
    ingress = ingress_of(view.cluster())
    return ", ".join(
        with_release(node)
        for node in view.all(Node)
        if (format_of(node.description) or NEWEST_FORMAT) < FEATURES[feature]
        and (node.description.http_port or node.description.https_port or selects(ingress, node))
    )


def check_proxies_know(view: View, feature: str) -> None:
    """Raise FailedPrecondition if a manager or an ingress node could ignore a feature of `FEATURES`."""
    check_allows(view, feature)
    if older := older_proxies(view, feature):
        raise FailedPrecondition(
            f"ingress nodes with an older version of Shoal would ignore {feature}: upgrade {older}"
        )
