"""These sentences explain tasks that wait for a down node, and local data that was left behind."""

from collections.abc import Iterator
from typing import NamedTuple

from cluster.extensions.failover import AFTER, LABEL, NEVER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, ReplicatedVolume, Service, Task
from cluster.states import NodeState
from cluster.values.quantities import span
from cluster.volumes.local_data import has_local_volumes
from cluster.volumes.replicated import follows_task
from manager.constraint.enforcer import available, unfit
from manager.data.hold import Hold
from manager.data.inner_volumes import inner_volumes
from manager.data.node_names import argument_for
from manager.data.placement import data_rule
from manager.data.replacements import ABANDON
from manager.data.writers import labels_of
from manager.explain.data import DataFault, LeftData, diverged_data, two_servers, unguarded_faults
from manager.explain.formatting import host, node_argument, place
from manager.failover.awaited import Waiting
from manager.failover.data_node import LocalData, keeps_to_data
from manager.failover.delay import pinned
from manager.orchestrator.give_up import owned_volumes
from manager.scheduler.volume_locality import volume_hold
from manager.store import View


class Wait(NamedTuple):
    """A wait says why a task waits for a node, what ends the wait, and what a user can do. `until`: when it
    is expected to end by the wall clock (ns); 0: no time is set. The ways out of a `hold` come after
    the advice."""

    why: str
    next: str
    advice: str
    until: int = 0
    hold: Hold | None = None


def wait_for(view: View, service: Service, task: Task, now: int) -> Wait | None:
    """Describe the wait for the task's node, or for the node with its data; None if that one is not down."""
    node = view.get(Node, task.node_id or task.data_node)
    if node is None or node.status.state is not NodeState.DOWN:
        return None
    name, delay = host(view, node.id), Waiting(service.spec, view.by_id(Node)).delay_of(task)
    guarded = data_rule(view, task).hold()
    has_data = bool(guarded or task.status.loose_databases) or has_local_volumes(task) or follows_task(task)
    waits = f"node {name} is down{' and has its data' if has_data else ''}: the task waits for the node"
    drain = (
        ""
        if guarded
        else (
            f"If node {name} is permanently lost, run `shoal node update --availability drain "
            f"{node_argument(view, node)}` to stop waiting."
        )
    )
    until = now + delay - view.downtimes.get(node.id, now - node.status.down_at)
    if delay == NEVER:
        reason = (
            f"{LABEL} is never"
            if AFTER.get(service.spec.labels) == NEVER
            else ("the task cannot run on any other node")
        )
        reason = "the data guard prevents it from starting without its data" if guarded else reason
        why, then, until = f"{waits} indefinitely, because {reason}", "", 0
        if not guarded and pinned(service.spec, node.id, view.by_id(Node).items()):
            without = " The task then starts without its data." * has_data
            drain = (
                f"Bring node {name} back. If it is permanently lost, change the service's constraints to "
                f"allow another node.{without}"
            )
    elif until > now:
        why, then = (
            f"{waits} for about {span(until - now)} more",
            f"; otherwise the task is replaced in about {span(until - now)}",
        )
    else:
        why, until = f"{waits} until another node can take over", 0
        then = "; otherwise the task is replaced as soon as another node can run it"
    if owned := owned_volumes(view, task, node.id):
        volume, drain = view.get(ReplicatedVolume, owned[0]), ""
        if volume is not None and volume.sync is not None:
            drain = f"Run `shoal volume inspect {owned[0]}` to see the recovery options."
            if volume.sync.in_sync:
                then = then and f"; otherwise the secondary of volume {owned[0]} takes over"
            else:
                why = f"{waits} indefinitely, because volume {owned[0]} has no secondary that is in sync"
                then, until = "", 0
            drain += " That alone does not start the task, which also has local data there." * bool(guarded)
        elif volume is not None and volume.copies:
            then = then and f"; otherwise a copy of volume {owned[0]} takes over, once that is safe"
        else:
            why, then, until = f"{waits} indefinitely, because volume {owned[0]} has no copy", "", 0
    elif then and has_local_volumes(task):
        then += ", without the data of its local volumes"
        why += ", and then starts elsewhere without that data"
        command = f"shoal service update {AFTER.flag_name} never {service.spec.name}"
        drain = f"To wait for the node indefinitely, run `{command}`."
    hold = volume_hold(view, task) or guarded
    return Wait(why, f"the task continues on the same node when the node is back{then}", drain, until, hold)


def left_data(view: View, service: Service) -> Iterator[LeftData]:
    """Yield a description for each running task of the service whose earlier data lies on another node,
    or whose data has a second writer, or misses its mount."""
    yield from diverged_data(view, service)
    yield from two_servers(view, service)
    yield from unguarded_faults(view, service)
    yield from (LeftData(why, advice, DataFault.INNER) for why, advice in inner_volumes(view, service))
    if not keeps_to_data(service.spec):
        return
    tasks = view.tasks_of_service(service.id)
    data = LocalData(service.spec, tasks, view.by_id(Node))
    for task in tasks:
        if (left := left_data_of(view, data, task)) is not None:
            yield left


def left_data_of(view: View, data: LocalData, task: Task) -> LeftData | None:
    """Describe the data that one running task lacks; None if it has its own."""
    stranded = data.stranded(task)
    labels = labels_of(view, task)
    if stranded is None or (is_guarded(labels) and AFTER.get(labels) in (None, NEVER)):
        return None  # a guarded task's data was moved, or a person has given it up
    here, there = argument_for(view, task.node_id), argument_for(view, stranded.node.id)
    volumes = f"volume{'s' if len(stranded.names) > 1 else ''} {', '.join(stranded.names)}"
    back = "" if available(stranded.node) else f" once {there} is back and active"
    move = (
        f"`shoal task move {place(task)} {there}`"
        if task.job_iteration is None
        else f"`shoal service update --constraint-add node.hostname=={there} {task.service_name}`"
    )
    if unfit(task.spec, stranded.node):
        back += f", after changing the constraints that rule out {there}"
    if is_guarded(labels):
        move = f"`{ABANDON} --node {here} --to {there} {' '.join(stranded.names)}` with the service stopped"
    return LeftData(
        f"task {place(task)} runs on node {here} without the data of its {volumes}, which is on node {there}",
        f"To continue with that data, run {move}{back}. Data written on {here} stays on {here}. To discard "
        f"the old data instead, remove the stopped containers on {there}, then run `docker volume rm "
        f"{' '.join(stranded.names)}` on that node.",
        node_id=stranded.node.id,
    )
