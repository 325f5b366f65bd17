"""A one-off runs where its service's data is, and writes beside other tasks only what is shared. Pure.

Its node keeps that true afterwards (`worker.agent.driver`). A replicated volume is mounted by its name alone,
as by a container of `docker run`: so it stays with its owner, and does not follow the one-off.

A one-off gets no empty volume in the place of data. Only for a service that has never started does it create
the volumes, on any node; `manager.data.claims` then holds the service to that node.
"""

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.objects import Node, ReplicatedVolume, Service, Task
from cluster.protocol.one_offs import RunRequest
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, Mount, Placement, VolumeOptions
from cluster.states import NodeState, TaskState
from cluster.volumes import replicated
from cluster.volumes.holdings import Content, holdings
from cluster.volumes.local_data import local_names, local_volumes, reported_names, started
from cluster.volumes.sharing import how_to_share, named
from cluster.volumes.task_data import Data, DataKind, data_of, is_declared
from manager.data.claims import is_used
from manager.data.location import holds, is_unstarted, location_of
from manager.data.members import group_services
from manager.data.writers import writes
from manager.one_offs.restoring import restored_node
from manager.orchestrator.snapshot import age
from manager.store import View

_WITHOUT = "add --no-volumes to run without it"
_CRASH_LOOP = 3
"""A slot that has crashed so often in a row leaves its volumes to a one-off."""
_CRASHES_WITHIN = 10 * SECOND
"""A task of such a slot that has run for longer may have recovered, and counts as a writer again."""


def with_volumes(
    view: View, service: Service, task: Task, wanted: RunRequest, now: int = 0
) -> tuple[Task, list[str]]:
    """Return a one-off with the volumes of a slot, bound to their node, and a note for each that it may only
    read. Raises FailedPrecondition if no node has them, or the node is away."""
    container = task.spec.container_spec or ContainerSpec()
    mounts = list(container.mounts or ())
    if wanted.no_volumes:
        volume_types = ("volume", "", "cluster")
        return _with(task, [each for each in mounts if not (each.source and each.type in volume_types)]), []
    with_data = [*local_volumes(container), *replicated.mounts(container)]
    claimed = [each for each in view.claims_of(service.spec.name, wanted.slot) if is_used(view, each)]
    home = next((location_of(view, each) for each in claimed if holds(view, each)), None)
    if not with_data and home is None:
        return task, []
    if not 1 <= wanted.slot < 1 << 31:
        raise InvalidArgument(f"there is no slot {wanted.slot}: slots count from 1")
    slot = 0 if service.spec.mode.global_ or service.spec.mode.global_job else wanted.slot
    model = replace(task, slot=slot, job_iteration=0 if service.job_status else None)
    node = _data_node(view, model) if home is None else _up(home.node, home.data.source)
    if node is None and is_unstarted(view, service):
        node = _partners_node(view, service, model)
        if node is None and wanted.slot == 1:
            return _with(task, [_first_use(model, each) for each in mounts]), []
    node = _up(node, with_data[0].source if with_data else "")
    model = replace(model, node_id=node.id)
    notes, undeclared = [], []
    for index, mount in enumerate(mounts):
        alone = _with(model, [mount])
        if mount in with_data:
            name = next(iter(_names(alone, node)), mount.source)
            mounts[index] = replace(_by_name(mount), source=name)
            data, writer = (
                Data(DataKind.VOLUME, name, mounts[index]),
                _volume_writer(view, service, node, name, now, is_held=wanted.for_restore),
            )
        else:
            data = Data(DataKind.FOLDER, mount.source, mount)
            writer = "" if home is None else _folder_writer(view, service, alone)
        if mount.read_only or not writer or is_declared(service.spec.labels, data):
            continue
        mounts[index] = replace(mounts[index], read_only=True)
        undeclared.append(data)
        notes.append(f"{data} is read-only, because {writer} writes it")
    if undeclared:
        notes.append(
            f"to write {named(undeclared)}, stop the other writers first. If the program allows several, as "
            f"with uploads, {how_to_share(service.spec, undeclared)}"
        )
    placement = task.spec.placement or Placement()
    placement = replace(placement, constraints=[*(placement.constraints or ()), f"node.id=={node.id}"])
    return _with(replace(task, spec=replace(task.spec, placement=placement)), mounts), notes


def _data_node(view: View, model: Task) -> Node | None:
    """Return the node that has the data of the model's slot, if any has."""
    owners = {_owner(view, name) for name in replicated.volumes_of(model)}
    if len(owners) > 1:
        raise FailedPrecondition("the service's volumes are moving to another node: try again when it runs")
    return view.get(Node, owners.pop()) if owners else _local_node(view, model)


def _partners_node(view: View, service: Service, model: Task) -> Node | None:
    """Return the node of the other services that a new service must join: they have its volumes, or are in
    its affinity group. Raises FailedPrecondition if that node is gone."""
    for name in sorted(local_names(model)):
        for claim in view.claims_on(name):
            if holds(view, claim):
                return _up(location_of(view, claim).node, name)
    tasks = (task for each in group_services(view, service) for task in view.tasks_of_service(each.id))
    return next((view.get(Node, task.node_id) for task in tasks if task.running), None)


def _first_use(model: Task, mount: Mount) -> Mount:
    """Return a mount with its slot's number filled in. The node, which is not chosen yet, fills the rest."""
    names = () if ".Node" in mount.source else local_names(_with(model, [mount]))
    return replace(mount, source=next(iter(names), mount.source))


def _up(node: Node | None, source: str) -> Node:
    if node is None:
        raise FailedPrecondition(f"no node has data of volume {source}: start the service, or {_WITHOUT}")
    if node.status.state is not NodeState.READY:
        raise FailedPrecondition(
            f"volume {source} is on node {node.description.hostname}, which is down: {_WITHOUT}"
        )
    return node


def _owner(view: View, name: str) -> str:
    volume = view.get(ReplicatedVolume, name)
    if volume is None or volume.removed or not volume.node_id:
        raise FailedPrecondition(f"no node has data of volume {name}: start the service, or {_WITHOUT}")
    return volume.node_id


def _local_node(view: View, model: Task) -> Node | None:
    """Return where the slot's last task had these volumes; else the only node that reports data of them;
    else the node with the newest that is still empty."""
    if model.one_off and model.one_off.for_restore and (restored := restored_node(view, model)):
        return restored
    ran = (
        each for each in view.tasks_of_service(model.service_id) if each.slot == model.slot and started(each)
    )
    for task in sorted(ran, key=lambda task: (not task.status.state.terminal, age(task)), reverse=True):
        node = view.get(Node, task.node_id)
        if node is not None and local_names(task, node) & local_names(replace(model, node_id=node.id), node):
            return node
    holders = [node for node in view.all(Node) if reported_names(model, node)]
    if len(holders) > 1:
        hosts = ", ".join(sorted(node.description.hostname for node in holders))
        raise FailedPrecondition(f"the nodes {hosts} each have data of its volumes: start the service first")
    if holders:
        return holders[0]
    empty = [
        (held.created_at, node)
        for node in view.all(Node)
        for name in local_names(replace(model, node_id=node.id), node)
        if (held := holdings(node)[name]).content is Content.EMPTY
    ]
    return max(empty, key=lambda pair: pair[0])[1] if empty else None


def _volume_writer(view: View, service: Service, node: Node, name: str, now: int, *, is_held: bool) -> str:
    """Name a task that writes the volume on the node, or one of the service that is about to; or ""."""
    coming = (each for each in view.tasks_of_service(service.id) if not each.desired_state.stops)
    for task in (*view.tasks_on_node(node.id), *coming):
        if is_held and task.status.state < TaskState.ASSIGNED:  # it waits for the restore
            continue
        if _makes_way(task, now):
            continue
        here = task.node_id in ("", node.id) or name in replicated.volumes_of(task)
        if here and not task.status.state.terminal and name in _written(task, node):
            return f"task {task.name}"
    return ""


def _makes_way(task: Task, now: int) -> bool:
    """Return whether a task will not start, or is expected to crash at once.

    The node lets the one-off wait for that crash, and lets the slot's next task wait for the one-off.
    """
    has_begun = task.status.state >= TaskState.STARTING
    if task.desired_state.stops and not has_begun:
        return True
    is_young = not has_begun or abs(now - (task.running_at or task.updated_at)) < _CRASHES_WITHIN
    return task.restarts.streak >= _CRASH_LOOP and is_young


def _folder_writer(view: View, service: Service, model: Task) -> str:
    """Name a task that writes the folder which a guarded service's one-off binds; or ""."""
    labels = service.spec.labels
    own = {
        each.source
        for each in data_of(model)
        if each.kind is DataKind.FOLDER and not is_declared(labels, each)
    }
    for task in filter(writes, view.tasks_on_node(model.node_id)) if own else ():
        if any(each.source in own for each in data_of(task)):
            return f"task {task.name}"
    return ""


def _written(task: Task, node: Node) -> frozenset[str]:
    return _names(_with(task, [mount for mount in task.spec.mounts if not mount.read_only]), node)


def _names(task: Task, node: Node) -> frozenset[str]:
    return local_names(task, node).union(replicated.volumes_of(task))


def _by_name(mount: Mount) -> Mount:
    if not any(replicated.mounts(ContainerSpec(mounts=[mount]))):
        return mount
    return replace(mount, volume_options=replace(mount.volume_options or VolumeOptions(), driver_config=None))


def _with(task: Task, mounts: list[Mount]) -> Task:
    container = replace(task.spec.container_spec or ContainerSpec(), mounts=mounts or None)
    return replace(task, spec=replace(task.spec, container_spec=container))
