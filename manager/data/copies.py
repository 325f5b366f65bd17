"""Tells which copy services use when several nodes have a local volume of the same name. Pure.

Backups and restores both use this module. A slot's claim decides. Without a claim, the slot's tasks decide.
"""

from collections import defaultdict
from collections.abc import Iterator

from cluster.extensions.failover import AFTER, NEVER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataClaim, Node, Service, Task
from cluster.objects.data_claim import slot_name
from cluster.states import NodeState, TaskState
from cluster.volumes.backup import ClaimedData
from cluster.volumes.local_data import SET_ASIDE, local_names
from manager.data.claims import is_used
from manager.data.location import Location, holds, is_replicated, location_of
from manager.store import View
from manager.store.node_keys import hostname_key

SET_ASIDE_COPY = "it is an old copy that was set aside by a restore, an import or a move"
GIVEN_UP_COPY = "Shoal was told to continue without this copy, or now uses the volume on another node"


def located_claims(view: View, source: str = "") -> Iterator[tuple[DataClaim, Location]]:
    """Yield (claim, location of its data) for each claim whose node may have the data.

    If `source` is given, only the claims on that volume name or folder path are considered.
    """
    claims = view.claims_on(source) if source else view.all(DataClaim)
    return ((claim, location_of(view, claim)) for claim in claims if holds(view, claim))


class Copies:
    """An index of the local volumes that services use. Each copy is keyed by (volume name, node id)."""

    def __init__(self, view: View) -> None:
        self._view = view
        self.claims: dict[tuple[str, str], list[DataClaim]] = defaultdict(list)
        self.slots: dict[tuple[str, str], set[str]] = defaultdict(set)
        """For each copy, the slots that use it, as "SERVICE.SLOT"."""
        self.missing: set[tuple[str, str]] = set()
        """The copies that a task waits for, because they are gone or other data has taken their name."""
        self._filled: set[tuple[str, str]] = set()
        self._wanted: set[tuple[str, str]] = set()
        self._earlier: set[tuple[str, str]] = set()
        for claim, at in located_claims(view):
            if not claim.is_folder:
                self.claims[claim.source, at.node_id].append(claim)
                self.slots[claim.source, at.node_id].add(slot_name(claim.service_name, claim.slot))
                if claim.used and is_used(view, claim):
                    self._filled.add((claim.source, at.node_id))
        for task in (each for each in view.all(Task) if each.lacks_data and not each.desired_state.stops):
            self.missing.update((name, task.node_id) for name in task.status.missing_data)
        placed = (task for task in view.all(Task) if task.spec.mounts and (task.node_id or task.data_node))
        in_order = sorted(placed, key=lambda task: (not task.desired_state.stops, task.created_version))
        for task in {(task.service_name, task.slot_key): task for task in in_order}.values():
            self._add(task, task.node_id or task.data_node)
        self._in_use = {name for name, _ in self._wanted}

    def _add(self, task: Task, node_id: str) -> None:
        claimed = {claim.source for claim in self._view.claims_of(task.service_name, task.slot)}
        for name in local_names(task, self._view.get(Node, node_id)) - claimed:
            self._earlier.update((name, id) for id in (*task.data_history, node_id))
            if task.slot:
                self.slots[name, node_id].add(slot_name(task.service_name, task.slot))
            if not task.desired_state.stops:
                self._wanted.add((name, node_id))
                if task.status.state is TaskState.RUNNING:
                    self._filled.add((name, node_id))

    def is_expected(self, name: str, node_id: str) -> bool:
        """Return whether a copy should exist: a service has claimed and used it, or a task runs on it."""
        return (name, node_id) in self._filled and not is_replicated(self._view, name)

    def left_behind(self, name: str, node: Node, users: set[str]) -> str:
        """Return why a node's copy of a volume is a leftover that no service uses, or "" if it is not.

        `users` are the names of the services that mount a volume of this name. A copy that a claim points to
        or a task needs is never a leftover. Any other copy is a leftover in these cases:

        - A restore, an import or a move has renamed the copy, and no service mounts the new name.
        - The copy was abandoned.
        - There are `users`, and they all have claims on other nodes' copies.
        - The node is down, and tasks use the volume on other nodes, in slots that never ran on this node.
        """
        copy, claims = (name, node.id), self._view.claims_on(name)
        if self.claims.get(copy) or copy in self._wanted:
            return ""
        if SET_ASIDE.fullmatch(name) and not users:
            return SET_ASIDE_COPY
        claiming = {each.service_name for each in claims if holds(self._view, each)}
        if any(node.id in each.abandoned for each in claims) or (users and users <= claiming):
            return GIVEN_UP_COPY
        lost = node.status.state is NodeState.DOWN
        return GIVEN_UP_COPY if lost and name in self._in_use and copy not in self._earlier else ""


def last_backup_of(view: View, name: str, node_id: str, hostname: str) -> int | None:
    """Return when (ns) a node's local volume was last backed up, or None if no backup is known.

    A backup from another node counts if the volume is claimed only on this node, and was backed up only from
    that other node. A restore would write such a backup to this node.
    """
    backups = cluster.backups if (cluster := view.cluster()) else None
    times = {e.node: e.time for e in (backups.volumes if backups else ()) if e.name == name and e.node}
    claimed = {at.node_id for _, at in located_claims(view, name)}
    if len(times) == len(claimed) == 1:
        return max(times.values()) if node_id in claimed else None
    if node_id in times or (time := times.get(hostname)) is None:
        return times.get(node_id)
    node, namesakes = view.get(Node, node_id), view.nodes_with(hostname_key(hostname))
    is_another_ready = any(each.id != node_id and each.status.state is NodeState.READY for each in namesakes)
    return None if node is not None and node.created_at > time and is_another_ready else time


def awaited_data(view: View) -> Iterator[ClaimedData]:
    """Yield each claimed volume or folder that its service cannot start without.

    Only services with the data guard count. A service with a failover delay accepts losing its data, so that
    data is left out if the delay is 0, or if the data's node is down or removed.
    """
    for claim, at in located_claims(view):
        service = view.by_name(Service, claim.service_name)
        if service is None or not is_guarded(service.spec.labels) or not is_used(view, claim):
            continue
        lost = at.node is None or at.node.status.state is NodeState.DOWN
        delay = AFTER.get(service.spec.labels)
        if delay in (None, NEVER) or (delay and not lost):
            yield ClaimedData(claim.service_name, claim.slot, claim.source, at.node_id, at.hostname, lost)
