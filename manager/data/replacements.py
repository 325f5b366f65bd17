"""Builds the remedies that replace lost data with a backup or with another copy. Pure."""

import shlex
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cluster.databases.dumps import refills
from cluster.extensions.backup import excludes
from cluster.objects import Node, Service, Task
from cluster.states import NodeState
from cluster.system.wall_clock import is_doubtful
from cluster.values.quantities import span
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import time_of_move
from cluster.volumes.task_data import DataKind, data_of_spec
from manager.constraint.enforcer import available
from manager.data.claims import is_used
from manager.data.constraint_advice import node_label, unmet_constraints
from manager.data.copies import last_backup_of
from manager.data.hold import Way
from manager.data.location import Location, holds, location_of
from manager.data.node_names import argument_for
from manager.store import View
from manager.store.node_keys import hostname_key
from manager.store.tables import stack_of

ABANDON = "shoal volume abandon"
_MAX_NAMED = 3
"""The maximum number of other copies that are suggested for one volume or folder."""


class _Replacement(NamedTuple):
    """A backup or copy that can replace lost data: `what` describes it, and `command` puts it into use.

    `time` (ns) says how recent its content is, and is 0 if that is unknown.
    """

    time: int
    what: str
    command: str


def replacements(
    view: View, lost: Sequence[Location], successor: str, now: int, *, unmounted: bool = False
) -> list[Way]:
    """Return remedies that replace lost data with a backup or another copy, the most recent first.

    `successor` is the name of the node to restore the data to, if the data's own node is gone. `unmounted`
    says that the data's disk is not mounted, so the restore commands need `--force`. If several volumes are
    lost, there are at most two remedies: one restores all their backups, and the other uses the newest other
    copy of each.
    """
    copies = [_copies(view, each, successor, now) for each in lost]
    if len(lost) == 1:
        choices = [[each] for each in copies[0][-_MAX_NAMED:]]
    else:
        choices = [[each[-1] for each in copies if each]]
    volumes = [each for each in lost if each.data.kind is DataKind.VOLUME]  # backups have no folders
    dumped = {each.data.source: dumping_stack(view, each.data.source) for each in volumes}
    if stack := max(dumped.values(), default=""):
        saved = [each for each in volumes if not dumped[each.data.source]]
        target = f" --node {node_argument(view, saved[0])}={successor}" if saved and successor else ""
        what = "a backup of the whole stack with the database's dump, if you have one"
        choices.append(
            [_Replacement(0, what, f"shoal restore stack {stack}{target}{' --force' * unmounted}")]
        )
    else:
        choices.append([_backup(view, each, successor, now, force=unmounted) for each in volumes])
    return [_way(each) for each in sorted(filter(None, choices), key=min, reverse=True)]


def dumping_stack(view: View, volume: str) -> str:
    """Return the name of the stack to restore in order to refill `volume` from a database dump; or "".

    This applies to a volume that backups exclude because they contain a dump of its database instead.
    """
    for service in (each for each in view.all(Service) if refills(each.spec)):
        mounts = (e.mount for e in data_of_spec(service.id, service.spec) if e.source == volume and e.mount)
        if any(excludes(service.spec, each) for each in mounts):
            return stack_of(service)
    return ""


def lost_stack(view: View, stack: str, node_id: str) -> list[Location]:
    """Return the locations of a stack's data on a lost node, if the whole stack should be restored.

    That is so if the stack has several volumes and all were on that node. The list is empty if any volume is
    elsewhere, because restoring the stack would overwrite that volume. The list is also empty if the stack
    has only one volume, which can be restored by itself.
    """
    services = view.of_stack(Service, stack) if stack else ()
    claims = (claim for each in services for claim in view.claims_of(each.spec.name))
    places = (location_of(view, claim) for claim in claims if holds(view, claim) and is_used(view, claim))
    located = {(at.data.source, at.node_id): at for at in places}
    volumes = {key for key, at in located.items() if at.data.kind is DataKind.VOLUME}
    mounted = (data for each in services for data in data_of_spec(each.id, each.spec))
    written = {
        (data.source, node_id) for data in mounted if data.written and data.kind is not DataKind.FOLDER
    }
    if len(volumes) < 2 or not written <= volumes or any(id != node_id for _, id in volumes):
        return []
    return [located[key] for key in sorted(located) if key[1] == node_id]


def stack_replacements(
    view: View, stack: str, lost: Sequence[Location], successor: str, now: int
) -> list[Way]:
    """Return the remedies for a stack whose volumes were all on one node that is now lost.

    The first restores the whole stack to the node named `successor`. A second uses copies on other nodes, if
    any are newer than the backup.
    """
    volumes = [each for each in lost if each.data.kind is DataKind.VOLUME]
    oldest = min(last_backup_of(view, at.data.source, at.node_id, at.hostname) or 0 for at in volumes)
    backup = f"To use the backup from {span(now - oldest)} ago" if oldest else "If you have a backup"
    restore = Way(
        f"{backup}, run `shoal restore stack {stack} "
        f"--node {node_argument(view, lost[0])}={successor or 'NODE'}`",
        f"the stack's {len(volumes)} volumes and its services lose all later changes",
    )
    newest = (copy for each in lost for copy in _copies(view, each, successor, now)[-1:])
    newer = [each for each in newest if each.time > oldest]
    return [restore, _way(newer)] if newer else [restore]


def _way(parts: Sequence[_Replacement]) -> Way:
    what = " and ".join(dict.fromkeys(each.what for each in parts))
    commands = " and ".join(f"`{each.command}`" for each in parts)
    return Way(f"To use {what}, run {commands}", "later writes are lost")


def node_argument(view: View, lost: Location) -> str:
    """Return how to name a location's node in a command: by hostname, or by id if that is ambiguous."""
    namesakes = view.nodes_with(hostname_key(lost.hostname))
    return lost.node_id if any(each.id != lost.node_id for each in namesakes) else lost.hostname


def successor_for(view: View, task: Task, lost: Sequence[Location]) -> Node | None:
    """Return the best available node to restore lost data to, or None.

    Nodes on which a slot has claimed the same source are excluded. A node that meets the task's constraints
    is preferred, and then a node that only lacks labels.
    """

    def rank(node: Node) -> tuple[bool, bool, bool, int, str]:
        unmet = unmet_constraints(task, node).values()
        only_lacks_labels = all(each.equal and node_label(each) for each in unmet)
        is_replacement = node.display_name == lost[0].hostname
        return bool(unmet), not only_lacks_labels, not is_replacement, len(unmet), node.display_name

    taken = {node_id for each in lost for node_id in _claiming_nodes(view, each)}
    free = [node for node in view.all(Node) if available(node) and node.id not in taken]
    return min(free, key=rank, default=None)


def _claiming_nodes(view: View, location: Location) -> set[str]:
    """Return the ids of the nodes on which a slot has claimed this name or path."""
    return {claim.node_id for claim in view.claims_on(location.data.source) if claim.node_id}


def _backup(view: View, lost: Location, successor: str, now: int, *, force: bool) -> _Replacement:
    name = lost.data.source
    source = (
        f" --from-node {node_argument(view, lost)}" if _claiming_nodes(view, lost) - {lost.node_id} else ""
    )
    target = f" --node {successor}" if successor else ""
    time = last_backup_of(view, name, lost.node_id, lost.hostname) or 0
    what = f"the backup from {span(now - time)} ago" if time else "a backup, if you have one"
    return _Replacement(time, what, f"shoal restore volume {name}{source}{target}{' --force' * force}")


def _copies(view: View, lost: Location, successor: str, now: int) -> list[_Replacement]:
    """Return the copies of lost data on the nodes that are up, the most recent last."""
    return sorted([*_other_copies(view, lost, now), *_moved_copies(view, lost, successor, now)])


def _other_copies(view: View, lost: Location, now: int) -> Iterator[_Replacement]:
    """Yield the copies of the lost source on other nodes that are up, except claimed copies."""
    source, taken = lost.data.source, _claiming_nodes(view, lost) | {lost.node_id}
    for node in _ready_nodes(view):
        held = holdings(node)[source]
        mark = held.mark
        has_copy = held.is_filled or (mark and lost.data.kind is DataKind.FOLDER)
        if has_copy and node.id not in taken:
            time = max(mark.used_at, mark.generation) if mark else held.last_use
            yield _Replacement(
                time,
                f"the copy of {source} on node {node.display_name}, last put into use {span(now - time)} ago",
                f"{ABANDON} --node {node_argument(view, lost)} --to {argument_for(view, node.id)} "
                f"{shlex.quote(source)}",
            )


def _moved_copies(view: View, lost: Location, successor: str, now: int) -> Iterator[_Replacement]:
    """Yield the old, renamed copies that moves of the lost volume have left behind on nodes that are up.

    The oldest comes first. The order follows the marks' generations, as the dates in the names may be wrong.
    """
    source = lost.data.source
    is_up = lost.node is not None and lost.node.status.state is NodeState.READY
    copies = [
        (mark.generation if (mark := holdings(node)[name].mark) else time, time, name, node)
        for node in _ready_nodes(view)
        for name in holdings(node).filled
        if (time := time_of_move(source, name))
    ]
    rank = 0
    for _, time, name, node in sorted(copies, key=lambda each: each[:2]):
        here, rank = argument_for(view, node.id), max(time, rank + 1)
        target = f"--node {node_argument(view, lost)}" if is_up else f"--node {successor or here} --force"
        when = "at an uncertain time" if is_doubtful(time, [rank], now) else f"{span(now - time)} ago"
        yield _Replacement(
            rank,
            f"what a move left on node {node.display_name} {when}",
            f"shoal volume export {name} --node {here} | shoal volume import {source} {target}",
        )


def _ready_nodes(view: View) -> list[Node]:
    return [node for node in view.all(Node) if node.status.state is NodeState.READY]
