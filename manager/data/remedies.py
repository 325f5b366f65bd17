"""Lists the remedies for each kind of hold. Pure.

The harmless remedy comes first, and each remedy says what it loses.
"""

import shlex
from collections.abc import Iterator, Sequence
from typing import assert_never

from cluster.extensions.autoscaling import replicas
from cluster.extensions.storage.data import SHARED
from cluster.objects import Node, Service, StackRemoval, Task
from cluster.objects.deployment import Fate
from cluster.states import Availability, NodeState
from cluster.volumes.databases import database_in, undeclared_data
from cluster.volumes.marks import Verdict
from cluster.volumes.task_data import Data, DataKind, data_of, data_of_spec
from manager.constraint.enforcer import available, unfit
from manager.data.constraint_advice import meeting_constraints
from manager.data.databases import one_replica_advice, own_data_way, sharing_advice
from manager.data.gathering import gathering_moves
from manager.data.hold import Hold, HoldKind, Way
from manager.data.later_images import LaterImage
from manager.data.later_mounts import LaterMount
from manager.data.location import Location
from manager.data.newest import Divergence
from manager.data.node_names import argument_for
from manager.data.placement import data_rule
from manager.data.replacements import (
    ABANDON,
    lost_stack,
    node_argument,
    replacements,
    stack_replacements,
    successor_for,
)
from manager.data.writers import stack_in, writes
from manager.sidecars.groups import follower_tasks
from manager.store import View

_PUT_BACK = "Put the data back or mount its disk"
_WAYS_BACK: dict[str | None, str] = {
    Verdict.UNMOUNTED.name: "Mount the data disk, unless it is lost",
    Verdict.OLDER.name: "Put back the copy that was used last, from another disk or from under this mount",
    Verdict.UNMARKED.name: "If the disk or folder was replaced, put back the one that was used last",
    Verdict.OTHER.name: "Replace this disk or folder with the one that belongs to the service",
}
_TWO_WRITERS = "the files are corrupted unless the programs allow several writers"


def remedies(view: View, task: Task, hold: Hold, now: int) -> list[Way]:
    """Return the remedies for a task's hold, the harmless one first. `now` is Unix time in ns."""
    return [*_for_local_data(view, task, hold, now), *hold.volume_ways]


def _for_local_data(view: View, task: Task, hold: Hold, now: int) -> list[Way]:
    match hold.kind:
        case HoldKind.VOLUME_LOST:
            return []
        case HoldKind.NODE_LOST:
            return list(_for_lost_node(view, task, hold, now))
        case HoldKind.NODE_UNFIT | HoldKind.UNMOVABLE | HoldKind.APART:
            return list(_for_unfit_node(view, task, hold))
        case HoldKind.TIED:
            return _for_tied_task(view, task, hold, now)
        case HoldKind.MISSING | HoldKind.OTHER_FILES:
            return _for_missing_files(view, task, hold, now)
        case HoldKind.NO_SHARE:
            mount = f"Mount the share on node {hold.data[0].hostname}, or start the socket's program"
            return [Way(mount), _abandon(view, hold.data, "if it is missing")]
        case HoldKind.SILENT_NODE:
            return _for_silent_nodes(view, hold.silent)
        case HoldKind.LATER_MOUNT:
            return _for_later_mounts(view, task, hold.mounts)
        case HoldKind.LATER_IMAGE:
            return _for_later_images(view, task, hold.images)
        case HoldKind.DIVERGED:
            return between_copies(view, hold.divergence) if hold.divergence else []
        case HoldKind.WRITER:
            remove = f"Remove one of the services, for example with `shoal service rm {task.service_name}`"
            share = f"If both are meant to write to the data, list the mount in the label {SHARED.label}"
            return [Way(remove, "the data is kept"), Way(share, _TWO_WRITERS)]
        case HoldKind.SECOND_SERVER:
            return list(_for_second_server(view, task))
        case HoldKind.UNCLEARED:
            return [_for_uncleared_node(view, task, hold.barred)] if hold.barred else []
        case HoldKind.STOPPING:
            return [Way("Wait until the other task has stopped")]
        case HoldKind.MOVING:
            return [Way("Wait until the move has ended")]
        case HoldKind.RESTORING:
            return [Way("Wait until the restore or import has ended")]
    assert_never(hold.kind)


# --- the node does not take the task ----------------------------------------------------------------------


def _for_lost_node(view: View, task: Task, hold: Hold, now: int) -> Iterator[Way]:
    first, stack = hold.data[0], stack_in(task.service_labels)
    back = f"Bring node {first.hostname} back"
    if hold.node is None:
        back = f"If {first.hostname} still has the data, join it to the cluster again"
    if others := sorted(each.display_name for each in hold.silent if each.id != first.node_id):
        back += f", and also {', '.join(others)}, which may have a newer copy and has not reported yet"
    yield Way(back)
    whole = lost_stack(view, stack, first.node_id)  # the same remedies for all its services
    lost = whole or [each for each in hold.data if each.node_id == first.node_id]
    node = successor_for(view, task, lost)
    for way in meeting_constraints(view, task, node) if node else ():
        yield way._replace(cost="nothing is lost, and the next ways can then use that node")
    successor = argument_for(view, node.id) if node else ""
    if whole:
        yield from stack_replacements(view, stack, lost, successor, now)
    else:
        yield from replacements(view, lost, successor, now)
    yield _abandon(view, lost, who="each task" if whole else "the task")


def _for_unfit_node(view: View, task: Task, hold: Hold) -> Iterator[Way]:
    if (node := hold.node) is None:
        return
    there = [each for each in hold.data if each.node_id == node.id]
    # Without another node, giving up the data starts no task, and the data is set aside when this node fits.
    can_leave = any(e.id != node.id and available(e) and not unfit(task.spec, e) for e in view.all(Node))
    if node.spec.availability is not Availability.ACTIVE:
        yield from meeting_constraints(view, task, node)
        command = f"shoal node update --availability active {argument_for(view, node.id)}"
        yield Way(f"To let the task start on node {node.display_name}, run `{command}`")
        if can_leave and all(_is_folder_or_device(view, each.data) for each in there):
            yield Way(
                "To take the data along, first copy its folder to the same path on every node that could "
                f"run the task, then run `{abandoning(view, there)}`"
            )
    elif len(there) < len(hold.data):
        yield _for_scattered_data(view, task, hold.data)
        return
    else:
        fix = Way(f"Fix what prevents the task from running on node {node.display_name}")
        yield from meeting_constraints(view, task, node) or [fix]
    if can_leave:
        yield _abandon(view, there)


def _for_tied_task(view: View, task: Task, hold: Hold, now: int) -> list[Way]:
    """Return the remedies for a `tied` hold: the task is restricted to certain nodes, and cannot start there.

    The restriction has one of these causes:

    - The task or one of its sidecars has data on a node.
    - A sidecar has constraints or bind mounts that only some nodes satisfy.
    - A deployment has chosen the nodes on which to create missing bind-mount folders (see `new_folders`).
    """
    followers = list(follower_tasks(view, task))
    for member in (task, *followers):
        if (rule := data_rule(view, member)).location is not None:
            if own := rule.hold():
                return remedies(view, member, own, now)
            return list(_for_unfit_node(view, task, hold._replace(data=rule.located)))
    ways = []
    if (node := hold.barred) is not None:
        for follower in followers:
            if node.id in follower.restarts.lacking:
                name = follower.service_name
                ways.append(Way(f"Create the paths that {name} binds on node {node.display_name}"))
            ways += meeting_constraints(view, follower, node)
    service = view.get(Service, task.service_id)
    for id in sorted(service.new_folders) if service and not ways else ():
        name = argument_for(view, id)
        ways.append(Way(f"Make room on node {name}, whose tasks `shoal node ps {name}` lists"))
    return ways or [Way("Change the constraints, so that one node suits the task and its sidecars")]


def _for_uncleared_node(view: View, task: Task, node: Node) -> Way:
    """Return the remedy for an `uncleared` hold: `node` has yet to delete the volumes of a removed stack.

    The node retries by itself, so the user only has to wait, or to fix the reported error.
    """
    removal, name = view.get(StackRemoval, stack_in(task.service_labels)), node.display_name
    doomed = (each for each in (removal.remnants if removal else ()) if each.fate is Fate.DOOMED)
    action = f"Wait until node {name} has deleted them, and check its log if that takes long"
    if failed := next((each for each in doomed if each.node_id == node.id and each.why), None):
        action = f"Fix what keeps node {name} from deleting volume {failed.name} ({failed.why})"
    return Way(action, "only the removed stack's data is lost")


def _for_scattered_data(view: View, task: Task, located: Sequence[Location]) -> Way:
    """Return the remedy that brings a task's data, which is on several nodes, to one node.

    The remedy uses `shoal task move` if possible, and otherwise exports and imports the volumes. A
    bind-mounted folder can't be exported, so the import goes to a node with one of the task's folders, if the
    task has any.
    """
    if moves := gathering_moves(view, task, located):
        return Way(f"Move the task's data to one node with {moves}")
    home = max(located, key=lambda each: each.data.kind is DataKind.FOLDER)
    service, name = view.get(Service, task.service_id), task.service_name
    steps = [f"run `shoal service scale {name}=0`"]
    for each in (each for each in located if each.node_id != home.node_id):
        source, old, new = shlex.quote(each.data.source), node_argument(view, each), node_argument(view, home)
        if each.data.kind is DataKind.FOLDER:
            steps.append(f"copy {source} there and run `{ABANDON} --node {old} --to {new} {source}`")
        else:
            steps.append(
                f"`shoal volume export {source} --node {old} | shoal volume import {source} --node {new}`"
            )
    steps.append(f"`shoal service scale {name}={replicas(service.spec) if service else 1}`")
    return Way(f"To move the task's data to node {home.hostname}, {', then '.join(steps)}")


# --- the node lacks the data ------------------------------------------------------------------------------


def _for_missing_files(view: View, task: Task, hold: Hold, now: int) -> list[Way]:
    if not hold.data:
        return [Way(_PUT_BACK)]
    verdicts = [task.status.data_verdicts.get(each.data.source) for each in hold.data]
    back = [Way(each) for each in dict.fromkeys(_WAYS_BACK.get(each, _PUT_BACK) for each in verdicts)]
    others = replacements(view, hold.data, "", now, unmounted=Verdict.UNMOUNTED.name in verdicts)
    if hold.kind is HoldKind.MISSING:
        return [*back, *others, _abandon(view, hold.data, "if it is missing")]
    node, sources = hold.data[0].node_id, [each.data.source for each in hold.data]
    keep = (
        f"To continue with the files that are there now, run {_commands_to_choose(view, node, node, sources)}"
    )
    if set(verdicts) <= {Verdict.UNMARKED.name, Verdict.OTHER.name}:  # a tool may have changed only the mark
        return [*back, Way(keep, "nothing is lost if these are the files that were used last"), *others]
    return [*back, *others, Way(keep, "the service loses any writes that these files lack")]


def _abandon(
    view: View, located: Sequence[Location], where: str = "on another node", who: str = "the task"
) -> Way:
    """Return the remedy of abandoning this data and starting without it.

    `where` and `who` go into the text: where to create a bind-mounted folder, and which tasks are affected.
    """
    folder = any(each.data.kind is DataKind.FOLDER for each in located)
    return Way(
        f"To continue without that data, {f'create the folder {where}, and ' * folder}run "
        f"`{abandoning(view, located)}`",
        f"{who} {abandon_outcome(view, located)}, and nothing is deleted",
    )


def abandoning(view: View, located: Sequence[Location]) -> str:
    """Return the `shoal volume abandon` command for these volumes and folders, which are all on one node."""
    return (
        f"{ABANDON} --node {node_argument(view, located[0])} "
        f"{shlex.join(each.data.source for each in located)}"
    )


def abandon_outcome(view: View, located: Sequence[Location]) -> str:
    """Return a phrase such as "starts with an empty volume": what a task does once this data is abandoned.

    The phrase describes `shoal volume abandon` without `--to`, which chooses no other copy.
    """
    if any(_is_awaited_in_place(view, each) for each in located):
        return "starts with whatever is there now, which may be older data or none"
    plain = [each.data.source for each in located if not _is_folder_or_device(view, each.data)]
    if len(plain) == len(located):
        return "starts with an empty volume"
    if not plain:
        return "starts with the existing contents of that folder or device on its next node"
    of_host = [each.data.source for each in located if each.data.source not in plain]
    return (
        f"starts with an empty volume in place of {', '.join(plain)}, and with the existing contents of "
        f"{', '.join(of_host)} on its next node"
    )


def _is_awaited_in_place(view: View, location: Location) -> bool:
    is_up = location.node is not None and location.node.status.state is NodeState.READY
    return is_up and any(
        location.data.source in task.status.missing_data and not task.desired_state.stops
        for task in view.tasks_on_node(location.node_id)
    )


def _is_folder_or_device(view: View, data: Data) -> bool:
    """Return whether data is a bind-mounted folder or a volume with a `device` option.

    A node can rename an ordinary volume to give a task an empty one. It never does so with these kinds of
    data, so a task starts with whatever files are there.
    """
    mounted = [data]
    for claim in view.claims_on(data.source):
        if service := view.by_name(Service, claim.service_name):
            mounted += data_of_spec(service.id, service.spec, claim.slot)
    has_device = any(each.source == data.source and "device" in each.driver_options for each in mounted)
    return has_device or data.kind is DataKind.FOLDER


# --- a user must choose -----------------------------------------------------------------------------------


def _for_silent_nodes(view: View, silent: Sequence[Node]) -> list[Way]:
    awaited = [node for node in silent if not node.status.presumed_lost]
    if not awaited:
        return [Way("Wait a few seconds, until the former managers have reconnected or are marked as down")]
    names = ", ".join(sorted(node.display_name for node in awaited))
    arguments = " ".join(sorted(argument_for(view, node.id) for node in awaited))
    return [
        Way(f"Bring {names} back online; a node that cannot find this manager must leave and join again"),
        Way(
            f"If a node is permanently lost, remove it, for example with `shoal node rm --force {arguments}`",
            "tasks start on the newest copies on the remaining nodes, without any later writes",
        ),
    ]


def between_copies(view: View, found: Divergence) -> list[Way]:
    """Return two remedies for diverged copies: keep the newer copy, or keep the older copy."""
    ways = []
    for kept, left in ((found.newer, found.older), (found.older, found.newer)):
        back = "" if kept.node.status.state is NodeState.READY else "bring that node back and "
        steps = _commands_to_choose(view, left.node.id, kept.node.id, [left.source])
        ways.append(
            Way(
                f"To use the copy on {kept.node.display_name}, {back}run {steps}",
                f"the service loses the writes that only {left.node.display_name} has, which stay there",
            )
        )
    return ways


def _commands_to_choose(view: View, left_id: str, kept_id: str, sources: Sequence[str]) -> str:
    """Return the commands that abandon the copies on node `left_id` in favour of those on node `kept_id`.

    If services still write the abandoned copies, the commands scale those services to 0 and back.
    """
    users = {
        task.service_id
        for task in view.tasks_on_node(left_id)
        if writes(task) and not task.lacks_data and any(each.source in sources for each in data_of(task))
    }
    specs = [service.spec for id in sorted(users) if (service := view.get(Service, id))]
    nodes = f"--node {argument_for(view, left_id)} --to {argument_for(view, kept_id)}"
    steps = [f"`{ABANDON} {nodes} {shlex.join(sources)}`"]
    if specs:
        stopped = " ".join(f"{spec.name}=0" for spec in specs)
        started = " ".join(f"{spec.name}={replicas(spec)}" for spec in specs)
        steps = [f"`shoal service scale {stopped}`", *steps, f"`shoal service scale {started}`"]
    return ", then ".join(steps)


def _for_later_mounts(view: View, task: Task, later: Sequence[LaterMount]) -> list[Way]:
    if stack_in(task.service_labels):
        forward = "deploy the current project with `shoal deploy`"
    else:
        mounts = " ".join(f"--mount-add {shlex.quote(_mount_argument(each))}" for each in later)
        forward = f"run `shoal service update {mounts} {task.service_name}`"
    back = " and ".join(
        f"`{ABANDON} --node {argument_for(view, each.copy.node.id)} {shlex.quote(each.copy.source)}`"
        for each in later
    )
    newer = ", ".join(str(each.newer) for each in later)
    return [
        Way(f"To continue with {newer}, {forward}"),
        Way(
            f"To return to {', '.join(str(each.older) for each in later)}, run {back}",
            f"the service loses what it wrote to {newer}, and nothing is deleted",
        ),
    ]


def _mount_argument(later: LaterMount) -> str:
    kind = "bind" if later.newer.kind is DataKind.FOLDER else "volume"
    return f"type={kind},src={later.use.source},dst={later.use.path}"


def _for_later_images(view: View, task: Task, later: Sequence[LaterImage]) -> list[Way]:
    image, place = later[0].later, later[0].location
    node = node_argument(view, place)
    deploy = "deploy the current project with `shoal deploy`, or " if stack_in(task.service_labels) else ""
    sources = shlex.join(each.location.data.source for each in later if each.location.node is place.node)
    return [
        Way(
            f"To continue with the newer image, {deploy}run `shoal service update --image "
            f"{shlex.quote(image)} {task.service_name}`"
        ),
        Way(
            f"To start {task.spec.image} on these files anyway, run `{ABANDON} --node {node} --to {node} "
            f"{sources}`",
            "that image may refuse or damage them",
        ),
    ]


def _for_second_server(view: View, task: Task) -> Iterator[Way]:
    if (service := view.get(Service, task.service_id)) is None:
        return
    spec = service.spec
    yield Way(f"Run {one_replica_advice(spec)}", "the running database server is kept")
    statuses = (each.status for each in view.tasks_of_service(service.id))
    if database := database_in(undeclared_data(service.id, spec), statuses):
        sharing = sharing_advice(spec, database.data)
        yield Way(f"If the replicas are not database servers, {sharing}", _TWO_WRITERS)
        action, cost = own_data_way(spec, database.data)
        yield Way(f"If they are members of one cluster, {action}", cost)
