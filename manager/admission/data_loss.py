"""A change must not part a service from its data: what it has at each path, before and after. Pure.

With the data guard every loss is refused, unless a person allows it. Without, its `Level` says by whom.
The caller may ask the nodes about the paths at stake: nothing is lost where they are all `vacant`.
"""

from collections.abc import Collection, Iterator, Sequence
from enum import IntEnum
from pathlib import PurePosixPath
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.extensions.autoscaling import replicas
from cluster.extensions.storage.data import GUARD, is_guarded
from cluster.extensions.storage.writable_configs import SEED
from cluster.objects import DataClaim, Node, Service, Task
from cluster.protocol.diagnosis import DataPath
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec, VolumeOptions
from cluster.values.cluster_images import is_cluster_image
from cluster.values.stack_label import STACK
from cluster.volumes import replicated
from cluster.volumes.bound_folder import is_bound_folder
from cluster.volumes.empty_volumes import FLAG
from cluster.volumes.image_volumes import anonymous_name, slot_volume
from cluster.volumes.task_data import data_of
from manager.admission.data_advice import copy_command, how_to_keep_name, while_stopped
from manager.admission.data_nodes import MAX_TOLD, DataNodes, how_to_convert, is_local
from manager.admission.predecessors import is_copy, predecessor
from manager.data.last_writes import is_older
from manager.data.later_mounts import later_mounts_of
from manager.data.location import holds
from manager.data.naming_advice import how_to_name
from manager.data.upgrades import is_back
from manager.data.writers import stack_in
from manager.orchestrator.successors.kept_files import would_keep
from manager.replicated_volumes.mounts import is_guest, why_plain
from manager.stacks.records import is_safe
from manager.store import View
from manager.task_versions import dirty


class Level(IntEnum):
    """A loss's level says who refuses it where the data guard is off."""

    NOTED = -1
    """Newer data takes the place, or files join others that hide it. Not even the guard refuses that."""
    WARNED = 0
    DEPLOY = 1
    """`shoal deploy` refuses it."""
    UNREACHED = 2
    """The same, and every plan has it in `UnreachedVolumes`."""
    EMPTY = 3
    """It is refused on request, and plans have it in `EmptyVolumes`. So is every loss with the guard."""


class Loss(NamedTuple):
    """A service would go without data. The message says which, and what to do."""

    level: Level
    message: str
    at_stake: frozenset[DataPath] | None = None
    """The data can only be at these paths. None: no node can tell."""


class DataLoss(Conflict):
    """A write is refused, which would have stored `service`."""

    def __init__(
        self, service: Service, messages: Sequence[str], at_stake: Collection[DataPath] = ()
    ) -> None:
        super().__init__("\n".join(messages))
        self.unless(FLAG)
        self.service, self.at_stake = service, at_stake


def check_data(
    view: View,
    old: Service | None,
    new: Service,
    *,
    allow: bool,
    refuse: bool,
    vacant: Collection[DataPath] = (),
) -> list[str]:
    """Return the warnings about a write. Raises DataLoss with the data guard, or if asked to `refuse`."""
    stack = stack_in(new.spec.labels)
    is_added = old is None and is_safe(view, stack) and predecessor(view, new.spec) is None
    others = list(view.of_stack(Service, stack)) if is_added else []
    # Docker does not tell which services have left its file, and prints no warning for one that it creates.
    left_out = [] if refuse else [each for each in others if is_copy(new.spec, each.spec)]
    every = losses(view, old, new, left_out=left_out, vacant=vacant)
    refused = [each.message for each in every if each.level is Level.EMPTY]
    if refused and not allow and (refuse or _has_guard(old, new) or is_safe(view, stack)):
        raise DataLoss(new, refused, at_stake(every))
    return [each.message for each in every] or rename_warnings(view, new, others)


def rename_warnings(view: View, new: Service, staying: Collection[Service]) -> list[str]:
    """Return the data that a new service lacks if it is one of these services under another name."""
    alike = _renamed(view, new, staying) if staying else ()
    return [each.message for each in alike][:MAX_TOLD]


def losses(
    view: View,
    old: Service | None,
    new: Service,
    placed: Sequence[str] = (),
    left_out: Collection[Service] = (),
    vacant: Collection[DataPath] = (),
) -> list[Loss]:
    """Return what a service would go without, the gravest first. `view` is the state before the change.

    Args:
        placed: the node that a plan has found for each task, or "".
        left_out: the services that a deployment's files no longer have.
    """
    may_return = old is None and (is_guarded(new.spec.labels) or is_safe(view, stack_in(new.spec.labels)))
    if old is None and not (new.spec.task_template.mounts or left_out or may_return):
        return []  # it names no data, and takes no other service's place
    nodes, start = DataNodes(view, old, new), f"service {new.spec.name} would start "
    by_node = (
        (Level.EMPTY, nodes.ruled_out()),
        (Level.UNREACHED, nodes.elsewhere(set(placed) - {""})),
        (Level.UNREACHED, nodes.left(placed if all(placed) else ())),
        (Level.WARNED, nodes.immovable()),
    )
    every = [Loss(level, start + text) for level, text in _other_drivers(view, nodes, old, new)]
    every += (Loss(level, start + text) for level, texts in by_node for text in texts)
    if old is None:
        every += _renamed(view, new, left_out)
        if may_return and (former := predecessor(view, new.spec)):
            every += _Paths(view, DataNodes(view, former, new), former, new).losses()
    elif old.spec != new.spec:
        every += (*_Paths(view, nodes, old, new).losses(), *_anonymous(view, old, new))
    every = [each for each in every if each.at_stake is None or not each.at_stake.issubset(vacant)]
    if _has_guard(old, new):
        every = [each if each.level is Level.NOTED else each._replace(level=Level.EMPTY) for each in every]
    elif every and is_safe(view, stack_in(new.spec.labels)):  # all clients refuse what `shoal deploy` does
        every = [each if each.level < Level.DEPLOY else each._replace(level=Level.EMPTY) for each in every]
    told = []
    for level in reversed(Level):
        alike = [each for each in dict.fromkeys(every) if each.level is level]
        more = Loss(
            level,
            f"service {new.spec.name} has {len(alike) - MAX_TOLD} more mounts with similar problems",
            at_stake(alike),
        )
        told += [*alike[:MAX_TOLD], more] if len(alike) > MAX_TOLD else alike
    return told


def at_stake(every: Sequence[Loss]) -> frozenset[DataPath]:
    """Return the paths about which to ask the nodes before these losses are refused."""
    return frozenset(path for loss in every for path in loss.at_stake or ())


def _has_guard(old: Service | None, new: Service) -> bool:
    return any(is_guarded(each.spec.labels) for each in (old, new) if each is not None)


class _Paths:
    """This class compares two specs' mounts, with those that the node adds for a guarded service."""

    def __init__(self, view: View, nodes: DataNodes, old: Service, new: Service) -> None:
        self._nodes, self._old, self._new, self._name = nodes, old.spec, new.spec, new.spec.name
        self._view, self._is_removed = view, view.get(Service, old.id) is None
        self._service, self._is_rollback = old, is_back(new)
        self._before, self._after = _by_path(old.spec), _by_path(new.spec)
        self._sources: dict[str, list[str]] = {}
        for name, mount in (*nodes.before.items(), *nodes.after.items()):
            self._sources.setdefault(mount.source, []).append(name)
        tasks = [task for task in view.tasks_of_service(old.id) if task.running and task.status.container]
        self._unnamed = {each.source for task in tasks for each in data_of(task) if each.mount is None}
        self._unnamed |= {each.source for each in view.claims_of(self._name) if each.of_image}
        self._unnamed &= nodes.used.keys()
        targets = {*self._before, *self._after, *_files(new.spec)} if self._unnamed else ()
        for path in {each for target in targets for each in (target, *target.parents)}:
            self._place_unnamed(path)

    def _place_unnamed(self, path: PurePosixPath) -> None:
        """Note the volumes that nodes have named for a path. A name alone does not tell its path."""
        source, start = anonymous_name(self._name, str(path)), slot_volume(self._name, str(path), "")
        if names := sorted(each for each in self._unnamed if f"{each.rpartition('.')[0]}." == start):
            self._sources[source] = names
            if path not in self._before:
                self._before[path] = Mount(type="volume", source=source, target=str(path))
                if is_guarded(self._new.labels):
                    self._after.setdefault(path, self._before[path])

    def losses(self) -> Iterator[Loss]:
        """Yield the data that is no longer at its path, or hidden there."""
        later = later_mounts_of(self._view, self._service)
        for path, mount in self._before.items():
            if path in self._after and any(each.use.is_of(self._after[path]) for each in later):
                continue  # the service had made this change before the managers were restored
            if mount.source and not self._is_gone(mount):
                for loss in self._displaced(path, mount):
                    yield loss._replace(at_stake=self._on_nodes(mount, [path]))
                yield from self._hidden(path, mount)
        known = {name for names in self._sources.values() for name in names}
        for name in () if is_guarded(self._new.labels) else sorted(self._unnamed - known):
            text = (
                f"the volume is mounted only because of the label {GUARD.label}. Keep the label, or mount "
                "the volume explicitly"
            )
            yield self._without(Level.WARNED, f"in volume {name} on {self._nodes.where(name)}: {text}")

    def _is_gone(self, mount: Mount) -> bool:
        """Return whether the service was removed, and has left no data of this mount."""
        is_claimed = any(name in self._nodes.used for name in self._names(mount))
        return self._is_removed and not (is_claimed or self._is_filled(mount))

    def _names(self, mount: Mount) -> list[str]:
        """Return a mount's volumes, or its folder."""
        if mount.source.startswith("/"):
            return [str(PurePosixPath(mount.source))]
        return self._sources.get(mount.source, [mount.source])

    def _on_nodes(self, mount: Mount, targets: Collection[PurePosixPath]) -> frozenset[DataPath] | None:
        """Return where the nodes keep these paths of a container's mount; None if no node can tell."""
        nodes, names, options = self._nodes, self._names(mount), mount.volume_options or VolumeOptions()
        driver = options.driver_config
        if driver is not None and (driver.options or driver.name not in ("", "local")):
            return None
        if any(map(nodes.owner, names)):
            return None
        if "{{" in mount.source:  # replicas that were scaled away have kept their volumes
            names = [
                *names,
                *(each for each in nodes.used if each.startswith(mount.source.partition("{{")[0])),
            ]
        inner = [str(options.subpath / target.relative_to(mount.target)) for target in targets]
        paths = frozenset(each for name in names for path in inner for each in nodes.paths_in(name, path))
        # Without paths the volume is unused, unless it is an external device or has names that nodes choose.
        is_reported = STACK in (options.labels or ()) and "{{" not in mount.source
        return paths if paths or is_reported else None

    def _is_same(self, one: Mount, other: Mount) -> bool:
        return one.source == other.source or not set(self._names(one)).isdisjoint(self._names(other))

    def _is_filled(self, mount: Mount) -> bool:
        return any(map(self._nodes.has_content, self._names(mount)))

    def _is_empty(self, mount: Mount) -> bool:
        """Return whether a mount is of a new volume without data. What a file server has, nobody knows."""
        new = (name for name in self._names(mount) if name not in self._nodes.before)
        return _is_stored(mount) and not all(map(self._nodes.has_content, new))

    def _displaced(self, path: PurePosixPath, mount: Mount) -> Iterator[Loss]:
        nodes, names = self._nodes, self._names(mount)
        filled = next(filter(nodes.has_content, names), "")
        name = filled or next((each for each in names if each in nodes.used), "")
        if not name:
            return
        if places := [_place(each) for each in self._after.values() if self._is_same(mount, each)]:
            if _place(mount) not in places:
                yield Loss(
                    Level.WARNED,
                    f"service {self._name} mounts the {shown(mount)} at {_place(mount)}, and would mount it "
                    f"at {', '.join(places)} instead. The data is kept, but the service would no longer "
                    "find it at the same paths",
                )
            return
        now, is_folder = self._after.get(path), name.startswith("/")
        data = f"{'folder' if is_folder else 'volume'} {name} on {nodes.where(name)}"
        level = Level.UNREACHED if filled else Level.WARNED
        added = {p: m for p, m in self._after.items() if _is_stored(m) and m != self._before.get(p)}
        nested = [each for each in sorted(added) if each in path.parents or path in each.parents]
        if now is not None and _is_volume(now):
            if self._is_empty(now):
                of_project = is_folder and now.source.startswith(f"{stack_in(self._new.labels)}_bind.")
                level = Level.DEPLOY if of_project else Level.EMPTY if filled else Level.WARNED
                empty = next(each for each in self._names(now) if not nodes.has_content(each))
                how = "" if is_folder else how_to_name(self._new, now, mount.source)
                text = (
                    f"its data is in {data}. Keep using that name{how}, or copy the data to the new volume "
                    "first"
                )
                if not is_folder and is_local(now):
                    text += f": {self._how_to_copy(mount, now, self._copies(mount, now) or [(name, empty)])}"
                start = f"service {self._name} would start on an empty volume {empty} at {now.target}"
                yield Loss(level, f"{start}: {text}")
            elif not self._is_filled(now) and is_guarded(self._new.labels):
                text = (
                    f"the data is in {data}, and Shoal cannot confirm that {now.source} has a copy. Copy "
                    "the data first"
                )
                yield self._without(Level.WARNED, f"at {path}: {text}")
            elif self._is_filled(now) and (stale := self._stale(mount, now)):
                yield stale
            elif is_guarded(self._new.labels):
                text = f"the data stays in {data}, and the service uses the contents of {shown(now)} instead"
                yield self._without(Level.NOTED, f"at {path}: {text}")
        elif empty_at := path if now and now.type == "tmpfs" else self._first_empty(nested):
            text = f"at {path}: the data is in {data}, and the new mount at {empty_at} does not contain it"
            yield self._without(level, f"{text}. Keep the old mount, or copy the data first")
        elif not any(self._is_filled(added[each]) for each in nested if self._is_new(added[each])):
            kept = f"the label {GUARD.label}" if now and now.type == "volume" else "the mount"
            text = f"which the service would no longer mount. Keep {kept}"
            if now is not None and now.source.startswith("/"):
                text += (
                    f", or stop the service and copy the data to {now.source} on that node. If you have "
                    "already copied the data, allow this change: the service then starts on the copied "
                    "files, and nothing is emptied"
                )
            yield self._without(level, f"at {path}: the data is in {data}, {text}")

    def _copies(self, old: Mount, new: Mount) -> list[tuple[str, str]]:
        """Return each replica's present data with its new volume, where that is empty or older."""
        nodes = self._nodes
        return [
            (present, other)
            for present, other in zip(self._names(old), self._names(new), strict=False)
            if present in nodes.used or nodes.owner(present)
            if not nodes.has_content(other) or is_older(self._view, self._service, present, other)
        ]

    def _stale(self, old: Mount, new: Mount) -> Loss | None:
        """Return the loss if the new volume has data, but lacks the service's latest writes."""
        copies = [] if old.read_only else self._copies(old, new)
        if not copies:
            return None
        present, other = copies[0]
        if not _is_volume(old):
            advice = "Keep the mount, or stop the service and import the folder's files again"
        elif self._is_rollback and not stack_in(self._new.labels):  # scaling would replace the previous spec
            advice = "Keep the mount, and revert the other changes with an update instead of a rollback"
        elif is_local(new):
            keep = f"Keep the current volume{how_to_name(self._new, new, old.source)}"
            advice = f"{keep}, or copy the current data first: {self._how_to_copy(old, new, copies)}"
        else:  # the managers keep no time of an import into a replicated volume that exists
            advice = "Keep the mount, or stop the service, copy the current data, and then allow this change"
        return Loss(
            Level.WARNED,
            f"service {self._name} would start on older data at {new.target}: volume {other} lacks the "
            f"service's latest writes, which are in {present} on {self._nodes.where(present)}. {advice}",
        )

    def _how_to_copy(self, old: Mount, new: Mount, copies: Sequence[tuple[str, str]]) -> str:
        commands = []
        for present, other in copies:
            holder, is_replicated = self._nodes.live_host(present), bool(self._nodes.owner(present))
            commands.append(copy_command(present, other, new, holder, is_replicated=is_replicated))
        return while_stopped(self._view, self._old, old, " and ".join(commands))

    def _is_new(self, mount: Mount) -> bool:
        return not any(self._is_same(mount, each) for each in self._before.values())

    def _first_empty(self, paths: Sequence[PurePosixPath]) -> PurePosixPath | None:
        return next((each for each in paths if self._is_empty(self._after[each])), None)

    def _hidden(self, path: PurePosixPath, mount: Mount) -> Iterator[Loss]:
        """Yield the losses from new mounts and files that cover a part of an existing mount.

        A bind-mounted folder counts only if the service has written to it.
        """
        if not _is_volume(mount) and self._names(mount)[0] not in self._nodes.used:
            return
        level = Level.DEPLOY if _is_volume(mount) else Level.WARNED
        for inner, new in self._after.items():
            if (
                inner not in self._before
                and _around(inner, self._before) == path
                and new.source != mount.source
            ):
                yield Loss(
                    level,
                    f"the new mount at {inner} would hide files from service {self._name}. Any files that "
                    f"the {shown(mount)} has at this path are kept, but are not copied into the new mount. "
                    "Use another path for the new mount",
                    self._on_nodes(mount, [inner]),
                )
        if (now := self._after.get(path)) is None or now.source != mount.source:
            return
        had = {each for each in _files(self._old) if _around(each, self._before) == path}
        gained = sorted(str(each) for each in _files(self._new) - had if _around(each, self._after) == path)
        if gained:
            more = f" and {len(gained) - MAX_TOLD} more" if len(gained) > MAX_TOLD else ""
            effect = "files would displace" if SEED.get(self._new.labels) else "read-only files would hide"
            # Under Compose, a file that is put into a bound folder replaces the program's without a word.
            is_edit = is_bound_folder(mount.source)
            more += ", unless you have fetched it" * is_edit
            yield Loss(
                Level.NOTED if had or is_edit else level,
                f"new {effect} anything that service {self._name} has written to "
                f"{', '.join(gained[:MAX_TOLD])}{more}. The existing data is kept in the {shown(mount)}",
                self._on_nodes(mount, [PurePosixPath(each) for each in gained]),
            )

    def _without(self, level: Level, text: str) -> Loss:
        return Loss(level, f"service {self._name} would start without its data {text}")


def _other_drivers(
    view: View, nodes: DataNodes, old: Service | None, new: Service
) -> Iterator[tuple[Level, str]]:
    """Yield the volumes whose data another driver has under the same name."""
    wakes = old is not None and replicas(old.spec) == 0 != replicas(new.spec)
    for name, mount in nodes.after.items():
        was = nodes.before.get(name)
        if was is not None and _is_replicated(was) == _is_replicated(mount) and not wakes:
            continue
        if _is_replicated(mount) and not nodes.owner(name) and nodes.has_content(name):
            text = (
                f"on an empty volume {name} of the driver {replicated.DRIVER}: its data is in the local "
                f"volume of that name on {nodes.where(name)}. {how_to_convert(view, old, name)}"
            )
            yield Level.EMPTY, text
        elif not _is_replicated(mount) and nodes.owner(name):
            text = (
                f"only on the node that has the data of volume {name}, because the mount does not declare "
                f"that the volume is replicated. The data is on {nodes.where(name)}"
            )
            if is_guest(new.spec, mount):
                yield Level.NOTED, f"{text}. The volume moves only with a service that is its one writer"
            else:
                why = why_plain(new.spec, mount)
                export = f"export the data with `shoal volume export {name} {name}.tar`"
                yield Level.EMPTY, f"{text}. The mount can't have the driver: {why}. Change that, or {export}"


def _anonymous(view: View, old: Service, new: Service) -> Iterator[Loss]:
    """Yield the loss of anonymous volumes whose tasks this update replaces.

    An update that turns the data guard on counts too: the guard cannot preserve existing anonymous volumes.
    """
    opts_in = is_guarded(new.spec.labels) and not is_guarded(old.spec.labels)
    paths = {
        path
        for task in view.tasks_of_service(old.id)
        if task.status.container and task.status.container.anonymous_volumes and task.running
        for node in (view.get(Node, task.node_id),)
        if opts_in or (dirty(new, task, node) and not would_keep(new, task, node))
        for path in task.status.container.anonymous_volumes
    }
    if paths:
        yield Loss(
            Level.DEPLOY,
            f"service {new.spec.name} would lose the data in {', '.join(sorted(paths))}, because new tasks "
            "do not reuse the anonymous volumes of the old tasks. Save the data first with `shoal cp`",
        )


def _renamed(view: View, new: Service, left_out: Collection[Service]) -> Iterator[Loss]:
    """Yield the volumes that would be left behind if the new service is an old service under a new name.

    A service counts as renamed if it has left the stack and ran the same image. If its image is no longer
    known, it must have had a volume at the same path.
    """
    name, stack, mounts = new.spec.name, stack_in(new.spec.labels), _by_path(new.spec)
    own = [str(path) for path, each in mounts.items() if each.source == anonymous_name(name, each.target)]
    had: dict[str, tuple[str, str]] = {}
    paths: set[DataPath] = set()
    for old in (
        each for each in left_out if _program(each.spec.task_template) == _program(new.spec.task_template)
    ):
        nodes = DataNodes(view, old, old)
        private = {n for n, m in nodes.before.items() if m.source == anonymous_name(old.spec.name, m.target)}
        for source in (*filter(nodes.has_content, private), *nodes.used):
            if source in private or (source not in nodes.before and not source.startswith("/")):
                had[source] = old.spec.name, nodes.where(source)
                paths |= nodes.paths_in(source)
    for claim in view.all(DataClaim) if stack and is_guarded(new.spec.labels) else ():
        if claim.stack == stack and claim.service_name != name and _was_twin(view, claim, new.spec, own):
            had[claim.source] = claim.service_name, claim.hostname
            paths.add(DataPath(node_id=claim.node_id, source=claim.source))
    mounted = DataNodes(view, None, new).after if had else {}
    for source, (former, where) in sorted(had.items()):
        successor = name + source.removeprefix(former)
        if source not in mounted and not any(holds(view, each) for each in view.claims_on(successor)):
            yield Loss(
                Level.WARNED,
                f"service {name} would start without the data of service {former}, which it appears to "
                f"replace. The data is in volume {source} on {where}, which is named after the old service. "
                f"{how_to_keep_name(view, stack, former)}",
                frozenset(each for each in paths if each.source == source) or None,
            )


def _was_twin(view: View, claim: DataClaim, spec: ServiceSpec, paths: Sequence[str]) -> bool:
    """Return whether a claim is on an anonymous volume of a removed service that was like this one."""
    former = claim.service_name
    if not claim.source.startswith(f"{former}.") or view.by_name(Service, former) or not holds(view, claim):
        return False
    tasks: list[Task] = [each for each in view.tasks_on_node(claim.node_id) if each.service_name == former]
    if claim.of_image and tasks:
        return _program(tasks[0].spec) == _program(spec.task_template)
    return any(claim.source == slot_volume(former, path, claim.slot) for path in paths)


def _program(spec: TaskSpec) -> str:
    """Return an image's name without registry and tag. A built image is named after its service."""
    return (
        ""
        if is_cluster_image(spec.image)
        else spec.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    )


def _by_path(spec: ServiceSpec) -> dict[PurePosixPath, Mount]:
    """Return a spec's mounts by their targets. With the guard, the anonymous ones have their names."""
    mounts = {PurePosixPath(each.target): each for each in spec.task_template.mounts}
    for path, mount in mounts.items() if is_guarded(spec.labels) else ():
        if mount.type in ("volume", "") and not mount.source:
            mounts[path] = replace(mount, source=anonymous_name(spec.name, str(path)))
    return mounts


def _files(spec: ServiceSpec) -> set[PurePosixPath]:
    container = spec.task_template.container_spec or ContainerSpec()
    configs = {PurePosixPath("/", each.file.name) for each in container.configs or () if each.file}
    return configs | {PurePosixPath("/run/secrets", e.file.name) for e in container.secrets or () if e.file}


def _around(path: PurePosixPath, targets: Collection[PurePosixPath]) -> PurePosixPath | None:
    return next((each for each in path.parents if each in targets), None)


def _place(mount: Mount) -> str:
    target = PurePosixPath(mount.target)
    subpath = PurePosixPath(mount.volume_options.subpath if mount.volume_options else "")
    return f"{target} (subpath {subpath})" if subpath.parts else str(target)


def shown(mount: Mount) -> str:
    """Return a mount's volume or folder; N stands for the number of a replica that has its own."""
    name = mount.source.replace("{{.Task.Slot}}", "N")
    kind = "volume" if _is_volume(mount) else "folder"
    return f"{kind} {name}" + " (N is a replica's number)" * (name != mount.source)


def _is_volume(mount: Mount) -> bool:
    return mount.type in ("volume", "") and bool(mount.source)


def _is_replicated(mount: Mount) -> bool:
    return any(replicated.mounts(ContainerSpec(mounts=[mount])))


def _is_stored(mount: Mount) -> bool:
    """Return whether nodes report what a mount's volume has."""
    return is_local(mount) or _is_replicated(mount)
