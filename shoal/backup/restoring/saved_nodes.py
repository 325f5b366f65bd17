"""Identifies the nodes of a backup, even if they share a hostname or have been renamed since. Pure."""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from cluster.objects import Node
from cluster.states import NodeState, Role
from cluster.volumes.holdings import holdings
from manager.backup.manifest import Manifest, Missing, VolumePart, volume_key
from manager.data.copies import Copies
from manager.data.node_names import names_in
from manager.store import View


def called_by_id(backup: Manifest, state: View, present: Mapping[str, str] = {}) -> set[str]:
    """Return the ids of the backup's nodes that a restore must refer to by id instead of by hostname.

    These are the nodes whose hostnames are ambiguous, or have changed since the backup. `present` has the
    current names of the cluster's nodes, by id.
    """
    used = {key.split(" ")[-1] for key in (e.key for parts in (backup.volumes, backup.failed) for e in parts)}
    renamed = {e.id for e in state.all(Node) if present.get(e.id) not in (None, e.description.hostname)}
    return {id for id, name in names_in(state, used | renamed).items() if name == id}


def with_node_ids(backup: Manifest, state: View, by_id: Collection[str]) -> Manifest:
    """Return the manifest with a node id filled in for each local volume, even one that failed to be saved.

    For the nodes in `by_id`, the id also replaces the hostname in the volume's entry.
    """
    owners = _Owners(backup, state)

    def volume(part: VolumePart) -> VolumePart:
        if part.kind != "local":
            return part
        id = part.node_id or owners.take(part.name, part.node, part.slots)
        return replace(part, node_id=id, node=id if id in by_id else part.node)

    def failure(missing: Missing) -> Missing:
        if not missing.key.startswith("local "):
            return missing
        kind, name, node = missing.key.split(" ", 2)
        id = missing.node_id or owners.take(name, node, missing.slots, failed=True)
        return replace(missing, node_id=id, key=volume_key(kind, name, id if id in by_id else node))

    failed = tuple(map(failure, backup.failed))  # first, as the remaining nodes are those with archives
    return replace(backup, failed=failed, volumes=tuple(map(volume, backup.volumes)))


class _Owners:
    """Infers which node had each local volume, for backups of Shoal 0.4.0 or earlier, which lack node ids.

    Such a backup has only hostnames, and several nodes may share one. The backup's state shows which replica
    slots used the volume on each node, and the node whose slots match the manifest's entry is preferred.
    Volumes without slots, such as those of a global service, are matched to nodes in order.
    """

    def __init__(self, backup: Manifest, state: View) -> None:
        self._state, self._slots = state, Copies(state).slots
        self._taken = {(each.name, each.node_id) for each in backup.volumes}

    def take(self, volume: str, hostname: str, slots: Collection[str], *, failed: bool = False) -> str:
        """Return the id of the node with this hostname that most likely had `volume`, or "" if none fits.

        No node is returned twice for the same volume name. `slots` are the replica slots that used the
        volume. `failed` means that the backup could not read the volume, which suggests a node that was down.
        """

        def doubt(node: Node) -> tuple[bool, bool, bool]:
            return (
                self._slots.get((volume, node.id), set()) != set(slots),
                volume not in holdings(node).filled,
                (node.status.state is NodeState.READY) == failed,
            )

        namesakes = (each for each in self._state.all(Node) if each.description.hostname == hostname)
        free = [each for each in namesakes if (volume, each.id) not in self._taken]
        if not free or (failed and len(free) == 1 and slots and doubt(free[0])[0]):  # its node was removed
            return ""
        id = min(free, key=doubt).id
        self._taken.add((volume, id))
        return id


def saved_names(backup: Manifest, state: View) -> dict[str, str]:
    """Return {node id: the name that a restore uses for the node}, for all nodes of a backup.

    The name is the node's id if `called_by_id` returns that node, and otherwise its hostname. `backup` must
    be a result of `with_node_ids`.
    """
    by_id = called_by_id(backup, state)
    return {e.id: e.id if e.id in by_id else e.description.hostname for e in state.all(Node)}


def namesakes(state: View, by_id: Collection[str]) -> dict[str, str]:
    """Return {node id: hostname} for the backup's nodes in `by_id`, in the order in which they are replaced.

    If several nodes shared a hostname, new machines that join with that hostname take their places in this
    order: nodes that were ready come first, and within each group, managers come before workers.
    """
    nodes = (each for each in state.all(Node) if each.id in by_id)
    ranked = sorted(nodes, key=lambda e: (e.status.state is not NodeState.READY, e.role is not Role.MANAGER))
    return {each.id: each.description.hostname for each in ranked}
