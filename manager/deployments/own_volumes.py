"""Determines which stack owns a volume. Pure.

A stack owns a volume if the volume has the stack's label and the stack does not mount it as external. A mount
labels only a volume that it creates, so a volume that existed before never becomes the stack's.
"""

from collections.abc import Collection
from functools import cache, partial

from cluster.objects import Node, Service, StackRemoval
from cluster.spec import Mount
from cluster.values.stack_label import STACK
from cluster.volumes.holdings import holdings
from cluster.volumes.task_data import mount_key
from manager.rbac.owners import Owners
from manager.replicated_volumes.users import volume_names
from manager.store import View
from manager.store.tables import stack_of


def mounted(view: View, stack: str) -> tuple[set[str], set[str]]:
    """Return two sets of volume names: the stack's own volumes that it mounts, and its external volumes.

    A volume that was external when the stack was last removed stays external until the stack mounts it as its
    own.
    """
    own, external = set[str](), set[str]()
    for service in view.of_stack(Service, stack):
        for name, mount in volume_names(service.id, service.spec).items():
            labels = (mount.volume_options and mount.volume_options.labels) or {}
            (own if labels.get(STACK) == stack else external).add(name)
    if (last := view.get(StackRemoval, stack)) is not None:
        external.update(set(last.external) - own)
    return own - external, external


class Ownership:
    """Looks up which stack owns a volume, and caches each stack's mounts between lookups."""

    def __init__(self, view: View) -> None:
        self._mounted = cache(partial(mounted, view))

    def stack_of(self, name: str, labelled: str) -> str:
        """Return the name of the stack that owns the volume `name`, or "" if no stack does.

        `labelled` is the value of the volume's stack label, or "" if it has none. The stack in the label is
        the owner, unless that stack treats the volume as external.
        """
        return "" if not labelled or name in self._mounted(labelled)[1] else labelled


def is_used_by_others(view: View, stack: str, name: str) -> bool:
    """Return whether any service outside `stack` mounts the volume `name`."""
    users = view.each_service_using(mount_key(Mount(source=name)))
    if any(stack_of(each) != stack for each in users):
        return True
    templated = (
        each
        for each in view.all(Service)
        if stack_of(each) != stack and any("{{" in mount.source for mount in each.spec.task_template.mounts)
    )
    return any(name in volume_names(each.id, each.spec) for each in templated)


def known_on(view: View, stack: str, node: Node, named: Collection[str] = ()) -> set[str]:
    """Return the names of the volumes on a node that probably belong to the stack.

    The candidates are the volumes that the node has reported, and those that the managers have on record as
    being on the node. Their labels are not known here, so the name decides: for the stack `shop`, a candidate
    counts if its name starts with `shop_` and no other stack seems to own it.

    A candidate in `named` always counts. Pass the stack's volumes that have custom names there.
    """
    claimed = (claim.source for claim in view.claims_at(node.id))
    names = {*holdings(node).listed, *claimed}
    likely = {name for name in names if name.startswith(f"{stack}_")}
    owners = Owners(view, [stack]) if likely else None
    return {name for name in likely if owners and owners.of_volume(name) == stack} | names.intersection(named)
