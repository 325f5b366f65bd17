"""The catalog joins the nodes' listings of local volumes with what the managers know of them. Pure."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from cluster.objects import ContainerStatus, DataClaim, Node, Service, Task
from cluster.spec import Mount
from cluster.states import NodeState
from cluster.values.stack_label import STACK
from cluster.values.timestamps import rfc3339
from cluster.volumes.catalog import Catalog, Listings, LocalVolume, NodeVolume, Standing
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import SET_ASIDE, local_names
from cluster.volumes.task_data import data_of
from manager.data.claims import is_used
from manager.data.copies import last_backup_of
from manager.data.location import holds, location_of
from manager.data.node_names import Named, names, nodes_in
from manager.data.pinning import pinning
from manager.data.writers import stack_in, writes
from manager.deployments.own_volumes import Ownership
from manager.deployments.restored.undoable import set_aside_by
from manager.local_volumes.retention import idle_standing
from manager.replicated_volumes.users import volume_names
from manager.store import View


def mount_labels(mount: Mount) -> dict[str, str]:
    """Return the labels that a mount gives the volume which it creates."""
    return dict((mount.volume_options and mount.volume_options.labels) or {})


def _likely_label(claims: Iterable[DataClaim], mounts: Iterable[Mount]) -> str:
    """Return the stack label that a volume has if a task made it. Only its node could tell for sure."""
    stacks = [each.stack for each in claims if each.of_image]
    return min(filter(None, stacks or [mount_labels(each).get(STACK, "") for each in mounts]), default="")


class Uses:
    """Uses looks up who uses a volume or folder on a node."""

    def __init__(self, view: View) -> None:
        self.view, self.ownership = view, Ownership(view)
        self.mounts: dict[str, dict[str, Mount]] = defaultdict(dict)
        """These are the mounts of each volume, by their services' names."""
        self.tasks: dict[str, list[Task]] = defaultdict(list)
        """These tasks have each volume or folder on their node, and have neither ended nor been given up."""
        waiting = (task for task in view.all(Task) if task.lacks_data and not task.desired_state.stops)
        self.awaited = {(name, task.node_id) for task in waiting for name in task.status.missing_data}
        """A task waits for this data on this node, which may have a blank disk under that name."""
        for service in view.all(Service):
            for name, mount in volume_names(service.id, service.spec).items():
                self.mounts[name][service.spec.name] = mount
        for task in (each for each in view.all(Task) if writes(each) and not each.lacks_data):
            node = view.get(Node, task.node_id)
            if node is not None and node.status.state is NodeState.DOWN and task.gave_up_on(node):
                continue
            names = {each.source for each in data_of(task) if each.is_local}
            for name in names | local_names(task, node) if task.spec.mounts else names:
                self.tasks[name].append(task)

    def learn(self, volume: NodeVolume, node_id: str) -> None:
        """Add the tasks that a node runs on a volume."""
        known = {task.id for task in self.tasks[volume.name]}
        for task in self.view.tasks_on_node(node_id) if volume.running else ():
            if (
                task.id not in known
                and (task.status.container or ContainerStatus()).container_id in volume.running
            ):
                self.tasks[volume.name].append(task)

    def node_of(self, claim: DataClaim) -> str:
        """Return the id of the node that has a claim's data; "" if none has."""
        return location_of(self.view, claim).node_id if holds(self.view, claim) else ""

    def tasks_at(self, name: str, node_id: str) -> list[Task]:
        """Return the tasks that use the data on this node."""
        return [task for task in self.tasks[name] if task.node_id == node_id]

    def is_given_up(self, name: str, node_id: str) -> bool:
        """Return whether a person or a move has left this node's data behind."""
        claims = self.view.claims_on(name)
        left = any(node_id in claim.abandoned for claim in claims)
        return left and node_id not in map(self.node_of, claims)

    def is_replaced(self, name: str, node_id: str) -> bool:
        """Return whether a node no longer finds its mark on idle data, as on a swapped or older disk."""
        if not holdings(self.view.get(Node, node_id))[name].lacks_mark or self.tasks_at(name, node_id):
            return False
        return any(each.used and each.mark and each.node_id == node_id for each in self.view.claims_on(name))

    def services(self, name: str, node_id: str) -> set[str]:
        """Return the services that use the data on this node, or would: they have it on no other."""
        places = {(task.service_name, task.node_id) for task in self.tasks[name]}
        claims = (each for each in self.view.claims_on(name) if is_used(self.view, each))
        places.update((each.service_name, node) for each in claims if (node := self.node_of(each)))
        unplaced = self.mounts[name].keys() - {service for service, _ in places}
        here = {service for service, node in places if node == node_id}
        return here if self.is_given_up(name, node_id) else here | unplaced


def catalog(view: View, listings: Listings, stacks: tuple[str, ...] = ()) -> Catalog:
    """Return the local volumes and claimed folders; for a user of single `stacks`, only theirs."""
    uses, rows = Uses(view), []
    listed = {(each.name, id): each for id, answer in listings.answers.items() for each in answer.volumes}
    for (_, node_id), volume in listed.items():
        uses.learn(volume, node_id)
    hostnames = {claim.node_id: claim.hostname for claim in view.all(DataClaim)}
    hostnames.update((node.id, node.display_name) for node in view.all(Node))
    for name, node_id in {*listed, *_remembered(uses, listings)}:
        if listings.name in ("", name) and node_id in hostnames:
            row = _row(uses, listings, listed.get((name, node_id)), name, node_id, hostnames[node_id], stacks)
            rows += [row] if row is not None else []
    hostnames = _node_names(view, hostnames, rows)
    rows = [replace(row, node=hostnames[row.node_id]) for row in rows]
    warnings = [
        f"{hostnames[node.id]}: {why}. The list shows only the volumes of this node that the managers know "
        "about"
        for node in view.all(Node)
        if (why := _unreached(view, listings, node.id)) and not _is_listed(view, listings, node)
    ]
    for service in () if listings.name else view.all(Service):
        if (not stacks or stack_in(service.spec.labels) in stacks) and (pinned := pinning(view, service)):
            warnings.append(str(pinned))
    return Catalog(tuple(sorted(rows, key=lambda row: (row.name, row.node))), tuple(sorted(warnings)))


def _node_names(view: View, hostnames: Mapping[str, str], rows: Sequence[LocalVolume]) -> dict[str, str]:
    """Return the nodes' names by id. A down node needs its id only if two rows would look the same."""
    counts = Counter((row.name, row.node) for row in rows)
    ready = {each.id for each in nodes_in(view) if each.is_ready}
    nodes = (Named(id, hostname, id in ready) for id, hostname in hostnames.items())
    return names(nodes, {row.node_id for row in rows if counts[row.name, row.node] > 1})


def _remembered(uses: Uses, listings: Listings) -> Iterator[tuple[str, str]]:
    """Yield the names and nodes of claimed data, and of what the nodes had that gave no listing."""
    view = uses.view
    for claim in view.all(DataClaim):
        if node_id := uses.node_of(claim):
            yield claim.source, node_id
        if claim.is_folder:
            yield from ((claim.source, id) for id in claim.abandoned if view.get(Node, id) is not None)
    silent = {node.id: node for node in view.all(Node) if not _is_listed(view, listings, node)}
    for node in silent.values():
        yield from ((name, node.id) for name in holdings(node).listed)
    for name, tasks in uses.tasks.items():
        yield from ((name, task.node_id) for task in tasks if task.node_id in silent and name[:1] != "/")
    ids = {node.display_name: node.id for node in silent.values()}
    backups = cluster.backups if (cluster := view.cluster()) else None
    yield from (
        (each.name, ids[each.node]) for each in (backups.volumes if backups else ()) if each.node in ids
    )


def _is_listed(view: View, listings: Listings, node: Node) -> bool:
    """Return whether a node's machine has listed its volumes, also under the id with which it joined anew."""
    if node.id in listings.answers:
        return True
    answering = filter(None, (view.get(Node, id) for id in listings.answers))
    is_replaceable = node.status.state is NodeState.DOWN and bool(node.status.address)
    return is_replaceable and any(
        other.same_machine(node) and other.display_name == node.display_name for other in answering
    )


def _unreached(view: View, listings: Listings, node_id: str) -> str:
    if (node := view.get(Node, node_id)) is None:
        return "node removed"
    if node_id in listings.answers:
        return ""
    return (
        listings.problems.get(node_id, "no answer") if node.status.state is NodeState.READY else "node down"
    )


def _row(
    uses: Uses,
    listings: Listings,
    listed: NodeVolume | None,
    name: str,
    node_id: str,
    hostname: str,
    stacks: tuple[str, ...],
) -> LocalVolume | None:
    view, volume, is_folder = uses.view, listed or NodeVolume(name=name), name.startswith("/")
    services, unreached = uses.services(name, node_id), _unreached(view, listings, node_id)
    claims = [each for each in view.claims_on(name) if node_id in (uses.node_of(each), *each.abandoned)]
    origin = match[1] if (match := SET_ASIDE.fullmatch(name)) else ""
    is_absent = listed is None and not (is_folder or unreached or uses.tasks_at(name, node_id))
    if is_absent or (name, node_id) in uses.awaited or (services and uses.is_replaced(name, node_id)):
        status = Standing.MISSING
    elif services or volume.containers:
        status = Standing.USED
    else:
        status = idle_standing(view, name, node_id, given_up=uses.is_given_up(name, node_id))
    by = None if status in (Standing.USED, Standing.MISSING) else set_aside_by(view, name, node_id)
    labelled = listed.stack if listed else _likely_label(claims, uses.mounts[name].values())
    stack, mounted_by = uses.ownership.stack_of(name, labelled), set(uses.mounts[name])
    if stacks:
        mounted_by = {each for each in mounted_by if _stack_of(view, each) in stacks}
        services = {each for each in services if _stack_of(view, each) in stacks}
        owners = (stack, volume.stack, *(each.stack for each in claims))
        if not services and not any(each in stacks for each in owners):
            return None
        volume = NodeVolume(name=name, created_at=volume.created_at, size=volume.size, partial=volume.partial)
    tasks = (task for task in uses.tasks_at(name, node_id) if task.service_name in services)
    writers = [task.name for task in tasks if _may_write(task, name)]
    backed_up = last_backup_of(view, name, node_id, hostname)
    return LocalVolume(
        name=name,
        kind="folder" if is_folder else "local",
        node=hostname,
        node_id=node_id,
        status=Standing.SET_ASIDE if by and status is Standing.GIVEN_UP else status,
        created_at=rfc3339(volume.created_at) if volume.created_at else None,
        size=volume.size,
        size_is_partial=volume.partial,
        stack=stack,
        services=tuple(sorted(services)),
        containers=volume.containers,
        writers=(*sorted(writers), *volume.writers),
        last_backup=rfc3339(backed_up) if backed_up is not None else None,
        set_aside_from=origin,
        set_aside_by=by,
        unreached=unreached,
        mounted_by=tuple(sorted(mounted_by)),
    )


def _may_write(task: Task, name: str) -> bool:
    written = [each.written for each in data_of(task) if each.source == name]
    return any(written) or not written  # an anonymous volume is not among its data


def _stack_of(view: View, service_name: str) -> str:
    service = view.by_name(Service, service_name)
    return stack_in(service.spec.labels) if service is not None else ""
